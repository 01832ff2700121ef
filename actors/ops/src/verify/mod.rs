//! The checks of `gnt-cluster verify`.
//!
//! The checks are pure functions. The master's continuous health check and the jobs of `--live`
//! share them and differ only in their [`Evidence`]. A check never reports a state that a running
//! job has left half finished.

mod acme;
mod addresses;
mod assessment;
mod config;
mod evidence;
mod fencing;
mod firmware_and_cds;
mod guest_files;
pub mod incidents;
mod instances;
mod nodes;
mod receivers;
pub(crate) mod san;
mod snapshots;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, Instance, Node, NodeGroup};
use gantry_model::errors::Fault;
use gantry_model::ids::GroupUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::query::nice_key;
use gantry_model::query::{Pattern, PatternError};
use gantry_model::units::Millis;
use gantry_model::verify::{Code, Finding, Problem, VerifyReportPart};

pub use self::config::check_config;
pub use self::evidence::{
    ActiveChanges, CheckDepth, Evidence, HealthCheckRecord, build_health_checks,
};
pub(crate) use self::fencing::ControllerProbe;
pub(crate) use self::tasks::TASK_CODES;
pub use self::tasks::add_master_tasks;
use super::one_stage;
use crate::steps::{allocator, guest};

/// The maximum number of findings per code in one part. More would bury the other findings and
/// might not fit in a message.
const FINDINGS_PER_CODE_MAX: usize = 100;

/// Compiles an entry of the cluster's `reserved_lvs`. It must match the whole `group/name`.
pub fn reserved_lv_pattern(text: &str) -> Result<Pattern, PatternError> {
    Pattern::new(text).and_then(|_| Pattern::new(&format!("^(?:{text})$")))
}

/// The node group that is being verified, with everything that its checks need.
struct Scope<'a> {
    state: &'a ClusterState,
    cluster: &'a Cluster,
    evidence: &'a Evidence,
    group: &'a NodeGroup,
    nodes: Vec<&'a Node>,
    instances: Vec<&'a Instance>,
}

impl Scope<'_> {
    /// The patterns of the volumes that are not the cluster's to report.
    fn reserved_volumes(&self) -> Vec<Pattern> {
        let texts = self.cluster.settings.reserved_lvs.iter();
        texts.filter_map(|text| reserved_lv_pattern(text).ok()).collect()
    }
}

#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, object: &str, problem: Problem) {
        self.0.push(Finding { object: object.to_owned(), problem, since: None, cause: None });
    }

    fn add_once(&mut self, object: &str, problem: &Problem) {
        if !self.0.iter().any(|known| known.object == object && known.problem == *problem) {
            self.add(object, problem.clone());
        }
    }

    fn add_error(&mut self, code: Code, object: &str, text: String, fix: String) {
        self.add(object, Problem::new(code, text, fix));
    }

    fn add_warning(&mut self, code: Code, object: &str, text: String, fix: String) {
        self.add(object, Problem::new(code, text, fix).error_if(false));
    }

    /// Lists do not show what is in the bin, so its space would be hard to find.
    fn mention_bin(&mut self, state: &ClusterState) {
        for finding in self.0.iter_mut().filter(|finding| finding.problem.lacks_space) {
            if !state.bin().is_empty() {
                finding.problem.fix.push_str("; the bin holds data, see `gantry bin list`");
            }
        }
    }
}

/// Verifies the node group `only`, or all groups if it is `None`.
pub fn check_groups(
    state: &ClusterState,
    evidence: &Evidence,
    only: Option<GroupUuid>,
) -> Result<Vec<VerifyReportPart>, Fault> {
    let cluster = guest::cluster(state)?;
    let is_selected = |group: &NodeGroup| only.is_none_or(|only| only == group.uuid);
    let info_of =
        |node| Some(&evidence.observed.node(node).filter(|observed| observed.connected)?.info);
    let risks = allocator::risks::find_risks(cluster, state, &info_of, &is_selected);
    let mut instances: BTreeMap<Option<GroupUuid>, Vec<&Instance>> = BTreeMap::new();
    for instance in state.instance_names.values().filter_map(|id| state.instances.get(id)) {
        instances.entry(state.group_of(instance.primary)).or_default().push(instance);
    }
    let mut parts = BTreeMap::new();
    for group in state.groups.values().filter(|group| is_selected(group)) {
        let mut nodes: Vec<_> = state.nodes_in(group.uuid).collect();
        nodes.sort_by_cached_key(|node| nice_key(node.name.as_str()));
        let nodes = nodes.into_iter().map(AsRef::as_ref).collect();
        let instances = instances.remove(&Some(group.uuid)).unwrap_or_default();
        let scope = Scope { state, cluster, evidence, group, nodes, instances };
        let mut findings = Findings::default();
        fencing::check(&scope, &mut findings);
        nodes::check(&scope, &mut findings);
        san::check(&scope, &mut findings);
        instances::check(&scope, &mut findings);
        nodes::check_placement(&scope, &risks, &mut findings);
        findings.mention_bin(state);
        let checked_at = |node: &&Node| {
            let record =
                evidence.health_checks.get(&node.uuid).filter(|record| record.result.is_ok());
            (node.name.clone(), record.filter(|_| !node.offline).map(|record| record.received_at))
        };
        let part = VerifyReportPart {
            group: Some(group.name.clone()),
            nodes: scope.nodes.iter().map(checked_at).collect(),
            findings: findings.0,
            assessment: assessment::assess(cluster, state.adoption.is_some()),
            notes: collect_notes(&scope),
            successes: tasks::renewal_successes(&scope),
        };
        parts.insert(group.name.as_str(), part);
    }
    Ok(parts.into_values().collect())
}

