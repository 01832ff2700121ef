//! Tests that feed surveys to the tracker, apply its changes, and read the outboxes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use gantry_model::config::disks::DiskProblem;
use gantry_model::deltas::ConfigDelta;
use gantry_model::fencing::{Fenced, Proof};
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::notifications::{Notice, NotificationChange, Subject};
use gantry_model::units::{MiB, Timestamp};
use gantry_model::verify::{Code, Problem};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{IncidentTracker, Round, Survey, due_notices};
use crate::fixture::{Fixture, NOW, node_id, web1};
use crate::samples::model::op;
use crate::samples::notifications::{mail_fields, with_receiver};
use crate::verify::{CheckDepth, Evidence, check_groups};

const NOTHING: [&str; 0] = [];
const ROUND_S: u64 = 5;

/// A master whose health checks all give `survey`.
struct Master {
    fixture: Fixture,
    tracker: IncidentTracker,
    survey: Survey,
    connected: BTreeSet<NodeUuid>,
    uptime_s: u64,
    n_ids: Cell<u128>,
}

impl Master {
    fn new() -> Self {
        let fixture = with_receiver();
        let connected: BTreeSet<_> = fixture.state.nodes.keys().copied().collect();
        let survey = Survey { examined: connected.clone(), ..Survey::default() };
        let tracker = IncidentTracker::default();
        Self { fixture, tracker, survey, connected, uptime_s: 0, n_ids: Cell::new(0) }
    }

    fn find(&mut self, code: Code, object: &str, is_error: bool) {
        let text = format!("broken at {}", self.uptime_s);
        let problem = Problem::new(code, text, "repair it".to_owned()).error_if(is_error);
        self.survey.problems.insert(Subject { code, object: object.to_owned() }, vec![problem]);
    }

    fn set_up(&mut self, node: u8, is_up: bool) {
        if is_up {
            self.connected.insert(node_id(node));
        } else {
            self.connected.remove(&node_id(node));
        }
        self.survey.examined.clone_from(&self.connected);
    }

    fn run_op(&mut self, name: &str, fields: Value) {
        self.fixture.run(op(name, fields));
    }

    /// Applies everything twice, as after a commit whose outcome was unknown.
    fn commit(&mut self, changes: Vec<NotificationChange>) {
        let deltas: Vec<_> = changes.into_iter().map(ConfigDelta::Notification).collect();
        for _ in 0..2 {
            self.fixture.apply_config(&deltas).expect("accepted");
        }
    }

    /// Lets time pass, and returns what the receiver `ops` gets meanwhile.
    fn run_for(&mut self, seconds: u64) -> Vec<String> {
        for _ in 0..seconds / ROUND_S {
            self.uptime_s += ROUND_S;
            let now = Timestamp(NOW.0 + self.uptime_s * 1_000_000);
            self.survey.state = self.fixture.state.clone();
            let changes = self.tracker.step(&Round {
                state: &self.fixture.state,
                connected: &self.connected,
                survey: Some(&self.survey),
                uptime: Duration::from_secs(self.uptime_s),
                now,
                new_id: &|| Uuid::from_u128(self.n_ids.replace(self.n_ids.get() + 1)),
            });
            self.commit(changes);
            self.commit(due_notices(&self.fixture.state, now));
        }
        self.deliver("ops")
    }

    fn deliver(&mut self, name: &str) -> Vec<String> {
        let receiver = || name.parse().expect("a name");
        let mut lines = Vec::new();
        for notice in self.fixture.state.notifications.outboxes[&receiver()].queue.clone() {
            let Notice { kind, incident, .. } = notice.as_ref();
            let Subject { code, object } = &incident.subject;
            lines.push(format!("{kind} {} {object}", code.as_str()));
            let notice = Some(notice.id());
            self.commit(vec![NotificationChange::Delivered { receiver: receiver(), notice }]);
        }
        lines
    }
}

fn with_web1_down() -> Master {
    let mut master = Master::new();
    master.find(Code::InstanceDown, "web1", true);
    assert_eq!(master.run_for(90), ["error EINSTANCEDOWN web1"]);
    master
}

#[test]
fn short_problems_are_not_reported() {
    let mut master = Master::new();
    for _ in 0..3 {
        master.find(Code::InstanceDown, "web1", true);
        assert_eq!(master.run_for(50), NOTHING);
        master.set_up(3, false);
        assert_eq!(master.run_for(10), NOTHING);
        master.set_up(3, true);
        master.survey.problems.clear();
        assert_eq!(master.run_for(5), NOTHING);
    }
}

