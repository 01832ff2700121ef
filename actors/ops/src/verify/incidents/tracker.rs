//! Decides when incidents open and close.
//!
//! The open incidents are in the log. The tracker only measures how long reality has differed from
//! them, so a new master, which starts with an empty one, can only be late.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::ids::NodeUuid;
use gantry_model::names::join_names;
use gantry_model::notifications::{Incident, NotificationChange, Severity, Subject};
use gantry_model::units::Timestamp;
use gantry_model::verify::{Code, ObjectType, Problem};
use uuid::Uuid;

use super::outage::{Contact, OUTAGE_CODES, Outage, find_outage, is_consequence};
use super::survey::{Object, Survey, find_object};

/// How long a finding must last. The master examines a node with findings again after a minute, so
/// with a lower value a single bad answer would be reported. A higher one delays every message.
pub(super) const CONFIRM_AFTER: Duration = Duration::from_secs(75);

/// How long a finding must be gone. With a lower value, a guest that crashes soon after each start
/// sends a pair of messages each time; a higher one delays the all-clear.
const CLEAR_AFTER: Duration = Duration::from_secs(60);

/// How long a node must answer again. With a lower value, a daemon that crashes soon after its
/// start ends the incident; with a higher one, two outages count as one.
const BACK_AFTER: Duration = Duration::from_secs(10);

/// How long an outage or a maintenance still explains findings after its end, while guests start
/// and replicas connect. A higher value delays the messages about those that do not.
const RECOVERY_PERIOD: Duration = Duration::from_secs(180);

/// How long the maintenance of a node explains findings. A lower value reports the lack of
/// redundancy during a slow evacuation; a higher one lets a forgotten maintenance hide dead guests.
const MAINTENANCE_SILENCE_MAX: Duration = Duration::from_secs(4 * 3600);

/// More findings of one code and severity wait until an incident closes. Without this limit, a
/// changed policy would send a message for each instance. Outages are not limited.
const INCIDENTS_PER_CODE_MAX: usize = 100;

/// Findings in one message, and characters in one line. Higher values make the state larger, and
/// `gnt-cluster verify` shows the rest.
const DETAILS_MAX: usize = 5;
const LINE_CHARS_MAX: usize = 400;

/// The input of [`IncidentTracker::step`].
pub struct Round<'a> {
    pub state: &'a ClusterState,
    /// The master, and the nodes that it has a connection to.
    pub connected: &'a BTreeSet<NodeUuid>,
    /// The health check that has finished since the last round, if any.
    pub survey: Option<&'a Survey>,
    /// A monotonic clock, so that setting the time neither opens nor closes incidents.
    pub uptime: Duration,
    pub now: Timestamp,
    pub new_id: &'a dyn Fn() -> Uuid,
}

/// See the module's description.
#[derive(Default)]
pub struct IncidentTracker {
    /// Problems that have no incident yet, or are worse than theirs.
    opening: BTreeMap<Subject, Candidate>,
    /// Since when the problem of an open incident has been gone.
    closing: BTreeMap<Subject, Duration>,
    /// When each node last had an open outage or was in maintenance.
    last_absent: BTreeMap<NodeUuid, Duration>,
    maintenance_since: BTreeMap<NodeUuid, Duration>,
    /// The nodes that did not answer in the last survey.
    unresponsive: BTreeSet<NodeUuid>,
    /// The nodes that have been back since their open incident began.
    returned: BTreeSet<NodeUuid>,
}

struct Candidate {
    first_seen: Duration,
    incident: Incident,
}

type OpenIncidents<'a> = BTreeMap<&'a Subject, &'a Incident>;

impl IncidentTracker {
    /// Returns the changes to commit. It returns them again as long as the state lacks them.
    pub fn step(&mut self, round: &Round<'_>) -> Vec<NotificationChange> {
        let incidents = round.state.notifications.incidents.iter();
        let open: OpenIncidents<'_> =
            incidents.map(|incident| (&incident.subject, incident.as_ref())).collect();
        self.closing.retain(|subject, _| open.contains_key(subject));
        self.opening.retain(|subject, candidate| {
            is_news(&open, subject, candidate.incident.severity)
                && (!subject.is_outage() || find_object(round.state, subject).is_some())
        });
        let mut changes = Vec::new();
        let out_of_service = self.open_outages(round, &open, &mut changes);
        if let Some(survey) = round.survey {
            self.open_findings(round, survey, &open, &out_of_service, &mut changes);
            self.close_incidents(round, survey, &out_of_service, &mut changes);
        }
        changes
    }

