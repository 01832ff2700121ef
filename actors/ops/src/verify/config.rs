//! Checks that need only the cluster configuration.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_link::identity::parse_valid_until;
use gantry_model::config::backups::Repository;
use gantry_model::errors::Fault;
use gantry_model::schedule::ScheduleError;
use gantry_model::units::Timestamp;
use gantry_model::verify::{Code, Problem, VerifyReportPart};

use super::{ActiveChanges, Findings};
use crate::steps::{affinity, guest};

pub(super) const DAY_S: u64 = 24 * 3600;

/// Ganeti's thresholds for the remaining validity of a certificate.
const EXPIRY_WARNING_DAYS: u64 = 30;
const EXPIRY_ERROR_DAYS: u64 = 7;

/// Returns a problem if the certificate has expired or expires soon. `subject` names it.
pub(super) fn check_expiry(code: Code, subject: &str, left_s: u64, fix: String) -> Option<Problem> {
    let limits = [EXPIRY_ERROR_DAYS, EXPIRY_WARNING_DAYS];
    let days = limits.into_iter().find(|days| left_s < days * DAY_S)?;
    let text = match left_s {
        0 => format!("{subject} has expired"),
        _ => format!("{subject} expires within {days} days"),
    };
    Some(Problem::new(code, text, fix).error_if(days == EXPIRY_ERROR_DAYS))
}

/// Checks that this version can evaluate a schedule and a time zone that another may have stored.
fn check_schedule(repository: &Repository, now: Timestamp) -> Result<(), ScheduleError> {
    // The retention needs the time zone even if there is no schedule.
    repository.time_zone.resolve()?;
    repository.next_round(now)?;
    Ok(())
}

pub(super) fn check_candidate_pool(state: &ClusterState) -> Option<Problem> {
    let pool = state.pool_status_without(&BTreeSet::new());
    if pool.current >= pool.desired {
        return None;
    }
    let text = format!("not enough master candidates: {} of {}", pool.current, pool.desired);
    let next =
        state.select_promotions(state.cluster.as_ref()?.candidate_pool_size, &BTreeSet::new());
    let next = next.first().map_or("NODE", |node| node.name.as_str());
    let fix = format!("run `gnt-node modify --master-candidate yes {next}`");
    Some(Problem::new(Code::ClusterCfg, text, fix))
}

/// Runs the cluster-wide checks, whose findings belong to no node group.
pub fn check_config(
    state: &ClusterState,
    active_changes: &ActiveChanges,
    now: Timestamp,
) -> Result<VerifyReportPart, Fault> {
    let cluster = guest::cluster(state)?;
    let mut findings = Findings::default();
    if let Some(problem) = check_candidate_pool(state) {
        findings.add("", problem);
    }
    if let Err(error) = crate::workflows::is_balancing_due(state, now, now) {
        let text = format!("scheduled balancing cannot run: {error}");
        let fix = "upgrade Gantry on all nodes, or run `gnt-cluster modify --balance-schedule`";
        findings.add_error(Code::ClusterCfg, "", text, fix.to_owned());
    }
    super::receivers::check(state, &mut findings);
    if let Some(problem) =
        state.acme.as_ref().and_then(|acme| super::acme::check(&acme.status, now))
    {
        findings.add("", problem);
    }
    let rules = affinity::Rules::new(state);
    for instance in state
        .instances
        .values()
        .filter(|instance| !active_changes.instances.contains(&instance.name))
    {
        let name = &instance.name;
        if let Err(fault) = guest::check_parameters(cluster, instance) {
            let text = format!("instance {name} cannot start: {}", fault.message);
            let fix = format!("change that with `gnt-instance modify {name}`");
            findings.add_error(Code::ClusterCfg, "", text, fix);
        }
        if instance.deleted.is_none() {
            for text in rules.find_broken(instance, instance.primary) {
                let fix = "run `gantry cluster balance`, or move it".to_owned();
                findings.add_warning(Code::InstanceAffinity, name.as_str(), text, fix);
            }
        }
        if let Some(migration) = instance.unfinished_migration() {
            let target = state.name_of_node(migration.target);
            let text = format!("the migration of instance {name} to {target} did not finish");
            let fix = format!("run `gnt-instance migrate --cleanup {name}`");
            findings.add_error(Code::ClusterCfg, "", text, fix);
        }
        if state.is_in_handover(instance.uuid) {
            let text = format!("the handover of instance {name} did not finish; it may be paused");
            let fix = "run `gantry adopt start` or `gantry adopt hand-back`".to_owned();
            findings.add_error(Code::ClusterCfg, "", text, fix);
        }
    }
    super::tasks::check(state, now, &mut findings);
    for repository in state.repositories.values() {
        if !repository.pending_keys.is_empty() {
            let name = &repository.name;
            let text = format!(
                "a key change of repository {name} has not finished, so later backups may open \
                 only with the new key"
            );
            let fix = format!(
                "keep both key files and repeat `gantry repository modify --new-key-file FILE \
                 {name}`"
            );
            findings.add_warning(Code::ClusterCfg, "", text, fix);
        }
        for (problem, option) in crate::repository::find_idle_schedules(state, repository) {
            let name = &repository.name;
            let text = format!("the schedule of repository {name} {problem}");
            let fix =
                format!("tag an instance, or run `gantry repository modify {option} TAG {name}`");
            findings.add_warning(Code::ClusterCfg, "", text, fix);
        }
        if let Err(error) = check_schedule(repository, now) {
            let name = &repository.name;
            let text =
                format!("scheduled backups and pruning cannot run in repository {name}: {error}");
            let fix = format!(
                "upgrade Gantry on all nodes, or change that with `gantry repository modify {name}`"
            );
            findings.add_error(Code::ClusterCfg, "", text, fix);
        }
    }
    if state.is_merging() {
        let text = "a merge with another cluster has not finished".to_owned();
        findings.add_error(
            Code::ClusterCfg,
            "",
            text,
            "run `gnt-cluster merge` again, as before".into(),
        );
    }
    let signing = state.trust.signing.as_ref();
    if let Some(until) = signing.and_then(|authority| parse_valid_until(&authority.certificate)) {
        let fix = "run `gnt-cluster renew-crypto --new-cluster-certificate`".to_owned();
        let left_s = until.saturating_sub(now.seconds());
        let problem =
            check_expiry(Code::ClusterCert, "the cluster's certificate authority", left_s, fix);
        if let Some(problem) = problem {
            findings.add("", problem);
        }
    }
    let notes = [
        (state.watcher_pause(now).is_some(), "the watcher is paused."),
        (cluster.settings.queue_drained, "the job queue is drained."),
    ];
    let notes = notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned());
    Ok(VerifyReportPart {
        findings: findings.0,
        notes: notes.collect(),
        successes: super::tasks::repository_successes(state),
        ..VerifyReportPart::default()
    })
}
