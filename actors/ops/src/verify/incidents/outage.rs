//! Decides whether a node is out of service, and which findings merely follow from that.

use std::collections::BTreeSet;
use std::time::Duration;

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::fencing::AbsenceKind;
use gantry_model::ids::NodeUuid;
use gantry_model::notifications::{Severity, Subject};
use gantry_model::tasks::TaskKind;
use gantry_model::units::Timestamp;
use gantry_model::verify::{Code, Problem};

use super::survey::{Object, find_object};
use super::tracker::CONFIRM_AFTER;
use crate::verify::config::check_candidate_pool;

/// How long a node must be disconnected. A lower value reports restarts of the daemon, and nodes
/// that have not found a new master yet; a higher one misses machines that reset quickly.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(15);

/// How long a connected node must fail its health checks. Two minutes can pass between two of
/// them, so a lower value reports one lost request; a higher one hides a daemon that hangs.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(150);

/// How long a node in maintenance may be away. A lower value reports slow firmware updates; a
/// higher one hides a node that does not boot any more.
const MAINTENANCE_OUTAGE_MAX: Duration = Duration::from_secs(3600);

/// The codes that say that a node itself is out of service. They open no incidents of their own.
pub(super) const OUTAGE_CODES: &[Code] = &[Code::NodeRpc, Code::NodeAbsent, Code::NodeFenced];

/// What the master knows about its connection to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    Connected,
    /// Connected, but its last health check got no answer.
    Unresponsive,
    Disconnected,
}

/// Why a node is out of service.
pub(super) struct Outage {
    pub(super) severity: Severity,
    /// How long this must last to be reported.
    pub(super) delay: Duration,
    /// Completes "node NAME ...".
    pub(super) text: &'static str,
}

/// Returns the first reason that applies. However the reasons change, they make one incident.
pub(super) fn find_outage(
    state: &ClusterState,
    node: &Node,
    contact: Contact,
    now: Timestamp,
) -> Option<Outage> {
    let outage = |severity, delay, text| Some(Outage { severity, delay, text });
    if node.fencing.fenced.is_some() {
        return outage(Severity::Error, Duration::ZERO, "did not answer and has been fenced");
    }
    if node.in_maintenance {
        if contact == Contact::Connected && !node.offline {
            return None;
        }
        return outage(Severity::Error, MAINTENANCE_OUTAGE_MAX, "is not back from maintenance");
    }
    if node.offline {
        // An empty node that the operator or `hsqueeze` has switched off is no problem.
        let mut used_nodes = state.instances.values().flat_map(|instance| instance.nodes());
        if !used_nodes.any(|used| used == node.uuid) {
            return None;
        }
        return outage(Severity::Warning, CONFIRM_AFTER, "is offline, but instances still use it");
    }
    if let Some(absence) = node.fencing.absence
        && contact == Contact::Disconnected
        && !absence.since.has_passed(state.node_parameters(node).reboot_timeout.millis(), now)
    {
        let text = match absence.kind {
            AbsenceKind::DaemonStop => "has stopped its daemon",
            AbsenceKind::Shutdown => "has shut down or is rebooting",
        };
        return outage(Severity::Warning, DISCONNECTED_AFTER, text);
    }
    match contact {
        Contact::Connected => None,
        Contact::Unresponsive => outage(Severity::Error, UNRESPONSIVE_AFTER, "does not answer"),
        Contact::Disconnected => outage(Severity::Error, DISCONNECTED_AFTER, "is unreachable"),
    }
}

/// Whether a problem is to be expected while the nodes in `absent` are out of service.
pub(super) fn is_consequence(
    state: &ClusterState,
    absent: &BTreeSet<NodeUuid>,
    subject: &Subject,
    problem: &Problem,
) -> bool {
    match find_object(state, subject) {
        Some(Object::Node(node)) if subject.code == Code::NodeN1 => {
            absent.iter().any(|other| state.group_of(*other) == Some(node.group))
        }
        // A failover that cannot happen is worse than the outage itself.
        Some(Object::Node(_)) if subject.code == Code::NodeController => false,
        Some(Object::Node(node)) => absent.contains(&node.uuid),
        Some(Object::Instance(instance)) => {
            let lacks_secondary = instance.secondary.is_some_and(|node| absent.contains(&node));
            let is_about_replica =
                matches!(subject.code, Code::InstanceBadNode | Code::InstanceFaultyDisk);
            absent.contains(&instance.primary) || (lacks_secondary && is_about_replica)
        }
        Some(Object::Cluster) if subject.code == Code::ClusterTask => {
            !absent.is_empty() && subject.object == TaskKind::Membership.as_str()
        }
        Some(Object::Cluster) => {
            !absent.is_empty() && check_candidate_pool(state).as_ref() == Some(problem)
        }
        Some(Object::Group(_)) => {
            // With automatic failover on, this code means that voters are missing.
            subject.code == Code::GroupWatchdog && state.has_auto_failover() && !absent.is_empty()
        }
        Some(Object::Repository) | None => false,
    }
}
