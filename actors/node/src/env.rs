//! What all subjects of a node share: its identity, journal and thread pools, and its hypervisors
//! and storage. A subject with actors of its own has a type of its own for their handles.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use gantry_host::{CommandRunner, NodeResources};
use gantry_hv::{Hypervisor, HypervisorRegistry};
use gantry_link::Link;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::names::NodeName;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::node_path;
use gantry_model::rpc::report::GuestReport;
use gantry_model::units::Timestamp;
use gantry_runtime::{BlockingClass, BlockingError, Platform, System};
use gantry_storage::{Content, StorageRegistry};
use tokio::sync::{Notify, watch};

use crate::call_output::CallOutput;
use crate::config::NodeConfig;
use crate::failpoints::CrashPoints;
use crate::faults::guest_fault;
use crate::hypervisor::{HypervisorActors, HypervisorHandle};
use crate::journal::{Journal, JournalError};
use crate::machine::Machine;
use crate::machine::master_address::MasterAddress;
use crate::membership::Membership;
use crate::scripts::Scripts;
use crate::services::handle::ActorHandle;
use crate::storage::StorageActors;
use crate::transfers::Transfers;

/// How long a node call waits for a slot in the disk pool. A flush takes milliseconds and is shared
/// by several calls, so only a hung disk exceeds this. A lower value fails jobs on a brief disk
/// stall; a higher one makes them wait longer for a broken disk.
const DISK_POOL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a queued write waits for a flush in progress before it takes a thread of its own. A
/// lower value wakes more threads on a slow disk; a higher one delays the errors of a hung disk.
const FLUSH_TURN_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a quick check waits for a slot in its pool. Such checks take microseconds. A lower
/// value would lose measurements on a busy node; a higher one only delays results that are stale
/// anyway.
const QUICK_POOL_TIMEOUT: Duration = Duration::from_secs(10);

/// Shared by the actors of one node. It must not hold the `System`, which owns it through the
/// activator.
pub(crate) struct NodeEnv {
    pub(crate) node: NodeUuid,
    pub(crate) name: NodeName,
    /// For the calls of one guest, which a hypervisor that hangs or panics may take down with it.
    pub(crate) hypervisors: HypervisorRegistry,
    /// The actors of these hypervisors, for everything else.
    pub(crate) hypervisor_actors: HypervisorActors,
    /// The backends, each behind its actor.
    pub(crate) storage: StorageRegistry,
    pub(crate) storage_actors: StorageActors,
    pub(crate) machine: Arc<dyn Machine>,
    pub(crate) membership: Arc<dyn Membership>,
    pub(crate) programs: Arc<dyn CommandRunner>,
    pub(crate) master_address: Arc<dyn MasterAddress>,
    pub(crate) scripts: Arc<dyn Scripts>,
    pub(crate) state_dir: PathBuf,
    pub(crate) content: Content,
    pub(crate) crash_points: CrashPoints,
    /// Notified when a call has changed the node's free resources.
    pub(crate) resources_changed: Notify,
    /// The actor that buffers the output of long calls.
    pub(crate) call_output: ActorHandle<CallOutput>,
    /// The actor that lets other nodes and clusters copy disks, dumps and images.
    pub(crate) transfers: Transfers,
    /// The link for bulk streams to other nodes. Weak, because the link holds this struct.
    pub(crate) link: OnceLock<Weak<dyn Link>>,
    journal: Arc<Journal>,
    /// Held by the call whose thread flushes the journal for all queued writes.
    flush_turn: tokio::sync::Mutex<()>,
    platform: Platform,
    calls: watch::Sender<usize>,
    closing: AtomicBool,
}

