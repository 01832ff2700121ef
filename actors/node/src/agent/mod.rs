//! The node agent, which the daemon starts and stops. It connects the subjects, and none of them
//! imports it.

mod activate;
mod blocking;
mod dispatch;
mod local;
mod membership;
mod node;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use gantry_hv::HypervisorRegistry;
use gantry_link::BulkError;
use gantry_model::errors::Fault;
use gantry_model::fencing::AbsenceKind;
use gantry_model::ids::Revision;
use gantry_model::messages::{local_path, master_ip_path};
use gantry_model::rpc::calls::node_path;
use gantry_runtime::{BlockingClass, SpawnError, SpawnOptions, System};
use gantry_wire::NotDelivered;
use tokio::sync::watch;

use self::activate::activator;
pub use self::blocking::PlatformBlocking;
use self::dispatch::Subjects;
use self::local::LocalActor;
use self::node::{NodeActor, NodeHandle, Readiness};
use crate::backup::Backups;
use crate::call_output::CallOutput;
use crate::calls::CallRunner;
use crate::config::NodeConfig;
use crate::delays::DelaySockets;
use crate::disk::actor::DiskActors;
use crate::env::NodeEnv;
use crate::facts::FactSources;
use crate::fencing::{self, NodeFencing};
use crate::health::neighbors::Probe;
use crate::hypervisor::{GuestListener, HypervisorActors};
use crate::image::{self, Images};
use crate::instance::GuestHost;
use crate::instance::actor::InstanceActors;
use crate::instance::tunnels::TunnelsActor;
use crate::journal::{Journal, JournalError, Medium};
use crate::master_ip::MasterIpActor;
use crate::network::{NodeNetwork, metadata};
use crate::reports::feed::FeedEvent;
use crate::services::handle::{ActorHandle, child_options};
use crate::storage::DiskListener;
use crate::{disk, export, migration, streams};

/// Timeout for adopting the running guests. Querying a thousand guests takes a few seconds. A
/// shorter timeout would fail the start of a busy node after a reboot; a longer one would hide a
/// hung hypervisor.
pub const ADOPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for opening the journal, which takes milliseconds, or seconds if it needs repair.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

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
    Spawn(#[from] SpawnError),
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
    fencing: Arc<NodeFencing>,
    node: Arc<NodeHandle>,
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
        let node = Arc::new(NodeHandle::default());
        let host = Arc::new(assemble_host(system, config, journal, &node)?);
        let env = Arc::clone(&host.env);
        let fencing = Arc::clone(&host.fencing);
        fencing::watch_for_freezes(system, &fencing);
        disk::links::remove_stale_links(&env).await;

        let delays = Arc::new(ActorHandle::default());
        let runner = Arc::new(CallRunner {
            env: Arc::clone(&env),
            fencing: Arc::clone(&fencing),
            handlers: Box::new(Subjects { host: Arc::clone(&host), delays: Arc::clone(&delays) }),
        });
        let disks = Arc::new(DiskActors::new(Arc::clone(&runner)));
        let listener: Arc<dyn DiskListener> = disks.clone();
        env.storage_actors.spawn(system, &env.hypervisor_actors, &listener)?;
        let notified_node = Arc::clone(&node);
        let report_override = move || {
            notified_node.tell(|node, ctx| node.report_local(ctx));
        };
        let instances = Arc::new(InstanceActors::new(Arc::clone(&host), runner, report_override));
        let fact_sources = Arc::new(FactSources::new(Arc::clone(&host), Arc::clone(&delays)));
        start_node_actor(system, Arc::clone(&node), Arc::clone(&instances), fact_sources).await?;

        start_services(system, &host, &delays)?;
        system.set_activator("instance", activator(Arc::clone(&instances), disks));
        // A failure of these actors must not take the node down.
        let options = child_options(&node_path(env.node));
        let make_local = move || LocalActor::new(Arc::clone(&instances));
        system.spawn(local_path(), options.clone(), make_local)?;
        let master_ip_env = Arc::clone(&env);
        let make_master_ip = move || MasterIpActor::new(Arc::clone(&master_ip_env));
        system.spawn(master_ip_path(env.node), options, make_master_ip)?;
        metadata::resume(&host.network).await;
        Ok(Self { system: system.clone(), env, fencing, node })
    }

    /// Enables bulk transfers and the renewal of a lease. Call it once the system has its link.
    ///
    /// # Errors
    /// [`BulkError`] if the system has no link.
    pub fn connect(&self) -> Result<(), BulkError> {
        if self.fencing.may_hold_lease() {
            fencing::start_renewals(&self.system, &self.fencing);
        }
        migration::accept_streams(&self.system, &self.env)?;
        disk::transfer::accept_streams(&self.system, &self.env)?;
        export::accept_streams(&self.system, &self.env)?;
        image::accept_streams(&self.system, &self.env)?;
        crate::backup::changes::accept_streams(&self.system, &self.env)?;
        crate::async_replica::accept_streams(&self.system, &self.env)?;
        crate::migration::replica_mirror::accept_streams(&self.system, &self.env)?;
        self.accept_probes()?;
        if let Some(link) = self.system.link() {
            // A node keeps the same link for as long as it runs, so a second call changes nothing.
            let _already_set = self.env.link.set(Arc::downgrade(&link));
        }
        Ok(())
    }

    /// Accepts the streams with which neighbors check that they can reach this node.
    fn accept_probes(&self) -> Result<(), BulkError> {
        let node = Arc::downgrade(&self.node);
        streams::accept::<Probe, (), Infallible>(
            &self.system,
            &self.env,
            |_, _, ()| Ok(()),
            move |_, _, (), mut stream| {
                let Some(node) = node.upgrade() else { return };
                // Dropping the stream now would reset it before the neighbor has read our reply.
                let linger = async move { drop((stream.reader.read().await, stream)) };
                node.tell(move |_, ctx| ctx.spawn_then(linger, |_, (), _| {}));
            },
        )
    }

    /// Reports to the current leader immediately, and waits at most `timeout` until a report has
    /// been accepted. Returns whether one has. Until then, lists show this node as unreachable.
    pub async fn report(&self, timeout: Duration) -> bool {
        let mut reported = self.node.reported.subscribe();
        // This fails only if the actor is stopping, and then there is nothing to wait for.
        let triggered = self.node.tell(|node, ctx| node.drive_feed(FeedEvent::Reconnected, ctx));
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
        fencing::announce(&self.system, &self.fencing, kind).await;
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
        self.fencing.wait_for_renewals_to_end().await;
        // This also stops the node actor's children.
        self.system.stop_and_wait(node_path(self.env.node), grace).await;
    }
}

