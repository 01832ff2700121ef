//! Model check of [`ReplicaSet`].
//!
//! The model has two replicas, a link whose failure each end detects independently, power cuts,
//! failovers, and reports and replies that are delayed or lost.
//!
//! With fencing, no guest ever runs on a replica that lacks an acknowledged write. Without fencing
//! that can happen, but the log then protects the other copy from deletion. Storage failures are
//! covered by the tests of the logical units and by the lab tests.

use gantry_model::config::replicas::{DataState, Handover, ReplicaSet, ReplicaStatus};
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid, Revision};
use gantry_model::units::Timestamp;
use stateright::{Checker, Model, Property};
use uuid::Uuid;

const NOW: Timestamp = Timestamp(0);
const FAULTS_MAX: u8 = 3;
const NO_LOSS: &str = "a guest sees all acknowledged writes";
const COPY_KEPT: &str = "writes that a guest lacks are in a copy that the log protects";

fn node_id(side: usize) -> NodeUuid {
    NodeUuid(Uuid::from_u128(side as u128))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Role {
    Off,
    #[default]
    Secondary,
    Primary,
    Suspended,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    role: Role,
    believes_connected: bool,
    /// This replica has acknowledged writes that its peer lacks.
    is_ahead: bool,
    /// The master has granted its last request, and the reply is in flight.
    is_permitted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Report {
    side: usize,
    status: ReplicaStatus,
    /// The log has changed since the report was sent. This replaces the revision, which would make
    /// the state space infinite.
    is_obsolete: bool,
    /// The replica still waits for the reply. The kernel ignores a reply after a reconnect.
    is_awaited: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ModelState {
    log: ReplicaSet,
    replicas: [Replica; 2],
    is_link_up: bool,
    in_flight: [Option<Report>; 2],
    n_faults: u8,
    has_failed_over: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    CutLink,
    Resync,
    Notice(usize),
    PowerOff(usize),
    Boot(usize),
    Write(usize),
    Send { side: usize, slot: usize, starts: bool },
    Deliver(usize),
    Proceed(usize),
    FailOver(usize),
}

#[derive(Clone, Copy)]
struct Replication {
    is_fenced: bool,
    checks_revisions: bool,
}

impl ModelState {
    fn invalidate_reports(&mut self) {
        for report in self.in_flight.iter_mut().flatten() {
            report.is_obsolete = true;
        }
    }

    fn forget_requests(&mut self, side: usize) {
        self.replicas[side].is_permitted = false;
        for report in self.in_flight.iter_mut().flatten() {
            report.is_awaited &= report.side != side;
        }
    }

    fn lacks_writes(&self, side: usize) -> bool {
        self.replicas[side].role == Role::Primary && self.replicas[1 - side].is_ahead
    }

    fn status(&self, side: usize, starts: bool) -> ReplicaStatus {
        let replica = self.replicas[side];
        ReplicaStatus {
            disk: DiskUuid(Uuid::nil()),
            data: DataState::UpToDate,
            peer_data: replica.believes_connected.then_some(DataState::UpToDate),
            is_primary: replica.role != Role::Secondary,
            is_fenced: self.log.is_fenced,
            is_request: starts || replica.role == Role::Suspended,
        }
    }

    fn deliver(&mut self, report: Report, checks_revisions: bool) {
        let Report { side, status, .. } = report;
        let seen_after = Revision(u64::from(!report.is_obsolete || !checks_revisions));
        let before = self.log.clone();
        if self.log.observe(node_id(side), &status, seen_after, NOW).is_err() {
            return;
        }
        if self.log != before || (status.is_request && !status.is_in_sync()) {
            self.invalidate_reports();
        }
        self.replicas[side].is_permitted |= report.is_awaited;
    }
}

impl Model for Replication {
    type State = ModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState> {
        let log = ReplicaSet {
            instance: InstanceUuid(Uuid::nil()),
            writer: node_id(0),
            follower: node_id(1),
            stale: None,
            old_copies: Vec::new(),
            is_fenced: self.is_fenced,
            revision: Revision(1),
        };
        let secondary = Replica { believes_connected: true, ..Replica::default() };
        let replicas = [Replica { role: Role::Primary, ..secondary }, secondary];
        vec![ModelState {
            log,
            replicas,
            is_link_up: true,
            in_flight: [None; 2],
            n_faults: 0,
            has_failed_over: false,
        }]
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        let mut allow = |is_possible: bool, action| actions.extend(is_possible.then_some(action));
        let may_fail = state.n_faults < FAULTS_MAX;
        let are_waiting = state
            .replicas
            .iter()
            .all(|replica| replica.role != Role::Off && !replica.believes_connected);
        let is_split =
            state.replicas.iter().all(|replica| replica.is_ahead || replica.role == Role::Primary);
        allow(may_fail && state.is_link_up, Action::CutLink);
        allow(are_waiting && !is_split, Action::Resync);
        for (side, replica) in state.replicas.iter().enumerate() {
            let is_on = replica.role != Role::Off;
            let is_writer = state.log.writer == node_id(side);
            allow(is_on && may_fail, Action::PowerOff(side));
            allow(!is_on, Action::Boot(side));
            allow(replica.believes_connected && !state.is_link_up, Action::Notice(side));
            // While a replica believes it is connected, its writes wait for the peer.
            allow(
                replica.role == Role::Primary && !replica.believes_connected,
                Action::Write(side),
            );
            allow(replica.is_permitted, Action::Proceed(side));
            // DRBD drops a dead peer before the node can be marked offline.
            let is_peer_dead =
                state.replicas[1 - side].role == Role::Off && !replica.believes_connected;
            allow(is_on && !is_writer && is_peer_dead, Action::FailOver(side));
            // A new report overwrites its slot, which models a lost report.
            for slot in 0..state.in_flight.len() {
                allow(is_on, Action::Send { side, slot, starts: false });
                allow(
                    is_writer && replica.role == Role::Secondary,
                    Action::Send { side, slot, starts: true },
                );
            }
        }
        actions.extend((0..state.in_flight.len()).map(Action::Deliver));
    }

    fn next_state(&self, state: &ModelState, action: Action) -> Option<ModelState> {
        let mut state = state.clone();
        match action {
            Action::CutLink => {
                state.is_link_up = false;
                state.n_faults += 1;
            }
            Action::Resync => {
                state.is_link_up = true;
                for side in 0..2 {
                    let role = if state.replicas[side].role == Role::Secondary {
                        Role::Secondary
                    } else {
                        Role::Primary
                    };
                    state.replicas[side] =
                        Replica { role, believes_connected: true, ..Replica::default() };
                    state.forget_requests(side);
                }
            }
            Action::Notice(side) => {
                let replica = &mut state.replicas[side];
                replica.believes_connected = false;
                if self.is_fenced && replica.role == Role::Primary {
                    replica.role = Role::Suspended;
                }
                // A promotion in progress sends a new request when it completes.
                state.forget_requests(side);
            }
            Action::PowerOff(side) => {
                state.replicas[side].role = Role::Off;
                state.replicas[side].believes_connected = false;
                state.forget_requests(side);
                state.is_link_up = false;
                state.n_faults += 1;
            }
            Action::Boot(side) => state.replicas[side].role = Role::Secondary,
            Action::Write(side) => state.replicas[side].is_ahead = true,
            Action::Send { side, slot, starts } => {
                let status = state.status(side, starts);
                state.in_flight[slot] = Some(Report {
                    side,
                    status,
                    is_obsolete: false,
                    is_awaited: status.is_request,
                });
            }
            Action::Deliver(slot) => {
                let report = state.in_flight[slot].take()?;
                state.deliver(report, self.checks_revisions);
            }
            Action::Proceed(side) => {
                state.replicas[side].role = Role::Primary;
                state.forget_requests(side);
            }
            Action::FailOver(side) => {
                state.log.hand_over(node_id(side), Handover::WithoutPeer, NOW).ok()?;
                state.invalidate_reports();
                state.has_failed_over = true;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_LOSS, |_, state: &ModelState| {
                !(0..2).any(|side| state.lacks_writes(side))
            }),
            Property::always(COPY_KEPT, |_, state: &ModelState| {
                (0..2)
                    .filter(|side| state.lacks_writes(*side))
                    .all(|side| state.log.own_writes_on(node_id(1 - side)).is_some())
            }),
            Property::sometimes("a guest writes after a failover", |_, state: &ModelState| {
                state.has_failed_over && state.replicas[1].is_ahead
            }),
        ]
    }
}

#[test]
fn with_fencing_no_acknowledged_write_is_lost() {
    Replication { is_fenced: true, checks_revisions: true }
        .checker()
        .spawn_bfs()
        .join()
        .assert_properties();
}

#[test]
fn without_fencing_a_failover_can_miss_writes_but_their_copy_is_protected() {
    let checker =
        Replication { is_fenced: false, checks_revisions: true }.checker().spawn_bfs().join();
    checker.assert_any_discovery(NO_LOSS);
    checker.assert_no_discovery(COPY_KEPT);
}

#[test]
fn a_late_report_would_lose_writes_without_the_revision() {
    Replication { is_fenced: true, checks_revisions: false }
        .checker()
        .spawn_bfs()
        .join()
        .assert_any_discovery(NO_LOSS);
}
