//! Master IP handling that the cluster opcodes share.
//!
//! The opcodes only change the settings. A task on the master applies them, and the opcodes wait
//! for that task.

use std::net::IpAddr;

use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, ClusterSettings, MasterIpSettings, host_of};
use gantry_model::deltas::{ClusterChange, ConfigDelta};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{MasterTerm, Serial};
use gantry_model::jobs::steps::Reconciled;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::ClusterSetParams;
use serde::{Deserialize, Serialize};

/// The plan of an opcode that activates or deactivates the master IP.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    serial: Serial,
    settings: MasterIpSettings,
}

/// Plans to keep the master IP down during the master term `off_in`, or up if that is `None`.
///
/// # Errors
/// `WrongState` if there is no cluster or it has no master IP.
pub(super) fn plan_switch(state: &ClusterState, off_in: Option<MasterTerm>) -> Result<Plan, Fault> {
    let cluster = cluster(state)?;
    let settings = MasterIpSettings { off_in, ..cluster.settings.master_ip_settings() };
    if settings.ip.is_none() {
        let text = "the cluster has no master IP; set one with `gantry cluster modify --master-ip`";
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    Ok(Plan { serial: cluster.serial, settings })
}

impl Plan {
    /// Returns steps that store the settings and wait until they are applied. If applying them
    /// fails, the job reports the error and the master keeps retrying.
    pub(super) fn steps(&self, name: &str) -> Vec<Step> {
        let change = ClusterChange { master_ip: Some(self.settings.clone()), ..Default::default() };
        let delta = ConfigDelta::ClusterChange { expected: Some(self.serial), change };
        let record = Step::new("record the requested state", StepAction::change(delta)).settles();
        vec![record, Step::new(name, StepAction::Await(Reconciled::MasterIp))]
    }
}

pub(super) fn cluster(state: &ClusterState) -> Result<&Cluster, Fault> {
    let no_cluster = || Fault::new(FaultCode::WrongState, "there is no cluster");
    state.cluster.as_deref().ok_or_else(no_cluster)
}

/// Returns the master IP settings after OP_CLUSTER_SET_PARAMS, with lines for the job log, or
/// `None` if the opcode does not change them.
pub(super) fn plan_change(
    op: &ClusterSetParams,
    state: &ClusterState,
) -> Result<Option<(MasterIpSettings, Vec<String>)>, Fault> {
    if !op.changes_master_ip() {
        return Ok(None);
    }
    let old = cluster(state)?.settings.master_ip_settings();
    let settings = MasterIpSettings {
        ip: op.master_ip.map_or(old.ip, |choice| choice.ip()),
        netdev: op.master_netdev.clone().or_else(|| old.netdev.clone()),
        netmask: op.master_netmask.or(old.netmask),
        use_external_script: op.use_external_mip_script.unwrap_or(old.use_external_script),
        // As in Ganeti, the address is up after a change.
        off_in: None,
    };
    let input_error = |text: String| Fault::new(FaultCode::WrongInput, text);
    settings.check(ip_version(state)).map_err(|error| input_error(error.to_string()))?;
    if let Some((ip, node)) = settings.ip.and_then(|ip| Some((ip, node_with_ip(state, ip)?))) {
        return Err(input_error(format!(
            "{ip} is the address of node {node} and cannot be the master IP"
        )));
    }
    if let Some(ip) = settings.ip.filter(|ip| old.ip != Some(*ip))
        && let Some(user) = state.instances_with_address(ip).first()
    {
        return Err(input_error(format!(
            "{ip} is the address of instance {} and cannot be the master IP",
            user.name
        )));
    }
    let lines = describe_changes(&old, &settings);
    Ok(Some((settings, lines)))
}

/// Returns the name of the node whose primary or secondary address is `ip`.
fn node_with_ip(state: &ClusterState, ip: IpAddr) -> Option<&str> {
    let has_ip = |address: &str| host_of(address).parse() == Ok(ip);
    let mut nodes = state.nodes.values();
    let node = nodes.find(|node| has_ip(&node.address) || node.secondary_ip == Some(ip))?;
    Some(node.name.as_str())
}

/// Returns the IP version (4 or 6) of the nodes' primary addresses.
fn ip_version(state: &ClusterState) -> u8 {
    let settings: Option<&ClusterSettings> =
        state.cluster.as_ref().map(|cluster| &cluster.settings);
    let from_addresses = || {
        let is_v6 = |address: &str| host_of(address).contains(':');
        if state.nodes.values().any(|node| is_v6(&node.address)) { 6 } else { 4 }
    };
    settings.and_then(|settings| settings.primary_ip_version).unwrap_or_else(from_addresses)
}

/// Describes the changes for the job log, in Ganeti's words where it has a message.
fn describe_changes(old: &MasterIpSettings, settings: &MasterIpSettings) -> Vec<String> {
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "none".to_owned());
    let ip = |settings: &MasterIpSettings| or_none(settings.ip.map(|ip| ip.to_string()));
    let netdev = |settings: &MasterIpSettings| or_none(settings.netdev.clone());
    let mut lines = Vec::new();
    if old.ip != settings.ip {
        lines.push(format!("Changing the master IP from {} to {}", ip(old), ip(settings)));
    }
    if old.netdev != settings.netdev {
        let from = netdev(old);
        let to = netdev(settings);
        lines.push(format!("Changing master_netdev from {from} to {to}"));
    }
    if let Some(netmask) = settings.netmask.filter(|_| old.netmask != settings.netmask) {
        lines.push(format!("Changing master IP netmask to {netmask}"));
    }
    lines
}

/// Returns a step that waits until the new settings are applied. As in Ganeti, a failure is only a
/// warning, because the configuration has already changed.
pub(super) fn await_step() -> Step {
    Step::new("move the master IP", StepAction::Await(Reconciled::MasterIp)).may_fail()
}

#[cfg(test)]
mod tests;
