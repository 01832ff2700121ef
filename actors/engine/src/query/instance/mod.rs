//! Query fields of instances, and lookup of instances by name.
//!
//! The columns are defined in one file per subject and listed here. In addition to Ganeti's fields
//! there are `disk.modes` and `disk.logical_ids` for `gnt-instance info`, which Ganeti obtains in
//! another way. The parameters of hypervisors that are not implemented yet have columns without
//! values, as in a Ganeti cluster on which those hypervisors are not enabled.

mod details;
mod devices;
mod health;
mod machine;
mod params;
mod pending;
mod settings;
mod status;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gantry_model::config::disks::DiskProblem;
use gantry_model::config::{Disk, Instance};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::query::{InstanceStatus, TableCursor, unique_nice_key};

pub use self::details::{get_instances, instance_details};
pub use self::health::disconnected_instances;
pub use self::status::console_info;
use super::column::{Columns, LiveData, Names};
use super::instances_by_node::InstancesByNode;
use super::page::{Row, Rows, last_key};
use crate::observed::ObservedState;
use crate::state::{ClusterState, not_found_fault};

pub(super) const COLUMNS: Columns<Instance> = Columns {
    tables: &[
        status::COLUMNS,
        devices::COLUMNS,
        devices::INDEXED_COLUMNS,
        machine::COLUMNS,
        params::COLUMNS,
        health::COLUMNS,
        pending::COLUMNS,
        settings::COLUMNS,
        tasks::COLUMNS,
    ],
    aliases: &[
        ("vcpus", "be/vcpus"),
        ("be/memory", "be/maxmem"),
        ("sda_size", "disk.size/0"),
        ("sdb_size", "disk.size/1"),
        ("mac", "nic.mac/0"),
        ("ip", "nic.ip/0"),
        ("bridge", "nic.bridge/0"),
        ("nic_mode", "nic.mode/0"),
        ("nic_link", "nic.link/0"),
        ("nic_network", "nic.network/0"),
    ],
};

/// Calls `read` with the reports of the nodes, which are all that an instance's status depends on.
fn with_live_data<T>(observed: &ObservedState, read: impl FnOnce(LiveData<'_>) -> T) -> T {
    let jobs = &BTreeMap::new();
    let instances_by_node = &InstancesByNode::default();
    read(LiveData { observed, jobs, archived: &[], locks: &[], cluster: None, instances_by_node })
}

/// Returns the instances that should be running but that their nodes report as down.
#[must_use]
pub fn down_instances(state: &ClusterState, observed: &ObservedState) -> BTreeSet<InstanceUuid> {
    with_live_data(observed, |live| {
        let is_down = |instance: &&Arc<Instance>| status::is_down(state, live, instance);
        state.instances.values().filter(is_down).map(|instance| instance.uuid).collect()
    })
}

/// Returns the status that lists show for an instance, or `None` if it is unknown.
#[must_use]
pub fn instance_status(
    state: &ClusterState,
    observed: &ObservedState,
    instance: &Instance,
) -> Option<InstanceStatus> {
    with_live_data(observed, |live| status::status(state, live, instance))
}

/// The problems that nodes report for an instance. Queries show the same information.
#[derive(Clone, Debug)]
pub struct InstanceProblems<'a> {
    /// The instance should be running but is not (`ERROR_down`).
    pub is_down: bool,
    /// The instance is running but should not be (`ERROR_up`).
    pub is_unexpectedly_up: bool,
    /// The nodes other than the primary that run the instance.
    pub wrong_nodes: Vec<NodeUuid>,
    /// The unhealthy disks.
    pub disk_problems: Vec<(&'a Disk, DiskProblem)>,
}

/// Returns the problems of an instance. Only reports from connected nodes count.
#[must_use]
pub fn instance_problems<'a>(
    state: &'a ClusterState,
    observed: &'a ObservedState,
    instance: &'a Instance,
) -> InstanceProblems<'a> {
    let status = if observed.awaits_first_report(instance.primary) {
        None
    } else {
        instance_status(state, observed, instance)
    };
    let troubles = health::disk_problems(state, observed, instance).into_iter().flatten();
    InstanceProblems {
        is_down: status == Some(InstanceStatus::ErrorDown),
        is_unexpectedly_up: status == Some(InstanceStatus::ErrorUp),
        wrong_nodes: with_live_data(observed, |live| {
            status::wrong_nodes(state, live, instance).collect()
        }),
        disk_problems: troubles.filter_map(|(disk, trouble)| Some((disk, trouble?))).collect(),
    }
}

pub(super) fn rows<'a>(
    state: &'a ClusterState,
    names: Names<'a>,
    from: Option<&'a TableCursor>,
) -> Rows<'a, Instance> {
    if names.is_empty() {
        let instances = state.instances.values().map(Arc::as_ref);
        let instances = instances.filter(|instance| instance.deleted.is_none());
        let rank = |instance: &'a Instance| unique_nice_key(instance.name.as_str());
        return Rows::sorted(instances, last_key(from).map(unique_nice_key), rank, |instance| {
            instance.name.to_string()
        });
    }
    Rows::by_name(names, from, |(_, name)| match state.find_instance(name) {
        // For a client that knows it by its UUID, an instance in the bin is gone.
        Ok(instance) if instance.deleted.is_some() && instance.name.as_str() != name => {
            Err(not_found_fault("Instance", name))
        }
        Ok(instance) => Ok(Row::Found(instance.as_ref())),
        Err(fault) if fault.code == FaultCode::UnknownEntity => {
            Err(not_found_fault("Instance", name))
        }
        Err(fault) => Err(fault),
    })
}