    /// Whether a decision only waits for another survey.
    #[must_use]
    pub fn needs_survey(&self) -> bool {
        !self.opening.is_empty() || !self.closing.is_empty()
    }

    /// Needs no survey, because a node can be fenced and back between two of them. Returns the
    /// nodes that are out of service now.
    fn open_outages(
        &mut self,
        round: &Round<'_>,
        open: &OpenIncidents<'_>,
        changes: &mut Vec<NotificationChange>,
    ) -> BTreeSet<NodeUuid> {
        self.last_absent.retain(|_, at| round.uptime < *at + RECOVERY_PERIOD);
        self.unresponsive.retain(|node| round.connected.contains(node));
        let mut out_of_service = BTreeSet::new();
        for node in round.state.nodes.values() {
            let subject = Subject::outage(&node.name);
            if self.update_maintenance(round, node) || open.contains_key(&subject) {
                self.last_absent.insert(node.uuid, round.uptime);
            }
            let contact = self.update_contact(round, node.uuid, &subject);
            let outage = find_outage(round.state, node, contact, round.now);
            match open.get(&subject) {
                None => drop(self.returned.remove(&node.uuid)),
                Some(_) if outage.is_none() => drop(self.returned.insert(node.uuid)),
                // It was fenced again before the all-clear. The next round reports that.
                Some(old)
                    if node.fencing.fenced.is_some() && self.returned.contains(&node.uuid) =>
                {
                    changes.push(NotificationChange::Close { incident: old.id });
                }
                Some(_) => {}
            }
            if outage.is_some() {
                out_of_service.insert(node.uuid);
                self.closing.remove(&subject);
            }
            let Some(outage) = outage.filter(|outage| is_news(open, &subject, outage.severity))
            else {
                self.opening.remove(&subject);
                continue;
            };
            // The first description is kept, because it has the instances before their failover.
            let candidate = self.opening.entry(subject).or_insert_with(|| Candidate {
                first_seen: round.uptime,
                incident: describe_outage(round, node, &outage),
            });
            if candidate.incident.severity != outage.severity {
                candidate.incident.severity = outage.severity;
                candidate.first_seen = round.uptime;
            }
            candidate.incident.summary = summarize_outage(node, &outage);
            if round.uptime >= candidate.first_seen + outage.delay {
                changes.push(NotificationChange::Open(Box::new(candidate.incident.clone())));
            }
        }
        out_of_service
    }

    /// Returns whether the node is in a maintenance that still explains findings.
    fn update_maintenance(&mut self, round: &Round<'_>, node: &Node) -> bool {
        if !node.in_maintenance {
            self.maintenance_since.remove(&node.uuid);
            return false;
        }
        let since = *self.maintenance_since.entry(node.uuid).or_insert(round.uptime);
        round.uptime < since + MAINTENANCE_SILENCE_MAX
    }

    fn update_contact(&mut self, round: &Round<'_>, node: NodeUuid, subject: &Subject) -> Contact {
        if !round.connected.contains(&node) {
            return Contact::Disconnected;
        }
        if let Some(survey) = round.survey {
            let mut problems = survey.problems.get(subject).into_iter().flatten();
            if problems.any(|problem| problem.is_error) {
                self.unresponsive.insert(node);
            } else {
                self.unresponsive.remove(&node);
            }
        }
        if self.unresponsive.contains(&node) { Contact::Unresponsive } else { Contact::Connected }
    }

    fn open_findings(
        &mut self,
        round: &Round<'_>,
        survey: &Survey,
        open: &OpenIncidents<'_>,
        out_of_service: &BTreeSet<NodeUuid>,
        changes: &mut Vec<NotificationChange>,
    ) {
        let absent = self.last_absent.keys().chain(out_of_service).copied().collect();
        let mut counts = BTreeMap::<(Code, Severity), usize>::new();
        for incident in open.values() {
            *counts.entry((incident.subject.code, incident.severity)).or_default() += 1;
        }
        // A job that hides a problem for a moment, such as a restart that fails, resets nothing.
        self.opening.retain(|subject, _| subject.is_outage() || !survey.proves_absence(subject));
        for (subject, problems) in &survey.problems {
            if OUTAGE_CODES.contains(&subject.code) {
                continue;
            }
            let earlier = self.opening.remove(subject);
            let mut problems: Vec<_> = problems.iter().collect();
            problems.retain(|problem| !is_consequence(&survey.state, &absent, subject, problem));
            let Some(mut incident) = describe_findings(round, subject, problems) else { continue };
            let count = counts.entry((subject.code, incident.severity)).or_default();
            if !is_news(open, subject, incident.severity) || *count >= INCIDENTS_PER_CODE_MAX {
                continue;
            }
            *count += 1;
            if *count == INCIDENTS_PER_CODE_MAX {
                let note = "More problems of this kind are not sent; see `gnt-cluster verify`.";
                incident.details.push(note.to_owned());
            }
            let mut first_seen = round.uptime;
            if let Some(earlier) = earlier {
                first_seen = earlier.first_seen;
                incident.since = earlier.incident.since;
            }
            if round.uptime >= first_seen + CONFIRM_AFTER {
                changes.push(NotificationChange::Open(Box::new(incident.clone())));
            }
            self.opening.insert(subject.clone(), Candidate { first_seen, incident });
        }
    }

