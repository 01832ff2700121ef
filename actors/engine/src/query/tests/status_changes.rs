//! Tests of turning node reports into status changes for the log.

use gantry_model::ids::RunEpoch;
use gantry_model::messages::Report;
use gantry_model::rpc::report::{GuestReport, GuestState, ReportEvent, UnreadableGuest};
use gantry_model::units::Timestamp;

use super::fixture::{boot, guest, info, unreadable};
use crate::observed::ObservedState;
use crate::query::StatusChanges;
use crate::state::tests::sample::{Log, instance, instance_id, node_id};
use crate::state::{Applied, Command};

struct Fixture {
    log: Log,
    observed: ObservedState,
    changes: StatusChanges,
    next: u64,
}

impl Fixture {
    fn new() -> Self {
        let mut log = Log::new();
        log.apply_config(vec![gantry_model::deltas::ConfigDelta::InstanceAdd(Box::new(instance(
            1,
        )))]);
        let mut fixture = Self {
            log,
            observed: ObservedState::default(),
            changes: StatusChanges::default(),
            next: 0,
        };
        fixture.report(full(Vec::new(), Vec::new()));
        assert_eq!(fixture.take(), []);
        fixture
    }

    fn report(&mut self, event: ReportEvent) {
        let report =
            Report { node: node_id(1), boot: boot(1), first: self.next, events: vec![event] };
        self.next += 1;
        self.changes.record(&self.log.state, &report);
        self.observed.apply_report(report);
    }

    /// Commits the pending status changes.
    fn commit(&mut self) {
        let seen = self.changes.take(&self.log.state, &self.observed, Timestamp(5));
        let command = Command::Transitions { term: self.log.term(), seen };
        assert_eq!(self.log.apply(command), Applied::Done);
    }

    fn take(&mut self) -> Vec<Option<(GuestState, RunEpoch)>> {
        let seen = self.changes.take(&self.log.state, &self.observed, Timestamp(5));
        assert!(self.changes.is_empty());
        seen.into_iter().map(|seen| seen.guest).collect()
    }
}

fn full(guests: Vec<GuestReport>, unreadable: Vec<UnreadableGuest>) -> ReportEvent {
    ReportEvent::Full { info: info(64), guests, unreadable }
}

#[test]
fn an_unreadable_guest_does_not_count_as_ended() {
    let mut fixture = Fixture::new();
    fixture.report(ReportEvent::Guest(running()));
    fixture.commit();
    fixture.report(full(Vec::new(), vec![unreadable(1)]));
    assert_eq!(fixture.take(), [], "its state is unknown");
    fixture.report(full(Vec::new(), Vec::new()));
    assert_eq!(fixture.take(), [None], "now it is known that it is gone");
}

fn running() -> GuestReport {
    guest(1, GuestState::Running)
}

#[test]
fn only_the_last_state_of_a_flapping_guest_is_recorded() {
    let mut fixture = Fixture::new();
    for _ in 0..50 {
        fixture.report(ReportEvent::Guest(running()));
        fixture.report(ReportEvent::Gone { instance: instance_id(1), signal: None });
    }
    fixture.report(ReportEvent::Guest(running()));
    assert_eq!(fixture.take(), [Some((GuestState::Running, running().epoch))]);
}

#[test]
fn node_info_and_unchanged_guests_are_not_recorded() {
    let mut fixture = Fixture::new();
    fixture.report(ReportEvent::Info(info(7)));
    assert!(fixture.changes.is_empty());
    fixture.report(full(Vec::new(), Vec::new()));
    assert_eq!(fixture.take(), [], "it never ran");
}

#[test]
fn a_full_report_covers_all_primary_instances() {
    let mut fixture = Fixture::new();
    fixture.report(full(vec![running()], Vec::new()));
    assert_eq!(fixture.take().len(), 1);
    fixture.report(ReportEvent::Guest(running()));
    fixture.observed.mark_disconnected(node_id(1));
    assert_eq!(fixture.take(), [], "reports of a disconnected node are stale");
}

#[test]
fn a_stop_by_local_override_counts_as_ordered() {
    use gantry_model::messages::{LocalAction, LocalActionKind, LocalActionOutcome};
    let mut fixture = Fixture::new();
    fixture.report(ReportEvent::Guest(running()));
    let GuestReport { instance, name, epoch, .. } = running();
    let kind = LocalActionKind::Stop;
    let end = LocalActionOutcome::Done;
    let at = Timestamp(1);
    fixture.commit();
    let action = LocalAction { number: 1, at, kind, instance, name, epoch, forced: false, end };
    fixture.observed.set_local_overrides(node_id(1), vec![action]);
    fixture.report(full(Vec::new(), Vec::new()));
    let seen = fixture.changes.take(&fixture.log.state, &fixture.observed, Timestamp(5));
    assert_eq!(seen[0].end.map(|end| end.is_ordered), Some(true));
}