/// Creates the handles of all subjects. Only the hypervisor actors run afterwards.
fn assemble_host(
    system: &System,
    config: NodeConfig,
    journal: Journal,
    node: &Arc<NodeHandle>,
) -> Result<GuestHost, SpawnError> {
    let listener: Arc<dyn GuestListener> = node.clone();
    let hypervisor_actors = HypervisorActors::spawn(system, &config.hypervisors, &listener)?;
    let watchdog = Arc::clone(&config.watchdog);
    let can_download = config.can_download;
    let env = NodeEnv::new(system, config, Arc::new(journal), hypervisor_actors);
    Ok(GuestHost {
        fencing: Arc::new(NodeFencing::new(Arc::clone(&env), watchdog)),
        network: NodeNetwork::new(Arc::clone(&env)),
        images: Images::new(Arc::clone(&env), can_download),
        backups: Arc::new(Backups::new(Arc::clone(&env))),
        tunnels: ActorHandle::default(),
        env,
    })
}

/// Returns when the actor has adopted the running guests.
async fn start_node_actor(
    system: &System,
    node: Arc<NodeHandle>,
    instances: Arc<InstanceActors>,
    fact_sources: Arc<FactSources>,
) -> Result<(), StartError> {
    let path = node_path(system.node().into());
    let (readiness, ready) = watch::channel(Readiness::Adopting);
    let make = move || {
        let instances = Arc::clone(&instances);
        NodeActor::new(Arc::clone(&node), instances, Arc::clone(&fact_sources), readiness.clone())
    };
    system.spawn(path.clone(), SpawnOptions::default(), make)?;
    if let Err(error) = wait_until_ready(ready).await {
        system.stop_and_wait(&path, OPEN_TIMEOUT).await;
        return Err(error);
    }
    Ok(())
}

/// Spawns the permanent actors that own work which outlives a call.
fn start_services(
    system: &System,
    host: &GuestHost,
    delays: &ActorHandle<DelaySockets>,
) -> Result<(), SpawnError> {
    let node = node_path(host.env.node);
    host.env.transfers.start(system)?;
    host.backups.start(system)?;
    host.images.start(system)?;
    host.network.start(system)?;
    host.tunnels.spawn(system, &node, "tunnels", TunnelsActor::default)?;
    delays.spawn(system, &node, "delays", DelaySockets::default)?;
    host.env.call_output.spawn(system, &node, "call-output", CallOutput::default)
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