impl NodeEnv {
    pub(crate) fn new(
        system: &System,
        config: NodeConfig,
        journal: Arc<Journal>,
        hypervisor_actors: HypervisorActors,
    ) -> Arc<Self> {
        let NodeConfig { name, hypervisors, storage, machine, membership, .. } = config;
        let NodeConfig { programs, scripts, state_dir, content, crash_points, .. } = config;
        let storage_actors = StorageActors::new(&storage, &content, system.platform());
        Arc::new(Self {
            node: system.node().into(),
            name,
            hypervisors,
            hypervisor_actors,
            storage: storage_actors.registry(),
            storage_actors,
            machine,
            membership,
            programs,
            master_address: config.master_address,
            scripts,
            state_dir,
            content,
            crash_points,
            resources_changed: Notify::new(),
            call_output: ActorHandle::default(),
            transfers: Transfers::default(),
            link: OnceLock::new(),
            journal,
            flush_turn: tokio::sync::Mutex::new(()),
            platform: system.platform().clone(),
            calls: watch::Sender::new(0),
            closing: AtomicBool::new(false),
        })
    }

    /// The hypervisor of this kind, or a fault that says what was `attempted` with it.
    pub(crate) fn hypervisor(
        &self,
        kind: HypervisorKind,
        attempted: &str,
    ) -> Result<Arc<dyn Hypervisor>, Fault> {
        self.hypervisors.get(kind).map_err(|error| guest_fault(&error, attempted))
    }

    /// Like [`Self::hypervisor`], for its actor.
    pub(crate) fn hypervisor_handle(
        &self,
        kind: HypervisorKind,
        attempted: &str,
    ) -> Result<&HypervisorHandle, Fault> {
        self.hypervisor_actors.get(kind).map_err(|error| guest_fault(&error, attempted))
    }

