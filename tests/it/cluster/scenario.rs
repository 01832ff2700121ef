//! Scenarios for crash tests: the setup, the operation and its expected outcome.

use std::path::Path;
use std::sync::Arc;

use gantry_hv::fake::FakeEffect;
use gantry_model::config::AdminState;
use gantry_model::opcodes::{JobStatus, OpRequest, RebootType};
use gantry_storage::fake::FakeStoreEffect;
use gantry_tests::{JobEnd, MachineNumber, SimCluster, ops};
use tempfile::NamedTempFile;
use tokio::task::JoinHandle;

/// The seed of all scenarios. It determines the order of the crash points; the tests must pass with
/// any seed.
const SEED: u64 = 11;

/// The operation under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Create,
    /// Creates an instance whose disk has a replica on each machine.
    CreateMirrored,
    /// A creation that is rolled back because the image cannot be copied.
    CreateFailing,
    /// A creation whose guest fails to start. The instance still exists afterwards.
    CreateUnstarted,
    Startup,
    Shutdown,
    Suspend,
    /// The start of a suspended instance.
    Resume,
    /// The guest is reset in place.
    Reboot,
    /// The guest is stopped and started.
    RebootFull,
    Remove,
    /// Removes an instance whose disk has a replica on each machine.
    RemoveMirrored,
    /// The guest is stopped, and then started on the other machine.
    Failover,
    /// A live migration to the other machine.
    Migrate,
    /// A migration whose transfer fails. The guest keeps running on the source.
    MigrateFailing,
}

impl Operation {
    /// Whether the disk of the instance has replicas on both machines.
    fn is_mirrored(self) -> bool {
        matches!(
            self,
            Self::CreateMirrored
                | Self::RemoveMirrored
                | Self::Failover
                | Self::Migrate
                | Self::MigrateFailing
        )
    }
}

/// An operation on an instance of one machine.
pub(crate) struct Scenario {
    pub(crate) operation: Operation,
    /// The instance's primary node. The first machine is also the leader.
    pub(crate) primary: MachineNumber,
    image: Arc<NamedTempFile>,
}

impl Scenario {
    pub(crate) fn new(operation: Operation, primary: MachineNumber) -> Self {
        let image = NamedTempFile::new().expect("a temporary file");
        std::fs::write(image.path(), gantry_storage::conformance::bootable_image(1, 512))
            .expect("written");
        Self { operation, primary, image: Arc::new(image) }
    }

    fn create(&self) -> OpRequest {
        let image: &Path = self.image.path();
        let op = ops::create_from_image("web1", self.primary, image);
        if self.operation.is_mirrored() {
            ops::mirrored(op, self.other()).into()
        } else {
            op.into()
        }
    }

    /// The machine that is not the instance's primary node.
    pub(crate) fn other(&self) -> MachineNumber {
        MachineNumber(3 - self.primary.0)
    }

    /// Whether all effects of the operation happen on `machine`.
    pub(crate) fn is_only_on(&self, machine: MachineNumber) -> bool {
        self.primary == machine && !self.operation.is_mirrored()
    }

    /// Builds a two-node cluster that is ready for the operation.
    pub(crate) async fn set_up(&self) -> SimCluster {
        let cluster = SimCluster::new(SEED, 2).await;
        let setup_ops: Vec<OpRequest> = match self.operation {
            Operation::Create | Operation::CreateMirrored => vec![],
            Operation::CreateFailing => {
                cluster.disks().injector().fail_next(FakeStoreEffect::WriteImage, u32::MAX);
                vec![]
            }
            Operation::CreateUnstarted => {
                cluster.guests().injector().fail_next(FakeEffect::Begin, u32::MAX);
                vec![]
            }
            Operation::Startup => vec![self.create(), ops::shutdown("web1").into()],
            Operation::Resume => vec![self.create(), ops::suspend("web1").into()],
            Operation::Shutdown
            | Operation::Suspend
            | Operation::Reboot
            | Operation::RebootFull
            | Operation::Remove
            | Operation::RemoveMirrored
            | Operation::Failover
            | Operation::Migrate => vec![self.create()],
            Operation::MigrateFailing => {
                cluster.guests().injector().fail_next(FakeEffect::Transfer, u32::MAX);
                vec![self.create()]
            }
        };
        for op in setup_ops {
            cluster.client().run_ok(op).await;
        }
        cluster
    }

