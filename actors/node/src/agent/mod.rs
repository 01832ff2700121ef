//! The node agent, which the daemon starts and stops.

pub(crate) mod activate;
pub(crate) mod config;
mod local;
mod membership;
pub(crate) mod node;
pub(crate) mod refs;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::{Blocking, BlockingLost, Pool};
use gantry_hv::HypervisorRegistry;
use gantry_link::{BulkError, BulkRefusal, BulkStream, Peer};
use gantry_model::errors::Fault;
use gantry_model::fencing::AbsenceKind;
use gantry_model::ids::Revision;
use gantry_model::messages::{local_path, master_ip_path};
use gantry_model::rpc::calls::node_path;
use gantry_runtime::{
    BlockingClass, BulkKind, Escalation, Platform, SpawnError, SpawnOptions, Supervision, System,
};
use gantry_wire::NotDelivered;
use tokio::sync::watch;

use self::activate::activator;
use self::config::NodeConfig;
use self::local::LocalActor;
use self::node::{NodeActor, Readiness};
use self::refs::ActorRefs;
use crate::disk::transfer::DiskPart;
use crate::env::NodeEnv;
use crate::export::cross_cluster::CrossClusterRequest;
use crate::health::neighbors::Probe;
use crate::hypervisor::HypervisorActors;
use crate::image::ImageCopy;
use crate::journal::{Journal, JournalError, Medium};
use crate::master_ip::MasterIpActor;
use crate::migration::incoming::{GuestDisk, GuestMemory, GuestPages, receive, receive_pages};
use crate::migration::live_copy::receive_disk;
use crate::migration::live_verify::{ChecksumRequest, send_checksums};
use crate::migration::switchover::{GuestSwitchover, receive_signal};
use crate::reports::feed::FeedEvent;
use crate::transfers::{DumpFile, StreamRequest};
use crate::{fencing, services};

/// Timeout for adopting the running guests. Querying a thousand guests takes a few seconds. A
/// shorter timeout would fail the start of a busy node after a reboot; a longer one would hide a
/// hung hypervisor.
pub const ADOPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for opening the journal, which takes milliseconds, or seconds if it needs repair.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a backend's blocking work waits for a simulated thread. Only a shorter timeout could
/// change a run, by failing operations that only need to wait.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Why the node agent did not start. No part of it is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The journal cannot be used.
    #[error("could not open the intent journal")]
    Journal(#[source] JournalError),
    /// No thread was available to open the journal.
    #[error("could not open the intent journal at {0:?}: no thread is available")]
    NoThread(Medium),
    /// An actor could not be spawned.
    #[error("could not start the node's actor")]
    Spawn(#[source] SpawnError),
    /// The guests of an earlier run could not be listed.
    #[error("could not find the guests of an earlier run within {ADOPT_TIMEOUT:?}")]
    Adopt(#[source] Fault),
    /// A hypervisor did not answer at all.
    #[error("no answer within {ADOPT_TIMEOUT:?} about the guests of an earlier run")]
    AdoptTimedOut,
}

/// A handle to the running node agent. Dropping it has no effect, as the system owns the actors.
pub struct NodeAgent {
    system: System,
    env: Arc<NodeEnv>,
    refs: Arc<ActorRefs>,
}

impl std::fmt::Debug for NodeAgent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeAgent").field("node", &self.env.node).finish_non_exhaustive()
    }
}

impl NodeAgent {
    /// Opens the journal to pass to [`Self::start`].
    ///
    /// # Errors
    /// [`StartError::Journal`] or [`StartError::NoThread`]. A node must not operate without a
    /// record of what it has done.
    pub async fn open_journal(system: &System, config: &NodeConfig) -> Result<Journal, StartError> {
        let platform = system.platform();
        let medium = config.journal.clone();
        let location = medium.clone();
        let deadline = platform.clock().now() + OPEN_TIMEOUT;
        let open = move || Journal::open_on(location);
        let opened =
            platform.run_blocking(BlockingClass::Disk, "open the journal", "node", deadline, open);
        opened.await.map_err(|_| StartError::NoThread(medium))?.map_err(StartError::Journal)
    }