    fn close_incidents(
        &mut self,
        round: &Round<'_>,
        survey: &Survey,
        out_of_service: &BTreeSet<NodeUuid>,
        changes: &mut Vec<NotificationChange>,
    ) {
        for incident in &round.state.notifications.incidents {
            let subject = &incident.subject;
            // The survey may be from just before the node was lost.
            let is_node_away = matches!(find_object(round.state, subject), Some(Object::Node(node))
                if node.offline || out_of_service.contains(&node.uuid));
            if is_node_away || survey.problems.contains_key(subject) {
                self.closing.remove(subject);
            } else if survey.proves_absence(subject) {
                let gone_since = *self.closing.entry(subject.clone()).or_insert(round.uptime);
                let delay = if subject.is_outage() { BACK_AFTER } else { CLEAR_AFTER };
                if round.uptime >= gone_since + delay {
                    changes.push(NotificationChange::Close { incident: incident.id });
                }
            }
        }
    }
}

fn is_news(open: &OpenIncidents<'_>, subject: &Subject, severity: Severity) -> bool {
    open.get(subject).is_none_or(|incident| incident.severity < severity)
}

fn summarize_outage(node: &Node, outage: &Outage) -> String {
    format!("node {} {}", node.name, outage.text)
}

fn describe_outage(round: &Round<'_>, node: &Node, outage: &Outage) -> Incident {
    let state = round.state;
    let instances = state.instances.values();
    let instances = instances.filter(|instance| instance.nodes().any(|used| used == node.uuid));
    let (primaries, secondaries): (Vec<_>, Vec<_>) =
        instances.partition(|instance| instance.primary == node.uuid);
    let mut details = Vec::new();
    for (role, instances) in [("primary", &primaries), ("secondary", &secondaries)] {
        if !instances.is_empty() {
            let names = join_names(instances.iter().map(|instance| &instance.name));
            details.push(format!("It was the {role} node of {names}."));
        }
    }
    details.push("`gnt-cluster verify` shows what is affected now, and what to do.".to_owned());
    let is_used = |tag: &&String| {
        primaries.iter().chain(&secondaries).any(|instance| instance.tags.contains(tag))
    };
    let filters = state.notifications.receivers.values().flat_map(|receiver| &receiver.tags);
    Incident {
        id: (round.new_id)(),
        subject: Subject::outage(&node.name),
        severity: outage.severity,
        since: round.now,
        summary: summarize_outage(node, outage),
        details,
        instance_tags: filters.filter(is_used).cloned().collect(),
    }
}

fn describe_findings(
    round: &Round<'_>,
    subject: &Subject,
    mut problems: Vec<&Problem>,
) -> Option<Incident> {
    problems.sort_by_key(|problem| !problem.is_error);
    let worst = problems.first()?;
    let summary = match subject.code.object_type() {
        ObjectType::Cluster => worst.text.clone(),
        kind => format!("{} {}: {}", kind.as_str(), subject.object, worst.text),
    };
    let describe = |problem: &&Problem| one_line(&format!("{}; {}", problem.text, problem.fix));
    let mut details: Vec<_> = problems.iter().take(DETAILS_MAX).map(describe).collect();
    if problems.len() > DETAILS_MAX {
        details.push(format!("`gnt-cluster verify` shows {} more.", problems.len() - DETAILS_MAX));
    }
    Some(Incident {
        id: (round.new_id)(),
        subject: subject.clone(),
        severity: if worst.is_error { Severity::Error } else { Severity::Warning },
        since: round.now,
        summary: one_line(&summary),
        details,
        instance_tags: BTreeSet::new(),
    })
}

/// Findings can quote the output of programs, and a summary becomes the header of a mail.
fn one_line(text: &str) -> String {
    let line = text.replace(char::is_control, " ");
    match line.char_indices().nth(LINE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}
