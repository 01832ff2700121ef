//! Conformance tests for live migration.
//!
//! A backend implements [`MigrationFixture`] and calls
//! [`migration_conformance_tests!`](crate::migration_conformance_tests). The source node connects
//! to the endpoint directly here; the link between nodes has its own tests.

use std::sync::Arc;

use gantry_model::config::GuestSpec;
use gantry_model::config::running::Grants;
use gantry_model::errors::FaultCode;
use gantry_model::ids::{InstanceUuid, NodeUuid, RunEpoch};
use gantry_model::rpc::calls::{
    CallOutcome, InstanceAccept, InstanceMigrate, MigrationLimits, Recovery,
};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::Millis;
use tokio::sync::watch;
use uuid::Uuid;

use crate::contract::migration::{
    Endpoint, LiveMigration, MigrationIntent, OutgoingMigration, Progress,
};
use crate::contract::{Device, Hypervisor};
use crate::error::HvError;
use crate::shutdown_timeout::{DeadlineHandle, ShutdownDeadline};

/// Test fixture with two nodes that share their disks.
pub trait MigrationFixture: Send {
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
            a_guest_migrates_as_it_runs
            a_lost_migration_is_resolved
            a_guest_that_was_taken_over_is_never_discarded
            a_discarded_guest_is_never_taken_over
            a_guest_without_its_memory_is_never_taken_over
        }
    };
}

/// A guest that runs on the source node and has been accepted by the target node.
struct AcceptedGuest {
    source: Arc<dyn Hypervisor>,
    target: Arc<dyn Hypervisor>,
    /// The spec on the target node, with the new epoch.
    spec: GuestSpec,
    disks: Vec<Device>,
    endpoint: Endpoint,
}

fn live_migration(hypervisor: &Arc<dyn Hypervisor>) -> &dyn LiveMigration {
    hypervisor.capabilities().live_migration.expect("supports live migration")
}

async fn start_and_accept(pair: &mut dyn MigrationFixture) -> AcceptedGuest {
    let [source, target] = pair.hypervisors();
    let (spec, disks) = pair.guest();
    source.start(&spec, &disks).await.expect("starts");
    let movable = live_migration(&source)
        .check_movable(spec.instance)
        .await
        .expect("asks")
        .expect("it is there");
    assert_eq!(movable.report.state, GuestState::Running);
    let hvparams = match &movable.machine {
        Some(machine) => spec.hvparams.clone().with_machine(machine),
        None => spec.hvparams.clone(),
    };
    let spec = GuestSpec { epoch: spec.epoch.next(), hvparams, ..spec };
    let endpoint = live_migration(&target).accept(&spec, &disks).await.expect("accepted");
    let again = live_migration(&target).accept(&spec, &disks).await.expect("accepted");
    assert_eq!(again, endpoint);
    AcceptedGuest { source, target, spec, disks, endpoint }
}

impl AcceptedGuest {
    fn instance(&self) -> InstanceUuid {
        self.spec.instance
    }

    fn source_epoch(&self) -> RunEpoch {
        RunEpoch(self.spec.epoch.0 - 1)
    }

    fn outgoing_migration(&self, timeout: ShutdownDeadline) -> OutgoingMigration {
        OutgoingMigration {
            instance: self.instance(),
            epoch: self.spec.epoch,
            live: true,
            with_disks: false,
            limits: MigrationLimits::from_hvparams(&self.spec.hvparams),
            timeout,
            progress: watch::Sender::new(Progress::default()),
        }
    }

    async fn migrate(&self, timeout: ShutdownDeadline) -> Result<(), HvError> {
        live_migration(&self.source).migrate(self.outgoing_migration(timeout), &self.endpoint).await
    }

    async fn query_states(&self) -> [Option<GuestState>; 2] {
        let mut states = [None; 2];
        for (state, hypervisor) in states.iter_mut().zip([&self.source, &self.target]) {
            let report = hypervisor.query(self.instance()).await.expect("asks");
            *state = report.map(|report| report.state);
        }
        states
    }

    async fn clean_up(self) {
        for hypervisor in [&self.source, &self.target] {
            hypervisor.kill(self.instance()).await.expect("killed");
        }
        assert_eq!(self.query_states().await, [None, None]);
    }
}

const RUNNING: Option<GuestState> = Some(GuestState::Running);
const ARRIVING: Option<GuestState> = Some(GuestState::Arriving);
const MOVED: Option<GuestState> = Some(GuestState::Moved);