/// Ganeti's "Other Notes", plus counts of the instances that were not checked.
fn collect_notes(scope: &Scope<'_>) -> Vec<String> {
    let Scope { cluster, evidence, .. } = scope;
    let count_instances = |matches: &dyn Fn(&Instance) -> bool| {
        scope.instances.iter().filter(|instance| matches(instance)).count()
    };
    let count_nodes =
        |matches: &dyn Fn(&Node) -> bool| scope.nodes.iter().filter(|node| matches(node)).count();
    let has_unchecked_disk = |depth: CheckDepth, instance: &Instance| {
        instance.disks.iter().any(|disk| !depth.includes(disk))
    };
    let counts = [
        (
            count_instances(&|instance| {
                !instance.disk_template.is_mirrored()
                    && instance.async_replica.is_none()
                    && !instance.disk_template.is_reachable_everywhere()
            }),
            "non-redundant instance(s) found.",
        ),
        (
            count_instances(&|instance| {
                !instance.beparams.apply_to(&cluster.beparams).auto_balance
            }),
            "non-auto-balanced instance(s) found.",
        ),
        (
            count_instances(&|instance| {
                instance.admin_state == gantry_model::config::AdminState::Offline
            }),
            "offline instance(s) found.",
        ),
        (count_nodes(&|node| node.offline), "offline node(s) found."),
        (count_nodes(&|node| node.drained), "drained node(s) found."),
        (
            count_nodes(&|node| node.in_maintenance),
            "node(s) in maintenance; `gnt-cluster maintain --abort` ends it.",
        ),
        (
            count_instances(&|instance| evidence.active_changes.instances.contains(&instance.name)),
            "instance(s) not checked, because jobs are changing them.",
        ),
        (
            count_instances(&|instance| {
                has_unchecked_disk(evidence.depth, instance)
                    && !has_unchecked_disk(CheckDepth::Live, instance)
            }),
            "instance(s) on Ceph or Gluster; only --live looks for their disks.",
        ),
        (
            count_instances(&|instance| has_unchecked_disk(CheckDepth::Live, instance)),
            "instance(s) on external storage, whose disks are not checked.",
        ),
    ];
    counts.into_iter().filter(|(n, _)| *n > 0).map(|(n, text)| format!("{n} {text}")).collect()
}

/// Keeps at most `FINDINGS_PER_CODE_MAX` errors and as many warnings per code, and counts the
/// rest in a note.
pub fn truncate_findings(part: &mut VerifyReportPart) {
    let mut counts = BTreeMap::<(Code, bool), usize>::new();
    part.findings.retain(|Finding { problem, .. }| {
        let count = counts.entry((problem.code, problem.is_error)).or_default();
        *count += 1;
        *count <= FINDINGS_PER_CODE_MAX
    });
    for ((code, _), count) in counts.into_iter().filter(|(_, count)| *count > FINDINGS_PER_CODE_MAX)
    {
        let n_more = count - FINDINGS_PER_CODE_MAX;
        let code = code.as_str();
        part.notes.push(format!("{n_more} more finding(s) of {code} are not shown."));
    }
}

/// The nodes of a group, plus the secondary nodes that its instances have in other groups.
pub(super) fn involved_nodes(
    state: &ClusterState,
    group: GroupUuid,
) -> Vec<gantry_model::ids::NodeUuid> {
    let others = state.instances_in(group).filter_map(|instance| instance.secondary);
    let mut nodes: Vec<_> = state.nodes_in(group).map(|node| node.uuid).chain(others).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// Shared locks on a group, its instances and its nodes.
pub(super) fn locks(state: &ClusterState, group: GroupUuid) -> LockStage {
    let instances = state.instances_in(group).map(|instance| LockName::instance(&instance.name));
    let nodes = involved_nodes(state, group).into_iter().map(LockName::node);
    let names = instances.chain([LockName::nodegroup(group)]).chain(nodes);
    one_stage(names.map(|name| (name, LockMode::Shared)))
}

/// Builds a step that only writes `lines` to the job log.
pub(super) fn report_step(name: &str, lines: &[String]) -> Step {
    Step::new(name, StepAction::Wait { duration: Millis(0) })
        .with_optional_message(super::log_entry(lines))
}