    /// Adopts the running guests, and then starts accepting calls.
    ///
    /// # Errors
    /// [`StartError::Adopt`] or [`StartError::AdoptTimedOut`] if the guests cannot be listed,
    /// because a node must not operate without knowing them. [`StartError::Spawn`] if an actor
    /// cannot start.
    pub async fn start(
        system: &System,
        config: NodeConfig,
        journal: Journal,
    ) -> Result<Self, StartError> {
        let refs = Arc::new(ActorRefs::default());
        let hypervisor_actors = HypervisorActors::spawn(system, &config.hypervisors, &refs);
        let hypervisor_actors = hypervisor_actors.map_err(StartError::Spawn)?;
        let env = NodeEnv::new(system, config, Arc::new(journal), hypervisor_actors);
        fencing::watch_for_freezes(system, &env);
        crate::disk::links::remove_stale_links(&env).await;
        let (readiness, ready) = watch::channel(Readiness::Adopting);
        let path = node_path(env.node);
        env.storage_actors.spawn(system, &env, &refs).map_err(StartError::Spawn)?;
        let actor_env = Arc::clone(&env);
        let actor_refs = Arc::clone(&refs);
        let make = move || {
            NodeActor::new(Arc::clone(&actor_env), Arc::clone(&actor_refs), readiness.clone())
        };
        system.spawn(path.clone(), SpawnOptions::default(), make).map_err(StartError::Spawn)?;
        if let Err(error) = wait_until_ready(ready).await {
            system.stop_and_wait(&path, OPEN_TIMEOUT).await;
            return Err(error);
        }
        services::start(system, &env).map_err(StartError::Spawn)?;
        system.set_activator("instance", activator(Arc::clone(&env), Arc::clone(&refs)));
        let local_env = Arc::clone(&env);
        let local_refs = Arc::clone(&refs);
        // A failure of these actors must not take the node down.
        let supervision = Supervision { escalation: Escalation::Report, ..Supervision::default() };
        let options =
            || SpawnOptions { parent: Some(path.clone()), supervision, ..SpawnOptions::default() };
        let make_local = move || LocalActor::new(Arc::clone(&local_env), Arc::clone(&local_refs));
        system.spawn(local_path(), options(), make_local).map_err(StartError::Spawn)?;
        let master_ip_env = Arc::clone(&env);
        let make_master_ip = move || MasterIpActor::new(Arc::clone(&master_ip_env));
        let ip_path = master_ip_path(env.node);
        system.spawn(ip_path, options(), make_master_ip).map_err(StartError::Spawn)?;
        crate::network::metadata::resume(&env).await;
        Ok(Self { system: system.clone(), env, refs })
    }

    /// Enables bulk transfers and the renewal of a lease. Call it once the system has its link.
    ///
    /// # Errors
    /// [`BulkError`] if the system has no link.
    pub fn connect(&self) -> Result<(), BulkError> {
        if self.env.fencing.may_hold_lease() {
            fencing::start_renewals(&self.system, &self.env);
        }
        self.accept_migrations()?;
        self.accept_copies()?;
        self.accept_probes()?;
        if let Some(link) = self.system.link() {
            // A node keeps the same link for as long as it runs, so a second call changes nothing.
            let _already_set = self.env.link.set(Arc::downgrade(&link));
        }
        Ok(())
    }

    /// Accepts bulk streams of one kind. `check` decides whether the peer may open a stream, and
    /// `serve` receives it. Both run on the network thread and must not block.
    fn accept<Kind: BulkKind, Granted: 'static, CheckError: std::error::Error + 'static>(
        &self,
        check: impl Fn(&NodeEnv, &Peer, &Kind::Header) -> Result<Granted, CheckError>
        + Send
        + Sync
        + 'static,
        serve: impl Fn(&Arc<NodeEnv>, &Peer, Kind::Header, BulkStream) + Send + Sync + 'static,
    ) -> Result<(), BulkError> {
        let check_env = Arc::downgrade(&self.env);
        let serve_env = Arc::downgrade(&self.env);
        self.system.bulk().accept::<Kind>(
            move |peer, header| {
                let Some(env) = check_env.upgrade() else {
                    let reason = "the node is shutting down".to_owned();
                    return Err(BulkRefusal::Declined { reason });
                };
                check(&env, peer, header).map(drop).map_err(|error| BulkRefusal::declined(&error))
            },
            move |peer, header, stream| {
                if let Some(env) = serve_env.upgrade() {
                    serve(&env, peer, header, stream);
                }
            },
        )
    }

