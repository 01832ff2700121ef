//! Conformance tests for live migration.
//!
//! A backend implements [`Pair`] and calls
//! [`migration_conformance_tests!`](crate::migration_conformance_tests). The source node connects
//! to the endpoint directly here; the link between nodes has its own tests.

use std::sync::Arc;

use gantry_model::config::GuestSpec;
use gantry_model::errors::FaultCode;
use gantry_model::ids::{InstanceUuid, NodeUuid, RunEpoch};
use gantry_model::rpc::calls::{
    CallOutcome, InstanceAccept, InstanceMigrate, MigrationLimits, Recovery,
};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::Millis;
use tokio::sync::watch;
use uuid::Uuid;

use crate::contract::migration::{Departure, Endpoint, LiveMigration, MigrationIntent, Progress};
use crate::contract::{Device, Hypervisor};
use crate::error::HvError;
use crate::shutdown_timeout::{Patience, Urge};

/// Test fixture with two nodes that share their disks.
pub trait Pair: Send {
    /// The hypervisors of the source node and the target node.
    fn hypervisors(&self) -> [Arc<dyn Hypervisor>; 2];

    /// Returns a new guest and its disks, ready to boot.
    fn guest(&mut self) -> (GuestSpec, Vec<Device>);
}

/// Generates one test per case, like [`conformance_tests!`](crate::conformance_tests).
#[macro_export]
macro_rules! migration_conformance_tests {
    ($pair:expr $(, ignore = $reason:literal)?) => {
        $crate::conformance_cases! { [$pair $(, ignore = $reason)?]; conformance::migration:
            a_guest_never_executes_on_both_nodes
            the_source_resumes_the_guest_if_the_target_fails
            a_canceled_migration_leaves_the_guest_where_it_is
            an_incoming_guest_cannot_be_started
            a_reconfigured_guest_cannot_migrate
            a_lost_migration_is_resolved
        }
    };
}

/// A guest that runs on the source node and has been accepted by the target node.
struct Accepted {
    old: Arc<dyn Hypervisor>,
    new: Arc<dyn Hypervisor>,
    /// The spec on the target node, with the new epoch.
    spec: GuestSpec,
    disks: Vec<Device>,
    endpoint: Endpoint,
}

fn moves(hypervisor: &Arc<dyn Hypervisor>) -> &dyn LiveMigration {
    hypervisor.capabilities().live_migration.expect("supports live migration")
}

async fn accepted(pair: &mut dyn Pair) -> Accepted {
    let [old, new] = pair.hypervisors();
    let (spec, disks) = pair.guest();
    old.start(&spec, &disks).await.expect("starts");
    let movable = moves(&old).movable(&spec).await.expect("asks").expect("it is there");
    assert_eq!(movable.report.state, GuestState::Running);
    let hvparams = match &movable.machine {
        Some(machine) => spec.hvparams.clone().on_machine(machine),
        None => spec.hvparams.clone(),
    };
    let spec = GuestSpec { epoch: spec.epoch.next(), hvparams, ..spec };
    let endpoint = moves(&new).accept(&spec, &disks).await.expect("accepted");
    let again = moves(&new).accept(&spec, &disks).await.expect("accepted");
    assert_eq!(again, endpoint);
    Accepted { old, new, spec, disks, endpoint }
}

impl Accepted {
    fn instance(&self) -> InstanceUuid {
        self.spec.instance
    }

    fn epoch_before(&self) -> RunEpoch {
        RunEpoch(self.spec.epoch.0 - 1)
    }

    fn departure(&self, timeout: Patience) -> Departure {
        Departure {
            instance: self.instance(),
            epoch: self.spec.epoch,
            live: true,
            with_disks: false,
            limits: MigrationLimits::of(&self.spec.hvparams),
            patience: timeout,
            progress: watch::Sender::new(Progress::default()),
        }
    }

    async fn migrate(&self, timeout: Patience) -> Result<(), HvError> {
        moves(&self.old).migrate(self.departure(timeout), &self.endpoint).await
    }

    async fn states(&self) -> [Option<GuestState>; 2] {
        let mut states = [None; 2];
        for (state, hypervisor) in states.iter_mut().zip([&self.old, &self.new]) {
            let report = hypervisor.query(self.instance()).await.expect("asks");
            *state = report.map(|report| report.state);
        }
        states
    }

    async fn end(self) {
        for hypervisor in [&self.old, &self.new] {
            hypervisor.kill(self.instance()).await.expect("killed");
        }
        assert_eq!(self.states().await, [None, None]);
    }
}

const RUNNING: Option<GuestState> = Some(GuestState::Running);
const ARRIVING: Option<GuestState> = Some(GuestState::Arriving);
const MOVED: Option<GuestState> = Some(GuestState::Moved);

