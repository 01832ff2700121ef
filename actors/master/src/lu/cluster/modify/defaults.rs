//! Other defaults of parameters, and another policy of instances.

use gantry_engine::state::ClusterState;
use gantry_model::deltas::ClusterChange;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::objects::{Cluster, DiskTemplate, InstancePolicy, NicParams};
use gantry_model::opcodes::ClusterSetParams;
use gantry_model::params::{BackendParams, HypervisorDefaults};
use serde::{Deserialize, Serialize};

use crate::lu::instance::violations;

/// Most instances that are named; the others are counted.
const NAMED_MAX: usize = 20;

/// The values that replace those of the cluster.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Defaults {
    hvparams: Option<Box<HypervisorDefaults>>,
    beparams: Option<BackendParams>,
    nicparams: Option<NicParams>,
    policy: Option<InstancePolicy>,
}

impl Defaults {
    /// The values that the opcode asks for, and lines for the job's log.
    ///
    /// # Errors
    /// When a value is wrong, or an instance could not have it.
    pub(super) fn wanted(
        op: &ClusterSetParams,
        state: &ClusterState,
        cluster: &Cluster,
    ) -> Result<(Self, Vec<String>), Fault> {
        let hvparams = op.hvparams.as_ref().map(|change| change.over(&cluster.hvparams));
        if let Some(params) = &hvparams {
            params.check().map_err(refused)?;
        }
        let beparams = op.beparams.as_ref().map(|change| change.over(&cluster.beparams));
        if let Some(name) = beparams.as_ref().and_then(BackendParams::nothing) {
            return Err(refused(format!("backend parameter {name} must not be 0")));
        }
        if let Some(be) = beparams.as_ref().filter(|be| be.minmem > be.maxmem) {
            let text =
                format!("beparams: minmem {} MiB is more than maxmem {} MiB", be.minmem, be.maxmem);
            return Err(refused(text));
        }
        let nicparams = op.nicparams.as_ref().map(|change| change.over(&cluster.nicparams));
        if let Some(params) = &nicparams {
            params.check(None, false).map_err(refused)?;
            check_interfaces(state, params)?;
        }
        let templates = op.ipolicy.iter().flat_map(|change| &change.disk_templates).flatten();
        check_templates(cluster, templates)?;
        let policy = op.ipolicy.as_ref().map(|change| change.over(&cluster.policy));
        let policy = policy.transpose().map_err(refused)?;
        let lines = match &policy {
            Some(policy) => newly_violating(state, cluster, policy),
            None => Vec::new(),
        };
        let hvparams = hvparams.map(Box::new);
        Ok((Self { hvparams, beparams, nicparams, policy }, lines))
    }

    pub(super) fn put_into(&self, change: ClusterChange) -> ClusterChange {
        ClusterChange {
            hvparams: self.hvparams.clone(),
            beparams: self.beparams.clone(),
            nicparams: self.nicparams.clone(),
            policy: self.policy.clone(),
            ..change
        }
    }
}

fn refused(why: impl ToString) -> Fault {
    Fault::new(FaultCode::WrongInput, why.to_string())
}

/// An interface without a mode or link of its own gets the new one.
fn check_interfaces(state: &ClusterState, defaults: &NicParams) -> Result<(), Fault> {
    for instance in state.instances.values() {
        for (number, nic) in instance.nics.iter().enumerate() {
            nic.nicparams.over(defaults).check(nic.ip, true).map_err(|error| {
                let name = &instance.name;
                refused(format!(
                    "Cannot apply the change: interface {number} of instance {name} would become \
                     invalid: {error}"
                ))
            })?;
        }
    }
    Ok(())
}

fn check_templates<'a>(
    cluster: &Cluster,
    allowed: impl Iterator<Item = &'a DiskTemplate>,
) -> Result<(), Fault> {
    let is_off = |template: &&DiskTemplate| !cluster.enabled_disk_templates.contains(template);
    let off: Vec<&str> = allowed.filter(is_off).map(|template| template.as_str()).collect();
    if off.is_empty() {
        return Ok(());
    }
    let text = "The following disk templates are allowed by the ipolicy, but not enabled on the \
                cluster";
    Err(refused(format!("{text}: {}", off.join(", "))))
}

/// Existing instances stay as they are. Those that break only the new policy are named.
fn newly_violating(
    state: &ClusterState,
    cluster: &Cluster,
    policy: &InstancePolicy,
) -> Vec<String> {
    let breaks = |policy, instance| !violations(policy, cluster, instance).is_empty();
    let names: Vec<&str> = (state.instances.values())
        .filter(|instance| breaks(policy, instance) && !breaks(&cluster.policy, instance))
        .map(|instance| instance.name.as_str())
        .collect();
    if names.is_empty() {
        return Vec::new();
    }
    let n_more = names.len().saturating_sub(NAMED_MAX);
    let named = names[..names.len() - n_more].join(", ");
    let more = if n_more > 0 { format!(" and {n_more} more") } else { String::new() };
    vec![format!(
        " - WARNING: After the ipolicy change the following instances violate them: {named}{more}"
    )]
}