    fn op(&self) -> OpRequest {
        match self.operation {
            Operation::Create
            | Operation::CreateMirrored
            | Operation::CreateFailing
            | Operation::CreateUnstarted => self.create(),
            Operation::Startup | Operation::Resume => ops::startup("web1").into(),
            Operation::Suspend => ops::suspend("web1").into(),
            Operation::Shutdown => ops::shutdown("web1").into(),
            Operation::Reboot => ops::reboot("web1", RebootType::Soft).into(),
            Operation::RebootFull => ops::reboot("web1", RebootType::Full).into(),
            Operation::Remove | Operation::RemoveMirrored => ops::remove("web1").into(),
            Operation::Failover => ops::failover("web1").into(),
            Operation::Migrate | Operation::MigrateFailing => ops::migrate("web1").into(),
        }
    }

    /// Submits the operation. The returned task waits for the job to end, even across crashes.
    pub(crate) fn begin(&self, cluster: &SimCluster) -> JoinHandle<JobEnd> {
        let client = cluster.client();
        let op = self.op();
        tokio::task::spawn_local(async move { client.submit_and_wait(op).await })
    }

    /// Asserts that the job, the instance, its guest and its disks are in the expected final state.
    pub(crate) async fn assert_outcome(&self, cluster: &SimCluster, end: &JobEnd, context: &str) {
        let (expected, n_instances, n_running) = match self.operation {
            Operation::Create
            | Operation::CreateMirrored
            | Operation::Startup
            | Operation::Resume
            | Operation::Reboot
            | Operation::RebootFull
            | Operation::Failover
            | Operation::Migrate => (JobStatus::Success, 1, 1),
            Operation::MigrateFailing => (JobStatus::Error, 1, 1),
            Operation::Shutdown | Operation::Suspend => (JobStatus::Success, 1, 0),
            Operation::CreateFailing => (JobStatus::Error, 0, 0),
            Operation::CreateUnstarted => (JobStatus::Error, 1, 0),
            Operation::Remove | Operation::RemoveMirrored => (JobStatus::Success, 0, 0),
        };
        assert_eq!(end.status, expected, "{context}: {:?}", end.fault);
        if self.operation == Operation::CreateUnstarted {
            // It stays marked as up, as in Ganeti, so that a watcher would try again.
            let state = cluster.state();
            let admin_states = state.instances.values().map(|instance| instance.admin_state);
            assert_eq!(admin_states.collect::<Vec<_>>(), [AdminState::Up], "{context}");
            cluster.client().run_ok(ops::shutdown("web1")).await;
        }
        cluster.assert_invariants().await;
        let moves = matches!(self.operation, Operation::Failover | Operation::Migrate);
        let primary = cluster.node(if moves { self.other() } else { self.primary });
        let state = cluster.state();
        assert!(state.instances.values().all(|instance| instance.primary == primary), "{context}");
        assert_eq!(state.instances.len(), n_instances, "{context}");
        let running = cluster.guests().list_guests().await.expect("a store in memory");
        assert_eq!(running.len(), n_running, "{context}");
        let images = cluster.disks().disks().await.expect("a store in memory");
        let n_replicas = if self.operation.is_mirrored() { 2 } else { 1 };
        assert_eq!(images.len(), n_instances * n_replicas, "{context}");
        assert!(images.iter().all(|disk| disk.image.is_some()), "{context}: {images:?}");
        // A stopped guest has its disks detached.
        let n_attached = images.iter().filter(|disk| disk.attached).count();
        assert_eq!(n_attached, n_running, "{context}: {images:?}");
        if matches!(self.operation, Operation::Suspend | Operation::Resume) {
            let instance = state.instances.values().next().expect("it exists");
            assert_eq!(instance.suspension.is_some(), n_running == 0, "{context}");
            let needed: Vec<_> =
                instance.saved_memory().map(|(_, id)| (instance.uuid, id)).collect();
            let saved = cluster.guests().saved_memory(cluster.name(self.primary).as_str()).await;
            assert_eq!(saved.expect("readable"), needed, "{context}");
            let n_boots = cluster.guests().n_boots(instance.uuid).await.expect("readable");
            assert_eq!(n_boots, 1, "{context}");
        }
    }
}