    /// Runs `work` with the journal, in the disk pool.
    pub(crate) async fn run_with_journal<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce(&Journal) -> Result<T, JournalError> + Send + 'static,
    ) -> Result<T, JournalAccessError> {
        let journal = Arc::clone(&self.journal);
        let work = move || work(&journal);
        match self.run_blocking(BlockingClass::Disk, name, DISK_POOL_TIMEOUT, work).await {
            Ok(outcome) => outcome.map_err(JournalAccessError::Journal),
            Err(error) => Err(JournalAccessError::Pool(error)),
        }
    }

    /// Commits a queued write. It needs no thread if another call's flush has included it.
    pub(crate) async fn commit_to_journal<Write: Send + 'static, T: Send + 'static>(
        &self,
        name: &'static str,
        queued: Result<Write, JournalError>,
        is_flushed: fn(&Write) -> bool,
        commit: fn(&Journal, Write) -> Result<T, JournalError>,
    ) -> Result<T, JournalAccessError> {
        let write = queued.map_err(JournalAccessError::Journal)?;
        let _turn = tokio::time::timeout(FLUSH_TURN_TIMEOUT, self.flush_turn.lock()).await;
        if is_flushed(&write) {
            return commit(&self.journal, write).map_err(JournalAccessError::Journal);
        }
        self.run_with_journal(name, move |journal| commit(journal, write)).await
    }

    /// The machine's wall-clock time.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp(u64::try_from(self.platform.clock().wall_us()).unwrap_or_default())
    }

    pub(crate) fn random_uuid(&self) -> uuid::Uuid {
        self.platform.random_uuid()
    }

    /// The journal, only for the methods that do not wait for the disk.
    pub(crate) fn journal_memory(&self) -> &Journal {
        &self.journal
    }

    /// Runs a short blocking check of the machine or of a file.
    pub(crate) async fn run_quick<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BlockingError> {
        self.run_blocking(BlockingClass::Quick, name, QUICK_POOL_TIMEOUT, work).await
    }

    /// Like [`Self::run_quick`], for a file that may be on a file server. If that hangs, it blocks
    /// only threads that the node's reports and its journal do not need.
    pub(crate) async fn run_on_remote_file<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BlockingError> {
        self.run_blocking(BlockingClass::Command, name, QUICK_POOL_TIMEOUT, work).await
    }

    /// Runs blocking work that writes and flushes a file. The journal uses the same threads, so the
    /// file must not be on the storage of instances.
    pub(crate) async fn run_on_disk_pool<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BlockingError> {
        self.run_blocking(BlockingClass::Disk, name, DISK_POOL_TIMEOUT, work).await
    }

    /// Like [`Self::run_on_disk_pool`], for work on one path. An I/O error becomes an
    /// `EnvironmentError`.
    pub(crate) async fn run_path_io<T: Send + 'static>(
        &self,
        attempted: &'static str,
        path: &std::path::Path,
        work: impl FnOnce(&std::path::Path) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, Fault> {
        let path = path.to_owned();
        let result = self.run_on_disk_pool(attempted, move || work(&path)).await;
        let result = result.map_err(|error| pool_fault(&error, attempted))?;
        result.map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error))
    }

    /// The kernel's ID of the current boot.
    pub(crate) async fn read_boot_id(&self) -> Result<uuid::Uuid, Fault> {
        let measured = self.measure_machine("read the id of the boot").await?;
        Ok(uuid::Uuid::from_u128(measured.boot_id))
    }

    /// The kernel's figures for the machine as a whole.
    pub(crate) async fn measure_machine(&self, attempted: &str) -> Result<NodeResources, Fault> {
        let machine = Arc::clone(&self.machine);
        let measured = self.run_quick("measure the machine", move || machine.measure()).await;
        let measured = measured.map_err(|error| pool_fault(&error, attempted))?;
        measured.map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error))
    }

    /// Looks for the instance's guest. Fails if a hypervisor that may have it does not answer.
    pub(crate) async fn find_guest(
        &self,
        instance: InstanceUuid,
    ) -> Result<Option<GuestReport>, Fault> {
        for handle in self.hypervisor_actors.candidates(instance) {
            let found = handle.query(instance, "look for a guest").await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        class: BlockingClass,
        name: &'static str,
        timeout: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BlockingError> {
        let owner = node_path(self.node);
        let deadline = self.platform.clock().now() + timeout;
        self.platform.run_blocking(class, name, owner.as_str(), deadline, work).await
    }

    /// Counts a call as running until the guard is dropped.
    pub(crate) fn track_call(self: &Arc<Self>) -> CallGuard {
        self.calls.send_modify(|n_calls| *n_calls += 1);
        CallGuard(Arc::clone(self))
    }

    /// Prevents new calls from starting.
    pub(crate) fn close(&self) {
        self.closing.store(true, Ordering::Release);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    pub(crate) fn has_calls(&self) -> bool {
        *self.calls.borrow() > 0
    }

    /// Waits until no call is running.
    pub(crate) async fn wait_for_calls(&self) {
        let mut calls = self.calls.subscribe();
        // This fails only if the sender is gone, and `self` owns the sender.
        let _idle = calls.wait_for(|n_calls| *n_calls == 0).await;
    }
}

/// Counts one running call.
pub(crate) struct CallGuard(Arc<NodeEnv>);

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.0.calls.send_modify(|n_calls| *n_calls -= 1);
    }
}

/// Why the journal could not be used.
#[derive(Debug)]
pub(crate) enum JournalAccessError {
    Journal(JournalError),
    Pool(BlockingError),
}

impl JournalAccessError {
    pub(crate) fn to_fault(&self, attempted: &str) -> Fault {
        match self {
            Self::Journal(error) => error.to_fault(attempted),
            Self::Pool(error) => pool_fault(error, attempted),
        }
    }
}

/// Converts an error of a blocking pool to a fault.
pub(crate) fn pool_fault(error: &BlockingError, attempted: &str) -> Fault {
    let code = match error {
        BlockingError::Busy { .. } => FaultCode::TempInsufficientResources,
        BlockingError::NotStarted { .. } => FaultCode::NotStarted,
        BlockingError::Panicked { .. } => FaultCode::InternalError,
        BlockingError::Ended { .. } => FaultCode::OutcomeUnknown,
    };
    Fault::from_error(code, attempted, error)
}