#[test]
fn a_problem_that_flaps_or_changes_its_text_is_one_incident() {
    let mut master = with_web1_down();
    for _ in 0..3 {
        master.survey.problems.clear();
        assert_eq!(master.run_for(30), NOTHING);
        master.find(Code::InstanceDown, "web1", true);
        assert_eq!(master.run_for(90), NOTHING);
    }
    master.survey.problems.clear();
    assert_eq!(master.run_for(300), ["resolved EINSTANCEDOWN web1"]);
}

#[test]
fn there_is_no_all_clear_for_what_was_not_checked() {
    let mut master = with_web1_down();
    master.survey.problems.clear();
    master.survey.changing.instances.insert(web1());
    assert_eq!(master.run_for(300), NOTHING, "a job is changing it");
    master.tracker = IncidentTracker::default();
    master.survey = Survey::default();
    assert_eq!(master.run_for(300), NOTHING, "a new master has examined no node");
    master.survey.examined.insert(node_id(2));
    assert_eq!(master.run_for(300), ["resolved EINSTANCEDOWN web1"]);
}

#[test]
fn a_warning_that_becomes_an_error_is_sent_again_and_has_one_all_clear() {
    let mut master = Master::new();
    master.run_op("NOTIFICATION_SET", mail_fields("night"));
    master.run_op("NOTIFICATION_SET", json!({ "name": "night", "severity": "error" }));
    master.find(Code::NodeLvm, "node2", false);
    assert_eq!(master.run_for(90), ["warning ENODELVM node2"]);
    master.find(Code::NodeLvm, "node2", true);
    assert_eq!(master.run_for(90), ["error ENODELVM node2"]);
    master.find(Code::NodeLvm, "node2", false);
    assert_eq!(master.run_for(90), NOTHING);
    master.survey.problems.clear();
    assert_eq!(master.run_for(90), ["resolved ENODELVM node2"]);
    assert_eq!(master.deliver("night"), ["error ENODELVM node2", "resolved ENODELVM node2"]);
}

#[test]
fn a_tag_selects_an_instance_and_the_outages_of_its_nodes() {
    let mut master = Master::new();
    master.run_op("NOTIFICATION_SET", json!({ "name": "ops", "tags": ["prod"] }));
    master.find(Code::InstanceDown, "web1", true);
    master.set_up(1, false);
    assert_eq!(master.run_for(90), NOTHING);
    master.run_op("TAGS_SET", json!({ "kind": "instance", "name": "web1", "tags": ["prod"] }));
    master.set_up(3, false);
    assert_eq!(master.run_for(90), ["error EINSTANCEDOWN web1", "error ENODERPC node3"]);
}

#[test]
fn only_a_problem_that_outlasts_its_silence_is_sent() {
    let mut master = Master::new();
    master.run_op("NOTIFICATION_SILENCE", json!({ "duration": 300, "node": "node2" }));
    master.find(Code::NodeLvm, "node2", true);
    master.find(Code::NodeLvm, "node3", true);
    master.find(Code::NodeTime, "node2", true);
    assert_eq!(master.run_for(90), ["error ENODELVM node3"]);
    master.survey.problems.retain(|subject, _| subject.code == Code::NodeLvm);
    assert_eq!(master.run_for(200), NOTHING);
    assert_eq!(master.run_for(20), ["error ENODELVM node2"]);
}

#[test]
fn an_outage_hides_only_its_consequences_and_only_until_soon_after_its_end() {
    let mut master = Master::new();
    master.set_up(3, false);
    master.find(Code::InstanceFaultyDisk, "web1", true);
    master.find(Code::NodeN1, "node2", true);
    master.find(Code::NodeLvm, "node2", true);
    assert_eq!(master.run_for(600), ["error ENODERPC node3", "error ENODELVM node2"]);
    master.set_up(3, true);
    assert_eq!(master.run_for(200), ["resolved ENODERPC node3"]);
    assert_eq!(master.run_for(200), ["error EINSTANCEFAULTYDISK web1", "error ENODEN1 node2"]);
}

