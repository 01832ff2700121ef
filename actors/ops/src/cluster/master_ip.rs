//! What the units on the cluster have to do with the address of the master (rows P63, O14, O15).
//! They change what is set; the reign's own task follows, and they wait for it.

use std::net::IpAddr;

use gantry_engine::state::ClusterState;
use gantry_model::config::{Cluster, ClusterSettings, MasterIpSettings, host_of};
use gantry_model::deltas::{ClusterChange, ConfigDelta};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{ReignId, Serial};
use gantry_model::jobs::steps::{Act, Step};
use gantry_model::opcodes::ClusterSetParams;
use serde::{Deserialize, Serialize};

/// The plan of a unit that takes the address up or down.
#[derive(Serialize, Deserialize)]
pub struct Plan {
    serial: Serial,
    settings: MasterIpSettings,
}

/// Decides that the address is up nowhere in a reign, or is up.
pub(super) fn switch(state: &ClusterState, off_in: Option<ReignId>) -> Result<Plan, Fault> {
    let cluster = cluster(state)?;
    let settings = MasterIpSettings { off_in, ..cluster.settings.of_master_ip() };
    if settings.ip.is_none() {
        let text = "the cluster has no master IP; set one with `gantry cluster modify --master-ip`";
        return Err(Fault::new(FaultCode::WrongState, text));
    }
    Ok(Plan { serial: cluster.serial, settings })
}

impl Plan {
    /// Changes what is set, and waits until it is so. What fails there is told, and tried again by
    /// the master.
    pub(super) fn steps(&self, name: &str) -> Vec<Step> {
        let change = ClusterChange { master_ip: Some(self.settings.clone()), ..Default::default() };
        let delta = ConfigDelta::ClusterChange { expected: Some(self.serial), change };
        let noted = Step::new("record the requested state", Act::change(delta)).settles();
        vec![noted, Step::new(name, Act::AwaitMasterIp)]
    }
}

pub(super) fn cluster(state: &ClusterState) -> Result<&Cluster, Fault> {
    let none = || Fault::new(FaultCode::WrongState, "there is no cluster");
    state.cluster.as_deref().ok_or_else(none)
}

/// What is to be set after OP_CLUSTER_SET_PARAMS, with lines for the job's log; nothing where it
/// says nothing of it.
pub(super) fn modified(
    op: &ClusterSetParams,
    state: &ClusterState,
) -> Result<Option<(MasterIpSettings, Vec<String>)>, Fault> {
    if !op.changes_master_ip() {
        return Ok(None);
    }
    let former = cluster(state)?.settings.of_master_ip();
    let settings = MasterIpSettings {
        ip: op.master_ip.map_or(former.ip, |choice| choice.ip()),
        netdev: op.master_netdev.clone().or_else(|| former.netdev.clone()),
        netmask: op.master_netmask.or(former.netmask),
        use_external_script: op.use_external_mip_script.unwrap_or(former.use_external_script),
        // As in Ganeti, it is up afterwards.
        off_in: None,
    };
    let refused = |text: String| Fault::new(FaultCode::WrongInput, text);
    settings.check(ip_version(state)).map_err(|error| refused(error.to_string()))?;
    if let Some((ip, node)) = settings.ip.and_then(|ip| Some((ip, owner(state, ip)?))) {
        return Err(refused(format!(
            "{ip} is the address of node {node} and cannot be the master IP"
        )));
    }
    let lines = lines(&former, &settings);
    Ok(Some((settings, lines)))
}

/// The node that has an address for itself.
fn owner(state: &ClusterState, ip: IpAddr) -> Option<&str> {
    let has = |address: &str| host_of(address).parse() == Ok(ip);
    let mut nodes = state.nodes.values();
    let node = nodes.find(|node| has(&node.address) || node.secondary_ip == Some(ip))?;
    Some(node.name.as_str())
}

/// Of the nodes' addresses.
fn ip_version(state: &ClusterState) -> u8 {
    let settings: Option<&ClusterSettings> = state.cluster.as_ref().map(|found| &found.settings);
    let of_address = || {
        let is_v6 = |address: &str| host_of(address).contains(':');
        if state.nodes.values().any(|node| is_v6(&node.address)) { 6 } else { 4 }
    };
    settings.and_then(|settings| settings.primary_ip_version).unwrap_or_else(of_address)
}

/// Ganeti's words, where it has some.
fn lines(former: &MasterIpSettings, settings: &MasterIpSettings) -> Vec<String> {
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "none".to_owned());
    let ip = |settings: &MasterIpSettings| or_none(settings.ip.map(|ip| ip.to_string()));
    let netdev = |settings: &MasterIpSettings| or_none(settings.netdev.clone());
    let mut lines = Vec::new();
    if former.ip != settings.ip {
        lines.push(format!("Changing the master IP from {} to {}", ip(former), ip(settings)));
    }
    if former.netdev != settings.netdev {
        let from = netdev(former);
        let to = netdev(settings);
        lines.push(format!("Changing master_netdev from {from} to {to}"));
    }
    if let Some(netmask) = settings.netmask.filter(|_| former.netmask != settings.netmask) {
        lines.push(format!("Changing master IP netmask to {netmask}"));
    }
    lines
}

/// The address follows what was set. A failure is a warning, as in Ganeti: the change is made.
pub(super) fn follow() -> Step {
    Step::new("move the master IP", Act::AwaitMasterIp).may_fail()
}

#[cfg(test)]
mod tests;
