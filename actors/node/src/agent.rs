//! The node side as a whole: started and stopped by the daemon.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::{Blocking, BlockingLost};
use gantry_link::{BulkError, BulkRefusal, BulkStream, Peer};
use gantry_model::errors::Fault;
use gantry_model::ids::Revision;
use gantry_model::messages::{local_path, master_ip_path};
use gantry_model::rpc::calls::node_path;
use gantry_runtime::{
    BlockingClass, BulkKind, Escalation, Platform, SpawnError, SpawnOptions, Supervision, System,
};
use gantry_wire::NotDelivered;
use tokio::sync::watch;

use crate::actors::{ActorRefs, LocalActor, MasterIpActor, NodeActor, Readiness, activator};
use crate::calls::{
    ChecksumRequest, DiskPart, ImageCopy, Wanted, receive_disk, send_checksums, send_part,
    serve_abroad, serve_dump, serve_image,
};
use crate::config::NodeConfig;
use crate::env::NodeEnv;
use crate::feed::FeedEvent;
use crate::health_check::neighbors::Probe;
use crate::journal::{Journal, JournalError, Medium};
use crate::tables::grants::DumpFile;
use crate::tasks::TaskSpawner;
use crate::transfer::incoming::{GuestDisk, GuestMemory, GuestPages, receive, receive_pages};

/// How long the node may take to find its guests. A thousand of them are asked in some seconds.
/// Lower fails the start of a busy node after a reboot; higher hides a hypervisor that hangs.
pub const ADOPT_DEADLINE: Duration = Duration::from_secs(60);

/// How long opening the journal may take: milliseconds, or seconds when it has to be repaired.
const OPEN_DEADLINE: Duration = Duration::from_secs(60);

/// How long blocking work of a backend waits for a thread. Copies of images occupy threads for
/// minutes; lower fails a disk that would only have to wait, higher hides a storage that hangs.
const BACKEND_WAIT: Duration = Duration::from_secs(30 * 60);