/// The guest executes on the source node, then briefly on neither, then on the target node.
pub async fn a_guest_never_executes_on_both_nodes(pair: &mut dyn MigrationFixture) {
    let guest = start_and_accept(pair).await;
    assert_eq!(guest.query_states().await, [RUNNING, ARRIVING]);
    for _ in 0..2 {
        guest.migrate(DeadlineHandle::default().deadline()).await.expect("sent");
        assert_eq!(guest.query_states().await, [MOVED, ARRIVING]);
    }
    for _ in 0..2 {
        live_migration(&guest.target)
            .resume(guest.instance(), guest.spec.epoch)
            .await
            .expect("arrived");
        assert_eq!(guest.query_states().await, [MOVED, RUNNING]);
    }
    guest.source.kill(guest.instance()).await.expect("the source is cleaned up");
    assert_eq!(guest.query_states().await, [None, RUNNING]);
    guest.clean_up().await;
}

/// The source can resume the guest if it has sent everything but the target cannot run it.
pub async fn the_source_resumes_the_guest_if_the_target_fails(pair: &mut dyn MigrationFixture) {
    let guest = start_and_accept(pair).await;
    guest.migrate(DeadlineHandle::default().deadline()).await.expect("sent");
    guest.target.kill(guest.instance()).await.expect("killed");
    let arrived = live_migration(&guest.target).resume(guest.instance(), guest.spec.epoch).await;
    arrived.expect_err("it is not there");
    for _ in 0..2 {
        live_migration(&guest.source)
            .resume(guest.instance(), guest.source_epoch())
            .await
            .expect("resumed");
        assert_eq!(guest.query_states().await, [RUNNING, None]);
    }
    guest.clean_up().await;
}

/// Canceling a migration does not affect the guest.
pub async fn a_canceled_migration_leaves_the_guest_where_it_is(pair: &mut dyn MigrationFixture) {
    let guest = start_and_accept(pair).await;
    let deadline = DeadlineHandle::default();
    deadline.cancel();
    let error = guest.migrate(deadline.deadline()).await.expect_err("canceled");
    assert_eq!(error.code(), FaultCode::Canceled);
    assert_eq!(guest.query_states().await, [RUNNING, ARRIVING]);
    guest.clean_up().await;
}

/// An incoming guest cannot be started, because it would boot while the source still runs it.
pub async fn an_incoming_guest_cannot_be_started(pair: &mut dyn MigrationFixture) {
    let guest = start_and_accept(pair).await;
    let error = guest.target.start(&guest.spec, &guest.disks).await.expect_err("refused");
    assert!(matches!(error, HvError::Incoming { .. }), "{error}");
    let error = live_migration(&guest.target).resume(guest.instance(), guest.spec.epoch).await;
    let error = error.expect_err("nothing was sent");
    assert!(matches!(error, HvError::NotArrived { .. }), "{error}");
    assert_eq!(guest.query_states().await, [RUNNING, None]);
    guest.clean_up().await;
}

/// The source tells how its guest runs, so a changed configuration does not reach the target.
pub async fn a_guest_migrates_as_it_runs(pair: &mut dyn MigrationFixture) {
    let guest = start_and_accept(pair).await;
    let configured = GuestSpec { vcpus: guest.spec.vcpus + 1, ..guest.spec.clone() };
    let movable = live_migration(&guest.source).check_movable(guest.instance()).await;
    let movable = movable.expect("asks").expect("it is there");
    let incoming =
        movable.spec.for_migration(&configured, &Grants::default()).expect("it has the same disks");
    assert_eq!((incoming.vcpus, incoming.epoch), (guest.spec.vcpus, guest.spec.epoch));
    guest.clean_up().await;
}