    /// Accepts the streams with which neighbors check that they can reach this node.
    fn accept_probes(&self) -> Result<(), BulkError> {
        let refs = Arc::downgrade(&self.refs);
        self.accept::<Probe, (), Infallible>(
            |_, _, ()| Ok(()),
            move |_, _, (), mut stream| {
                let Some(refs) = refs.upgrade() else { return };
                let Some(node) = refs.node.get() else { return };
                // Dropping the stream now would reset it before the neighbor has read our reply.
                let linger = async move { drop((stream.reader.read().await, stream)) };
                let _stopping = node.act(move |_, ctx| ctx.spawn_then(linger, |_, (), _| {}));
            },
        )
    }

    /// Accepts the memory and the disks of incoming migrations.
    fn accept_migrations(&self) -> Result<(), BulkError> {
        self.accept::<GuestMemory, _, _>(
            |env, peer, guest| env.hypervisor_actors.expecting(peer, guest).map(drop),
            |env, peer, guest, stream| {
                if let Ok(handle) = env.hypervisor_actors.expecting(peer, &guest) {
                    receive(handle, guest, stream);
                }
            },
        )?;
        self.accept::<GuestPages, _, _>(
            |env, peer, guest| env.hypervisor_actors.expecting(peer, guest).map(drop),
            |env, peer, guest, stream| {
                if let Ok(handle) = env.hypervisor_actors.expecting(peer, &guest) {
                    receive_pages(handle, guest, stream);
                }
            },
        )?;
        self.accept::<GuestSwitchover, _, _>(
            |env, peer, guest| env.hypervisor_actors.expecting_switchover(peer, guest).map(drop),
            |env, peer, guest, stream| {
                if let Ok(handle) = env.hypervisor_actors.expecting_switchover(peer, &guest) {
                    receive_signal(handle, guest, stream);
                }
            },
        )?;
        self.accept::<GuestDisk, _, _>(
            |env, peer, guest| env.hypervisor_actors.incoming_disks(peer, guest),
            |env, peer, guest, stream| {
                if let Ok(handle) = env.hypervisor_actors.expecting(peer, &guest)
                    && let Ok(disks) = env.hypervisor_actors.incoming_disks(peer, &guest)
                {
                    receive_disk(handle, disks.endpoint, stream);
                }
            },
        )?;
        self.accept::<ChecksumRequest, _, _>(
            |env, peer, request| {
                env.hypervisor_actors.incoming_device(peer, &request.guest, request.disk)
            },
            |env, peer, request, stream| {
                let actors = &env.hypervisor_actors;
                if let Ok(handle) = actors.expecting(peer, &request.guest)
                    && let Ok(device) = actors.incoming_device(peer, &request.guest, request.disk)
                {
                    handle.spawn(send_checksums(Arc::clone(env), device, request, stream));
                }
            },
        )
    }

    /// Serves disks, dumps and images to other nodes, and instances to other clusters.
    fn accept_copies(&self) -> Result<(), BulkError> {
        self.accept::<DiskPart, _, _>(
            |env, peer, part| {
                env.transfers.read(|grants| grants.device(peer.node.into(), part.disk))
            },
            |env, peer, part, stream| {
                env.transfers.serve(peer.node.into(), StreamRequest::Disk(part), stream);
            },
        )?;
        self.accept::<DumpFile, _, _>(
            |env, peer, dump| {
                env.transfers.read(|grants| grants.dump_access(peer.node.into(), dump))
            },
            |env, peer, dump, stream| {
                env.transfers.serve(peer.node.into(), StreamRequest::Dump(dump), stream);
            },
        )?;
        self.accept::<ImageCopy, (), Infallible>(
            |_, _, _| Ok(()),
            |env, peer, image, stream| {
                env.transfers.serve(peer.node.into(), StreamRequest::Image(image), stream);
            },
        )?;
        self.accept::<CrossClusterRequest, _, _>(
            |env, _, request| env.transfers.read(|grants| grants.offer(&request.secret)),
            |env, peer, request, stream| {
                env.transfers.serve(peer.node.into(), StreamRequest::CrossCluster(request), stream);
            },
        )
    }