#[test]
fn a_fenced_node_is_reported_at_once_and_one_that_the_operator_switched_off_is_not() {
    let fenced = Fenced { proof: Proof::PoweredOff, at: NOW, last_job: JobId(0) };
    for (fenced, expected) in [(Some(fenced), vec!["error ENODERPC node3"]), (None, vec![])] {
        let mut master = Master::new();
        master.fixture.change_node(3, |node| {
            node.fencing.fenced = fenced;
            node.offline = true;
            node.powered = false;
        });
        assert_eq!(master.run_for(ROUND_S), expected);
    }
}

#[test]
fn a_resync_opens_no_incident_and_ends_none() {
    let mut master = Master::new();
    let syncing = Some(DiskProblem::Syncing { missing: MiB(1) });
    for (problem, expected) in [
        (syncing, vec![]),
        (Some(DiskProblem::Disconnected), vec!["error EINSTANCEFAULTYDISK web1"]),
        (syncing, vec![]),
        (None, vec!["resolved EINSTANCEFAULTYDISK web1"]),
    ] {
        let fixture = &mut master.fixture;
        let mut info = fixture.info.clone();
        let disk = fixture.instance().disks[0].uuid;
        info.disk_problems.extend(problem.map(|problem| (disk, problem)));
        fixture.info_overrides.insert(node_id(2), info);
        let verify = op("CLUSTER_VERIFY_GROUP", json!({ "group_name": "default" }));
        let facts = fixture.collect_facts(&verify).expect("facts");
        let evidence = Evidence::from_facts(&fixture.state, &facts, CheckDepth::Live);
        let parts = check_groups(&fixture.state, &evidence, None).expect("checked");
        master.survey = Survey::new(&fixture.state, &evidence, &parts);
        assert_eq!(master.run_for(300), expected);
    }
}

#[test]
fn maintenance_is_silent_unless_the_node_stays_away() {
    let mut master = Master::new();
    master.fixture.change_node(3, |node| node.in_maintenance = true);
    master.find(Code::NodeN1, "node2", true);
    assert_eq!(master.run_for(300), NOTHING);
    master.set_up(3, false);
    master.find(Code::InstanceFaultyDisk, "web1", true);
    assert_eq!(master.run_for(3500), NOTHING);
    assert_eq!(master.run_for(200), ["error ENODERPC node3"]);
}

#[test]
fn a_forgotten_maintenance_stops_hiding_findings() {
    let mut master = Master::new();
    master.fixture.change_node(2, |node| node.in_maintenance = true);
    master.find(Code::InstanceDown, "web1", true);
    assert_eq!(master.run_for(4 * 3600), NOTHING);
    assert_eq!(master.run_for(300), ["error EINSTANCEDOWN web1"]);
}

#[test]
fn a_node_that_stays_offline_in_its_maintenance_is_reported() {
    let mut master = Master::new();
    master.fixture.change_node(3, |node| {
        node.in_maintenance = true;
        node.offline = true;
    });
    assert_eq!(master.run_for(3500), NOTHING);
    assert_eq!(master.run_for(200), ["error ENODERPC node3"]);
}

#[test]
fn a_flood_of_findings_and_the_outbox_of_a_dead_receiver_are_limited() {
    let mut master = Master::new();
    master.run_op("NOTIFICATION_SET", mail_fields("dead"));
    for _ in 0..6 {
        for number in 0..150 {
            master.find(Code::InstancePolicy, &format!("vm{number}"), false);
        }
        assert_eq!(master.run_for(160).len(), 100);
        master.survey.problems.clear();
        assert_eq!(master.run_for(70).len(), 100);
    }
    let outbox = &master.fixture.state.notifications.outboxes[&"dead".parse().expect("a name")];
    assert_eq!((outbox.queue.len(), outbox.n_dropped), (1000, 200));
}

#[test]
fn a_node_that_is_fenced_again_before_its_all_clear_is_reported_again() {
    let mut master = Master::new();
    let mut messages = Vec::new();
    for is_fenced in [true, false, true, true] {
        let fenced = Fenced { proof: Proof::PoweredOff, at: NOW, last_job: JobId(0) };
        master.fixture.change_node(3, |node| {
            node.fencing.fenced = is_fenced.then_some(fenced);
            node.offline = is_fenced;
        });
        messages.extend(master.run_for(ROUND_S));
    }
    assert_eq!(
        messages,
        ["error ENODERPC node3", "resolved ENODERPC node3", "error ENODERPC node3"]
    );
}