/// Recovery finds the outcome of a migration at each stage.
pub async fn a_lost_migration_is_resolved(pair: &mut dyn MigrationFixture) {
    let guest = start_and_accept(pair).await;
    let done = Recovery::Done(CallOutcome::default());
    let accept = InstanceAccept {
        spec: guest.spec.clone(),
        from: NodeUuid(Uuid::nil()),
        with_disks: false,
        direct_switchover: false,
        channels: 0,
    };
    assert_eq!(live_migration(&guest.target).recover(MigrationIntent::Accept(&accept)).await, done);
    let migrate = InstanceMigrate {
        instance: guest.instance(),
        hypervisor: guest.spec.hvparams.kind(),
        epoch: guest.spec.epoch,
        live: true,
        with_disks: false,
        target: NodeUuid(Uuid::nil()),
        target_address: Default::default(),
        limits: MigrationLimits::from_hvparams(&guest.spec.hvparams),
        report_after: Millis(0),
        stage: gantry_model::rpc::calls::MigrationStage::Send,
    };
    let intent = MigrationIntent::Migrate(&migrate);
    assert_eq!(live_migration(&guest.source).recover(intent).await, Recovery::NotStarted);
    guest.migrate(DeadlineHandle::default().deadline()).await.expect("sent");
    assert_eq!(live_migration(&guest.source).recover(intent).await, done);
    guest.source.kill(guest.instance()).await.expect("killed");
    let gone = live_migration(&guest.source).recover(intent).await;
    assert!(matches!(gone, Recovery::Unknown(_)), "it may run on the other node: {gone:?}");
    guest.target.kill(guest.instance()).await.expect("killed");
    let again = live_migration(&guest.target).recover(MigrationIntent::Accept(&accept)).await;
    assert_eq!(again, Recovery::NotStarted);
    guest.clean_up().await;
}

/// Sends a guest for a direct switchover. Returns `None` if the hypervisor has none.
async fn send_with_permit(pair: &mut dyn MigrationFixture) -> Option<AcceptedGuest> {
    let [_, target] = pair.hypervisors();
    let switchover = live_migration(&target).direct_switchover();
    assert_eq!(switchover.is_some(), target.kind().has_direct_switchover());
    let switchover = switchover?;
    let guest = start_and_accept(pair).await;
    switchover.permit(guest.instance(), guest.spec.epoch).await.expect("permitted");
    let mut outgoing = guest.outgoing_migration(DeadlineHandle::default().deadline());
    outgoing.limits.direct_switchover = true;
    live_migration(&guest.source).migrate(outgoing, &guest.endpoint).await.expect("sent");
    assert_eq!(guest.query_states().await, [MOVED, ARRIVING]);
    Some(guest)
}

/// The target gives no proof for a guest that has run, even after it has exited.
pub async fn a_guest_that_was_taken_over_is_never_discarded(pair: &mut dyn MigrationFixture) {
    let Some(guest) = send_with_permit(pair).await else { return };
    let switchover = live_migration(&guest.target).direct_switchover().expect("supported");
    let instance = guest.instance();
    let epoch = guest.spec.epoch;
    switchover.take_over(instance, epoch).await.expect("resumed");
    switchover.discard(instance, epoch).await.expect_err("it runs");
    assert_eq!(guest.query_states().await, [MOVED, RUNNING]);
    live_migration(&guest.target).resume(instance, epoch).await.expect("confirmed");
    guest.target.kill(instance).await.expect("killed");
    let error = switchover.discard(instance, epoch).await.expect_err("it has run");
    assert!(matches!(error, HvError::TakenOver { .. }), "{error}");
    guest.clean_up().await;
}

/// A late signal changes nothing, so the source can resume the guest.
pub async fn a_discarded_guest_is_never_taken_over(pair: &mut dyn MigrationFixture) {
    let Some(guest) = send_with_permit(pair).await else { return };
    let switchover = live_migration(&guest.target).direct_switchover().expect("supported");
    let instance = guest.instance();
    for _ in 0..2 {
        switchover.discard(instance, guest.spec.epoch).await.expect("it has never run");
        switchover.take_over(instance, guest.spec.epoch).await.expect("ignored");
    }
    live_migration(&guest.source).resume(instance, guest.source_epoch()).await.expect("resumed");
    assert_eq!(guest.query_states().await, [RUNNING, None]);
    guest.clean_up().await;
}

/// An early signal changes nothing, because the source may still execute.
pub async fn a_guest_without_its_memory_is_never_taken_over(pair: &mut dyn MigrationFixture) {
    let [_, target] = pair.hypervisors();
    let Some(switchover) = live_migration(&target).direct_switchover() else { return };
    let guest = start_and_accept(pair).await;
    let instance = guest.instance();
    let epoch = guest.spec.epoch;
    switchover.permit(instance, epoch).await.expect("permitted");
    switchover.take_over(instance, epoch).await.expect("ignored");
    assert_eq!(guest.query_states().await, [RUNNING, ARRIVING]);
    switchover.discard(instance, epoch).await.expect("it has never run");
    guest.clean_up().await;
}
