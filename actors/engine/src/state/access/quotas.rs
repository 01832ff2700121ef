//! Enforces the quotas of projects.
//!
//! The entry that begins an opcode contains its claims. The log orders these entries, so concurrent
//! jobs need no lock: each is checked against the claims of all earlier ones.

use std::collections::BTreeMap;

use gantry_model::accounts::{QuotaClaim, QuotaKind, Resources};
use gantry_model::config::Instance;
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::ids::InstanceUuid;
use gantry_model::names::ProjectName;
use imbl::ordmap::DiffItem;

use crate::state::ClusterState;

impl ClusterState {
    /// What counts against a project's quota: its instances, and the claims of running opcodes.
    #[must_use]
    pub fn project_usage(&self, project: &ProjectName) -> Resources {
        self.usage_by_instance(project).into_values().sum()
    }

    /// The claims of an opcode that leads from this state to `after`. They include what a changed
    /// instance has now, because a rollback needs that again.
    #[must_use]
    pub fn claims_until(&self, after: &Self) -> Vec<QuotaClaim> {
        let versions = self.instances.diff(&after.instances).flat_map(|item| match item {
            DiffItem::Add(_, new) => vec![(after, new)],
            DiffItem::Remove(_, old) => vec![(self, old)],
            DiffItem::Update { old: (_, old), new: (_, new) } => vec![(self, old), (after, new)],
        });
        let claims = versions.filter_map(|(state, instance)| {
            let project = instance.settings.project.clone()?;
            let deleted =
                state.deleted_disks_in(&project).filter(|(owner, _)| *owner == instance.uuid);
            let own = state.resources_of(instance);
            let resources = deleted.map(|(_, size)| size).chain([own]).sum();
            Some(QuotaClaim { project, instance: instance.uuid, resources })
        });
        claims.collect()
    }

    /// Checks a claim. A project that is above a limit may still do whatever does not add to it.
    ///
    /// # Errors
    /// `InsufficientResources` if it exceeds the quota, and `UnknownEntity` if the project does not
    /// exist. Both have the detail `ClaimRefused`.
    pub fn check_claim(&self, claim: &QuotaClaim) -> Result<(), Fault> {
        let project = self.find_project(&claim.project);
        let project =
            project.map_err(|fault| fault.with_detail(FaultDetail::ClaimRefused(None)))?;
        let usage = self.usage_by_instance(&claim.project);
        let own = usage.get(&claim.instance).copied().unwrap_or_default();
        let total: Resources = usage.into_values().sum();
        for (&kind, &limit) in &project.quota {
            let used = total.get(kind);
            let added = claim.resources.get(kind).saturating_sub(own.get(kind));
            if added > limit.saturating_sub(used) {
                let text = format!(
                    "project {} has a quota of {limit} {}; it uses {used}, and this needs {added} \
                     more{}",
                    claim.project,
                    kind.unit(),
                    self.describe_share_of_bin(&claim.project, kind)
                );
                let fault = Fault::new(FaultCode::InsufficientResources, text);
                return Err(fault.with_detail(FaultDetail::ClaimRefused(Some(kind))));
            }
        }
        Ok(())
    }

    fn resources_of(&self, instance: &Instance) -> Resources {
        let defaults = self.defaults_on(instance.primary);
        defaults.map(|defaults| Resources::of(defaults, instance)).unwrap_or_default()
    }

    fn describe_share_of_bin(&self, project: &ProjectName, kind: QuotaKind) -> String {
        let instances = self.instances_in_project(project).into_iter();
        let instances = instances.filter(|instance| instance.deleted.is_some());
        let disks = self.deleted_disks_in(project).map(|(_, size)| size);
        let in_bin: Resources = instances.map(|one| self.resources_of(one)).chain(disks).sum();
        match in_bin.get(kind) {
            0 => String::new(),
            amount => format!("; purging its part of the bin would free {amount}"),
        }
    }

    /// Each disk in the bin counts for the instance that it was taken from.
    fn deleted_disks_in(
        &self,
        project: &ProjectName,
    ) -> impl Iterator<Item = (InstanceUuid, Resources)> {
        let disks = self.detached.values();
        let disks = disks.filter(move |one| self.project_of_deleted_disk(one) == Some(project));
        disks.map(|one| (one.disk.instance, Resources::of_disk(one.disk.size)))
    }

    fn usage_by_instance(&self, project: &ProjectName) -> BTreeMap<InstanceUuid, Resources> {
        let mut usage = BTreeMap::<InstanceUuid, Resources>::new();
        for instance in self.instances_in_project(project) {
            usage.insert(instance.uuid, self.resources_of(instance));
        }
        for (owner, size) in self.deleted_disks_in(project) {
            let counted = usage.entry(owner).or_default();
            *counted = [*counted, size].into_iter().sum();
        }
        let jobs = self.unfinished.iter().filter_map(|job| self.jobs.get(job));
        let ops = jobs.flat_map(|job| &job.ops).filter(|op| !op.status.is_final());
        let claims = ops.filter_map(|op| op.plan.as_ref()).flat_map(|plan| &plan.claims);
        for claim in claims.filter(|claim| claim.project == *project) {
            let counted = usage.entry(claim.instance).or_default();
            *counted = counted.max(claim.resources);
        }
        usage
    }
}