/// The guest executes on the source node, then briefly on neither, then on the target node.
pub async fn a_guest_never_executes_on_both_nodes(pair: &mut dyn Pair) {
    let guest = accepted(pair).await;
    assert_eq!(guest.states().await, [RUNNING, ARRIVING]);
    for _ in 0..2 {
        guest.migrate(Urge::default().patience()).await.expect("sent");
        assert_eq!(guest.states().await, [MOVED, ARRIVING]);
    }
    for _ in 0..2 {
        moves(&guest.new).resume(guest.instance(), guest.spec.epoch).await.expect("arrived");
        assert_eq!(guest.states().await, [MOVED, RUNNING]);
    }
    guest.old.kill(guest.instance()).await.expect("the source is cleaned up");
    assert_eq!(guest.states().await, [None, RUNNING]);
    guest.end().await;
}

/// The source can resume the guest if it has sent everything but the target cannot run it.
pub async fn the_source_resumes_the_guest_if_the_target_fails(pair: &mut dyn Pair) {
    let guest = accepted(pair).await;
    guest.migrate(Urge::default().patience()).await.expect("sent");
    guest.new.kill(guest.instance()).await.expect("killed");
    let arrived = moves(&guest.new).resume(guest.instance(), guest.spec.epoch).await;
    arrived.expect_err("it is not there");
    for _ in 0..2 {
        moves(&guest.old).resume(guest.instance(), guest.epoch_before()).await.expect("resumed");
        assert_eq!(guest.states().await, [RUNNING, None]);
    }
    guest.end().await;
}

/// Canceling a migration does not affect the guest.
pub async fn a_canceled_migration_leaves_the_guest_where_it_is(pair: &mut dyn Pair) {
    let guest = accepted(pair).await;
    let deadline = Urge::default();
    deadline.give_up();
    let error = guest.migrate(deadline.patience()).await.expect_err("canceled");
    assert_eq!(error.code(), FaultCode::Canceled);
    assert_eq!(guest.states().await, [RUNNING, ARRIVING]);
    guest.end().await;
}

/// An incoming guest cannot be started, because it would boot while the source still runs it.
pub async fn an_incoming_guest_cannot_be_started(pair: &mut dyn Pair) {
    let guest = accepted(pair).await;
    let error = guest.new.start(&guest.spec, &guest.disks).await.expect_err("refused");
    assert!(matches!(error, HvError::Incoming { .. }), "{error}");
    let error = moves(&guest.new).resume(guest.instance(), guest.spec.epoch).await;
    let error = error.expect_err("nothing was sent");
    assert!(matches!(error, HvError::NotArrived { .. }), "{error}");
    assert_eq!(guest.states().await, [RUNNING, None]);
    guest.end().await;
}

/// Migration is refused if the target would create a different machine, here with two vCPUs.
pub async fn a_reconfigured_guest_cannot_migrate(pair: &mut dyn Pair) {
    let guest = accepted(pair).await;
    let changed = GuestSpec { vcpus: 2, ..guest.spec.clone() };
    let error = moves(&guest.old).movable(&changed).await.expect_err("the guest has one vCPU");
    assert!(matches!(error, HvError::Changed { .. }), "{error}");
    guest.end().await;
}

/// Recovery finds the outcome of a migration at each stage.
pub async fn a_lost_migration_is_resolved(pair: &mut dyn Pair) {
    let guest = accepted(pair).await;
    let done = Recovery::Done(CallOutcome::default());
    let accept =
        InstanceAccept { spec: guest.spec.clone(), from: NodeUuid(Uuid::nil()), with_disks: false };
    assert_eq!(moves(&guest.new).recover(MigrationIntent::Accept(&accept)).await, done);
    let migrate = InstanceMigrate {
        instance: guest.instance(),
        hypervisor: guest.spec.hvparams.kind(),
        epoch: guest.spec.epoch,
        live: true,
        with_disks: false,
        target: NodeUuid(Uuid::nil()),
        target_address: String::new(),
        limits: MigrationLimits::of(&guest.spec.hvparams),
        report_after: Millis(0),
        stage: gantry_model::rpc::calls::MigrationStage::Send,
    };
    let intent = MigrationIntent::Migrate(&migrate);
    assert_eq!(moves(&guest.old).recover(intent).await, Recovery::NotStarted);
    guest.migrate(Urge::default().patience()).await.expect("sent");
    assert_eq!(moves(&guest.old).recover(intent).await, done);
    guest.old.kill(guest.instance()).await.expect("killed");
    let gone = moves(&guest.old).recover(intent).await;
    assert!(matches!(gone, Recovery::Unknown(_)), "it may run on the other node: {gone:?}");
    guest.new.kill(guest.instance()).await.expect("killed");
    let again = moves(&guest.new).recover(MigrationIntent::Accept(&accept)).await;
    assert_eq!(again, Recovery::NotStarted);
    guest.end().await;
}
