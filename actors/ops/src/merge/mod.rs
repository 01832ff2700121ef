//! Plans the merge of another cluster into this one, without any I/O.
//!
//! Anything that could stop the merge later must be reported as a conflict here, because the other
//! cluster is shut down for good after the dry run. The client stops the guests and moves the
//! nodes.

mod objects;
mod settings;

use gantry_engine::state::{ClusterState, ENTRY_BYTES_MAX};
use gantry_model::config::Cluster;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepAction;
use gantry_model::messages::{ClusterInventory, Merge, MergeReport, MergeTags};
use gantry_model::tags::TagOwner;
use gantry_model::units::Timestamp;

use crate::projection;
use crate::steps::guest;

/// Space reserved in the log entry for everything except the changes.
const ENVELOPE_BYTES: usize = 64 * 1024;

/// Returns everything that another cluster would take over from this one.
pub fn collect_inventory(state: &ClusterState) -> Result<ClusterInventory, Fault> {
    fn clone_all<'a, T: Clone + 'a>(
        objects: impl Iterator<Item = &'a std::sync::Arc<T>>,
    ) -> Vec<T> {
        objects.map(|object| T::clone(object)).collect()
    }
    Ok(ClusterInventory {
        cluster: Cluster::clone(guest::cluster(state)?),
        revision: state.revision,
        level: state.level,
        is_merging: state.is_merging(),
        successor: state.successor.clone(),
        groups: clone_all(state.groups.values()),
        networks: clone_all(state.networks.values()),
        nodes: clone_all(state.nodes.values()),
        instances: clone_all(state.instances.values()),
        detached: clone_all(state.detached.values()),
        replicas: state.replicas.clone().into_iter().collect(),
        repositories: clone_all(state.repositories.values()),
        os_private: state.os_private.clone().into_iter().collect(),
        filters: clone_all(state.filters.values()),
        last_job: state.last_job,
        adoption: state.adoption.as_deref().cloned(),
    })
}

/// A merge that is being planned.
struct MergePlanner<'a> {
    request: &'a Merge,
    /// The cluster state with the changes so far applied.
    state: ClusterState,
    deltas: Vec<ConfigDelta>,
    report: MergeReport,
    at: Timestamp,
}

/// Returns the merge report and the configuration changes. The changes are valid only if the report
/// has no conflicts.
pub fn plan(
    state: &ClusterState,
    request: &Merge,
    at: Timestamp,
) -> Result<(MergeReport, Vec<ConfigDelta>), Fault> {
    let ours = guest::cluster(state)?;
    let theirs = &request.inventory.cluster;
    let refuse = |text: String| Err(Fault::new(FaultCode::WrongState, text));
    match &request.inventory.successor {
        _ if ours.uuid == theirs.uuid => {
            return refuse(format!(
                "the certificate is for this cluster, {}; make one in the other",
                ours.name
            ));
        }
        Some(other) if other.uuid != ours.uuid => {
            return refuse(format!("cluster {} was merged into {}", theirs.name, other.name));
        }
        None if !request.dry_run => {
            return refuse(format!("cluster {} is still in service", theirs.name));
        }
        _ if state.has_ended() => return refuse(format!("cluster {} has ended", ours.name)),
        _ => {}
    }
    let report = MergeReport::default();
    let mut draft = MergePlanner { request, state: state.clone(), deltas: Vec::new(), report, at };
    draft.check_readiness(ours);
    draft.merge_settings(ours);
    draft.merge_objects();
    let MergeTags { pending, added, .. } = MergeTags::for_cluster(theirs.uuid);
    let tags =
        ConfigDelta::Tags { object: TagOwner::Cluster, add: vec![added], remove: vec![pending] };
    draft.add(tags, "remove some of the cluster's");
    let bytes = gantry_wire::encode(&draft.deltas).map_or(usize::MAX, |encoded| encoded.len());
    if bytes > ENTRY_BYTES_MAX - ENVELOPE_BYTES {
        draft.report_conflict(format!(
            "its configuration is larger than {} MiB; move some instances first, with `gnt-backup \
             move`",
            ENTRY_BYTES_MAX >> 20
        ));
    }
    Ok((draft.report, draft.deltas))
}

impl MergePlanner<'_> {
    fn report_conflict(&mut self, text: String) {
        self.report.conflicts.push(text);
    }

    fn check_readiness(&mut self, ours: &Cluster) {
        let holdings = &self.request.inventory;
        let level = self.state.level;
        let has_projects =
            holdings.instances.iter().any(|instance| instance.settings.project.is_some());
        let has_bin = holdings.instances.iter().any(|instance| instance.deleted.is_some())
            || holdings.detached.iter().any(|disk| disk.deletion.is_some());
        let obstacles = [
            (has_projects, "projects are not merged; run `gnt-instance modify --project none`"),
            (has_bin, "its bin is not empty; run `gantry bin purge --all` there"),
            (holdings.level != level, "it has another state level; upgrade both to one version"),
            (holdings.adoption.is_some(), "it can go back to Ganeti; run `gantry adopt commit`"),
            (holdings.is_merging, "it is taking over another cluster; finish that merge first"),
            (ours.settings.queue_drained, "the queue is drained; run `gnt-cluster queue undrain`"),
        ];
        for (_, text) in obstacles.into_iter().filter(|(applies, _)| *applies) {
            self.report_conflict(text.to_owned());
        }
    }

    /// Reports a default that differs between the clusters: as a conflict in strict mode, otherwise
    /// as a warning.
    fn report_difference(&mut self, text: String) {
        if self.request.is_strict {
            self.report_conflict(format!("{text}; change one, or give --parameter-conflicts warn"));
        } else {
            self.report
                .warnings
                .push(format!("{text}; its instances and nodes will inherit this cluster's"));
        }
    }

    /// Adds a change. If the state machine would reject it, reports a conflict with `advice`.
    fn add(&mut self, delta: ConfigDelta, advice: &str) {
        match projection::apply_action(&mut self.state, &StepAction::change(delta.clone()), self.at)
        {
            Ok(()) => self.deltas.push(delta),
            Err(fault) => self.report_conflict(format!("{}; {advice}", fault.message)),
        }
    }
}

#[cfg(test)]
mod tests;