    /// Reports to the current leader immediately, and waits at most `timeout` until a report has
    /// been accepted. Returns whether one has. Until then, lists show this node as unreachable.
    pub async fn report(&self, timeout: Duration) -> bool {
        let mut reported = self.env.reported.subscribe();
        let Some(actor) = self.refs.node.get() else { return false };
        // This fails only if the actor is stopping, and then there is nothing to wait for.
        let triggered = actor.act(|node, ctx| node.drive_feed(FeedEvent::Reconnected, ctx)).is_ok();
        triggered && tokio::time::timeout(timeout, reported.wait_for(|done| *done)).await.is_ok()
    }

    /// Records the latest revision of the Raft log, so that an older copy of the log is detected.
    pub async fn record_revision(&self, revision: Revision) {
        let record = move |journal: &Journal| journal.record_revision(revision);
        if let Err(error) = self.env.run_with_journal("record the revision", record).await {
            let fault = error.to_fault("record the log position");
            tracing::warn!(
                fault = fault.one_line(),
                "an older copy of the log will not be noticed"
            );
        }
    }

    /// Tells the master that this node is about to stop, and waits until it may. Before a shutdown
    /// that includes the migrations of the node's policy, and no guest can start here afterwards.
    pub async fn announce_absence(&self, kind: AbsenceKind) {
        fencing::announce(&self.system, &self.env, kind).await;
    }

    #[must_use]
    pub fn hypervisors(&self) -> &HypervisorRegistry {
        &self.env.hypervisors
    }

    /// Stops accepting calls, waits at most `grace` for the running ones, and stops the node's
    /// actors. Guests keep running. A call that has not finished by then remains an open intent.
    pub async fn shutdown(self, grace: Duration) {
        self.env.close();
        self.system.set_activator("instance", |_, path| {
            Err(NotDelivered::Stopped(format!("{path}: the node is shutting down")))
        });
        if tokio::time::timeout(grace, self.env.wait_for_calls()).await.is_err() {
            tracing::warn!(
                "some calls are still running; their outcome will be checked at the next start"
            );
        }
        self.env.fencing.wait_for_renewals_to_end().await;
        // This also stops the node actor's children.
        self.system.stop_and_wait(node_path(self.env.node), grace).await;
    }
}

async fn wait_until_ready(mut ready: watch::Receiver<Readiness>) -> Result<(), StartError> {
    let is_ready = |readiness: &Readiness| matches!(readiness, Readiness::Ready);
    let waited = tokio::time::timeout(ADOPT_TIMEOUT, ready.wait_for(is_ready)).await;
    if matches!(waited, Ok(Ok(_))) {
        return Ok(());
    }
    drop(waited);
    let last = ready.borrow().clone();
    Err(match last {
        Readiness::Retrying(fault) => StartError::Adopt(fault),
        Readiness::Adopting | Readiness::Ready => StartError::AdoptTimedOut,
    })
}

/// Runs the blocking work of hypervisors and storage backends: on [`Pool`] on a real node, and
/// inline after a random delay in a simulation.
#[derive(Clone, Debug)]
pub struct PlatformBlocking {
    platform: Platform,
}

impl PlatformBlocking {
    /// Runs work as `platform` requires.
    #[must_use]
    pub fn new(platform: Platform) -> Self {
        Self { platform }
    }
}

impl Blocking for PlatformBlocking {
    fn run(
        &self,
        work: Box<dyn FnOnce() + Send>,
    ) -> futures_util::future::BoxFuture<'static, Result<(), BlockingLost>> {
        if !self.platform.is_simulated() {
            // The platform's pools are small, so one hanging backend would take all their threads.
            return Pool.run(work);
        }
        let platform = self.platform.clone();
        Box::pin(async move {
            let deadline = platform.clock().now() + BACKEND_TIMEOUT;
            let done =
                platform.run_blocking(BlockingClass::Command, "backend", "node", deadline, work);
            done.await.map_err(|error| {
                tracing::warn!(%error, "blocking work of a backend was lost");
                BlockingLost
            })
        })
    }
}