/// Why the node side did not start. Nothing of it is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The journal cannot be used.
    #[error("could not open the intent journal")]
    Journal(#[source] JournalError),
    /// No thread for it.
    #[error("could not open the intent journal at {0:?}: no thread is available")]
    NoThread(Medium),
    /// The node's actor was refused.
    #[error("could not start the node's actor")]
    Spawn(#[source] SpawnError),
    /// Guests of an earlier run could not be looked for.
    #[error("could not find the guests of an earlier run within {ADOPT_DEADLINE:?}")]
    Adopt(#[source] Fault),
    /// A hypervisor did not answer at all.
    #[error("no answer within {ADOPT_DEADLINE:?} about the guests of an earlier run")]
    AdoptHangs,
}

/// The running node side. Dropping it changes nothing: the actors belong to the system.
pub struct NodeSide {
    system: System,
    env: Arc<NodeEnv>,
    refs: Arc<ActorRefs>,
}

impl std::fmt::Debug for NodeSide {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeSide").field("node", &self.env.node).finish_non_exhaustive()
    }
}

/// Serves a bulk stream beside the node's actor. If that refuses, the peer sees its stream end, and
/// its job fails or asks again.
fn spawn(env: &NodeEnv, serve: impl Future<Output = ()> + Send + 'static) {
    if let Some(tasks) = env.tasks.get() {
        let _refused = tasks.spawn(serve);
    }
}

impl NodeSide {
    /// Opens the journal that a node is to be started with.
    ///
    /// # Errors
    /// When it cannot be used: a node that does not know what it did must not act.
    pub async fn open_journal(system: &System, config: &NodeConfig) -> Result<Journal, StartError> {
        let platform = system.platform();
        let medium = config.journal.clone();
        let place = medium.clone();
        let until = platform.clock().now() + OPEN_DEADLINE;
        let open = move || Journal::open_on(place);
        let opened =
            platform.blocking(BlockingClass::Disk, "open the journal", "node", until, open);
        opened.await.map_err(|_| StartError::NoThread(medium))?.map_err(StartError::Journal)
    }

    /// Adopts the guests that run, and then takes calls.
    ///
    /// # Errors
    /// When the guests cannot be found: a node that does not know what it runs must not act.
    pub async fn start(
        system: &System,
        config: NodeConfig,
        journal: Journal,
    ) -> Result<Self, StartError> {
        let env = NodeEnv::new(system, config, Arc::new(journal));
        crate::storage::replicas::set_arbiters(&env);
        crate::storage::disk_links::forget_earlier_boot(&env).await;
        let (readiness, ready) = watch::channel(Readiness::Adopting);
        let path = node_path(env.node);
        let refs = Arc::new(ActorRefs::default());
        let actor_env = Arc::clone(&env);
        let actor_refs = Arc::clone(&refs);
        let make = move || {
            NodeActor::new(Arc::clone(&actor_env), Arc::clone(&actor_refs), readiness.clone())
        };
        let actor = system.spawn(path.clone(), SpawnOptions::default(), make);
        let actor = actor.map_err(StartError::Spawn)?;
        // Set once: both are made here.
        let _unset = env.tasks.set(TaskSpawner::new(actor.clone()));
        let _unset = refs.node.set(actor);
        if let Err(error) = until_ready(ready).await {
            system.stop_and_wait(&path, OPEN_DEADLINE).await;
            return Err(error);
        }
        system.set_activator("instance", activator(Arc::clone(&env), Arc::clone(&refs)));
        let desk_env = Arc::clone(&env);
        let desk_refs = Arc::clone(&refs);
        // One that cannot live must not take the node down.
        let supervision = Supervision { escalation: Escalation::Report, ..Supervision::default() };
        let options =
            || SpawnOptions { parent: Some(path.clone()), supervision, ..SpawnOptions::default() };
        let queue = move || LocalActor::new(Arc::clone(&desk_env), Arc::clone(&desk_refs));
        system.spawn(local_path(), options(), queue).map_err(StartError::Spawn)?;
        let address_env = Arc::clone(&env);
        let address = move || MasterIpActor::new(Arc::clone(&address_env));
        let place = master_ip_path(env.node);
        system.spawn(place, options(), address).map_err(StartError::Spawn)?;
        crate::metadata::resume(&env).await;
        Ok(Self { system: system.clone(), env, refs })
    }

    /// Lets guests come from other nodes and go there, once the system has its link.
    ///
    /// # Errors
    /// When it has none.
    pub fn connect(&self) -> Result<(), BulkError> {
        self.accept_migrations()?;
        self.accept_copies()?;
        self.accept::<Probe, (), Infallible>(
            |_, _, ()| Ok(()),
            |env, _, (), mut stream| {
                // Dropping the stream now would reset it before the neighbor has read our reply.
                spawn(env, async move { drop((stream.reader.read().await, stream)) });
            },
        )?;
        if let Some(link) = self.system.link() {
            // Set once: a node has one link as long as it runs.
            let _known = self.env.link.set(Arc::downgrade(&link));
        }
        Ok(())
    }

    /// Takes bulk streams of one kind: `check` decides whether the peer may open one, and `take`
    /// gets it. Both run on the network thread and must return at once.
    fn accept<Kind: BulkKind, Granted: 'static, Refusal: std::error::Error + 'static>(
        &self,
        check: impl Fn(&NodeEnv, &Peer, &Kind::Header) -> Result<Granted, Refusal>
        + Send
        + Sync
        + 'static,
        take: impl Fn(&Arc<NodeEnv>, &Peer, Kind::Header, BulkStream) + Send + Sync + 'static,
    ) -> Result<(), BulkError> {
        let check_env = Arc::downgrade(&self.env);
        let take_env = Arc::downgrade(&self.env);
        self.system.bulk().accept::<Kind>(
            move |peer, header| {
                let Some(env) = check_env.upgrade() else {
                    let reason = "the node is shutting down".to_owned();
                    return Err(BulkRefusal::Declined { reason });
                };
                check(&env, peer, header).map(drop).map_err(|error| BulkRefusal::declined(&error))
            },
            move |peer, header, stream| {
                if let Some(env) = take_env.upgrade() {
                    take(&env, peer, header, stream);
                }
            },
        )
    }

    /// Takes the memory and the disks of guests that move here.
    fn accept_migrations(&self) -> Result<(), BulkError> {
        self.accept::<GuestMemory, _, _>(
            |env, peer, coming| env.arrivals.check(peer, coming),
            |env, _, coming, stream| {
                let Some(tasks) = env.tasks.get() else { return };
                let env = Arc::clone(env);
                if let Err(why) = tasks.spawn_with(move |_| receive(env, coming, stream)) {
                    let instance = coming.instance;
                    tracing::warn!(%instance, %why, "cannot accept an incoming migration");
                }
            },
        )?;
        self.accept::<GuestPages, _, _>(
            |env, peer, coming| env.arrivals.check(peer, coming),
            |env, _, coming, stream| receive_pages(env, coming, stream),
        )?;
        self.accept::<GuestDisk, _, _>(
            |env, peer, coming| env.arrivals.disks(peer, coming),
            |env, peer, coming, stream| {
                if let Ok(disks) = env.arrivals.disks(peer, &coming) {
                    receive_disk(env, disks.endpoint, stream);
                }
            },
        )?;
        self.accept::<ChecksumRequest, _, _>(
            |env, peer, request| env.arrivals.device(peer, &request.coming, request.disk),
            |env, peer, request, stream| {
                if let Ok(device) = env.arrivals.device(peer, &request.coming, request.disk) {
                    spawn(env, send_checksums(Arc::clone(env), device, request, stream));
                }
            },
        )
    }

    /// Serves disks, dumps and images to other nodes, and instances to other clusters.
    fn accept_copies(&self) -> Result<(), BulkError> {
        self.accept::<DiskPart, _, _>(
            |env, peer, part| env.offers.device(peer, part.disk),
            |env, peer, part, stream| {
                if let Ok(device) = env.offers.device(peer, part.disk) {
                    spawn(env, send_part(Arc::clone(env), device, part, stream));
                }
            },
        )?;
        self.accept::<DumpFile, _, _>(
            |env, peer, dump| env.grants.check(peer.node.into(), dump),
            |env, peer, dump, stream| {
                spawn(env, serve_dump(Arc::clone(env), peer.node.into(), dump, stream));
            },
        )?;
        self.accept::<ImageCopy, (), Infallible>(
            |_, _, _| Ok(()),
            |env, _, image, stream| spawn(env, serve_image(Arc::clone(env), image, stream)),
        )?;
        self.accept::<Wanted, _, _>(
            |env, _, wanted| env.abroad.check(&wanted.secret),
            |env, _, wanted, stream| spawn(env, serve_abroad(Arc::clone(env), wanted, stream)),
        )
    }

    /// Reports to the leader at once, whoever it is now, and waits at most `patience` until it has
    /// taken a report; says whether it has. Before that, lists show the guests of this node as
    /// those of one that does not answer.
    pub async fn report(&self, patience: Duration) -> bool {
        let mut reported = self.env.reported.subscribe();
        let Some(actor) = self.refs.node.get() else { return false };
        // Refused only by an actor that ends; then there is nothing to wait for.
        let asked = actor.act(|node, ctx| node.feed(FeedEvent::Reconnected, ctx)).is_ok();
        asked && tokio::time::timeout(patience, reported.wait_for(|done| *done)).await.is_ok()
    }

    /// Notes how far the log of the cluster has come, so that an older copy of it is told from it.
    pub async fn note_revision(&self, revision: Revision) {
        let note = move |journal: &Journal| journal.note_revision(revision);
        if let Err(error) = self.env.journal("record the revision", note).await {
            let fault = error.fault("record the log position");
            tracing::warn!(
                fault = fault.one_line(),
                "an older copy of the log will not be noticed"
            );
        }
    }

    /// Begins no call any more, waits for those at work, at most `grace`, and stops the actors of
    /// this node. Guests go on running. A call that is not over by then is an open intent.
    pub async fn shutdown(self, grace: Duration) {
        self.env.close();
        self.system.set_activator("instance", |_, path| {
            Err(NotDelivered::Stopped(format!("{path}: the node is shutting down")))
        });
        if tokio::time::timeout(grace, self.env.calls_over()).await.is_err() {
            tracing::warn!(
                "some calls are still running; their outcome will be checked at the next start"
            );
        }
        // Its children end with it.
        self.system.stop_and_wait(node_path(self.env.node), grace).await;
    }
}

async fn until_ready(mut ready: watch::Receiver<Readiness>) -> Result<(), StartError> {
    let is_ready = |readiness: &Readiness| matches!(readiness, Readiness::Ready);
    let waited = tokio::time::timeout(ADOPT_DEADLINE, ready.wait_for(is_ready)).await;
    if matches!(waited, Ok(Ok(_))) {
        return Ok(());
    }
    drop(waited);
    let last = ready.borrow().clone();
    Err(match last {
        Readiness::NotYet(fault) => StartError::Adopt(fault),
        Readiness::Adopting | Readiness::Ready => StartError::AdoptHangs,
    })
}

/// Blocking work of hypervisors and storages on the pools of the platform: threads on a real node,
/// inline in a simulation.
#[derive(Clone, Debug)]
pub struct PlatformBlocking {
    platform: Platform,
}

impl PlatformBlocking {
    /// On the pools of this platform.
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
        let platform = self.platform.clone();
        Box::pin(async move {
            let until = platform.clock().now() + BACKEND_WAIT;
            let done = platform.blocking(BlockingClass::Command, "backend", "node", until, work);
            done.await.map_err(|error| {
                tracing::warn!(%error, "blocking work of a backend was lost");
                BlockingLost
            })
        })
    }
}
