//! Finds the few instances that frequent checks are about, without a visit to all of them.

use std::net::IpAddr;
use std::sync::Arc;

use gantry_model::config::AdminState;
use gantry_model::config::{Instance, Nic};
use gantry_model::ids::InstanceUuid;
use gantry_model::names::ProjectName;
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use uuid::Uuid;

use crate::state::ClusterState;

/// An index of the instances as of the last applied entry.
///
/// It only saves time: a reader first adds whatever has changed since. It is therefore not stored,
/// and does not count when states are compared.
#[derive(Clone, Default)]
pub struct InstanceIndex {
    /// The instances that the other fields were derived from.
    instances: OrdMap<InstanceUuid, Arc<Instance>>,
    /// The addresses of all NICs. Instances on different links may have the same address.
    addresses: OrdSet<(IpAddr, InstanceUuid)>,
    with_former_addresses: OrdSet<InstanceUuid>,
    with_secondary: OrdSet<InstanceUuid>,
    with_async_replica: OrdSet<InstanceUuid>,
    with_snapshot_schedule: OrdSet<InstanceUuid>,
    deleted: OrdSet<InstanceUuid>,
    suspended: OrdSet<InstanceUuid>,
    projects: OrdSet<(ProjectName, InstanceUuid)>,
}

impl ClusterState {
    /// Returns the instances that have a NIC with this address, ordered by UUID.
    #[must_use]
    pub fn instances_with_address(&self, ip: IpAddr) -> Vec<&Instance> {
        let index = self.current_instance_index();
        let first = (ip, InstanceUuid(Uuid::nil()));
        let last = (ip, InstanceUuid(Uuid::max()));
        self.look_up_instances(index.addresses.range(first..=last).map(|(_, uuid)| *uuid))
    }

    /// Returns the instances whose guests may still use an address that they have given up, ordered
    /// by UUID.
    #[must_use]
    pub fn instances_with_former_addresses(&self) -> Vec<&Instance> {
        let index = self.current_instance_index();
        self.look_up_instances(index.with_former_addresses.iter().copied())
    }

    /// Returns the instances that have a secondary node, ordered by UUID.
    pub(crate) fn instances_with_secondary(&self) -> Vec<&Instance> {
        let index = self.current_instance_index();
        self.look_up_instances(index.with_secondary.iter().copied())
    }

    /// Returns the instances that have an asynchronous replica, ordered by UUID.
    #[must_use]
    pub fn instances_with_async_replica(&self) -> Vec<&Instance> {
        let index = self.current_instance_index();
        self.look_up_instances(index.with_async_replica.iter().copied())
    }

    /// Returns the instances that have an active snapshot schedule, ordered by UUID.
    pub(crate) fn instances_with_snapshot_schedule(&self) -> Vec<&Instance> {
        let index = self.current_instance_index();
        self.look_up_instances(index.with_snapshot_schedule.iter().copied())
    }

    /// Returns the instances in the bin, ordered by UUID.
    #[must_use]
    pub fn deleted_instances(&self) -> Vec<&Instance> {
        let index = self.current_instance_index();
        self.look_up_instances(index.deleted.iter().copied())
    }

    /// Returns the instances that are suspended to disk, ordered by UUID.
    #[must_use]
    pub fn suspended_instances(&self) -> Vec<&Instance> {
        let index = self.current_instance_index();
        self.look_up_instances(index.suspended.iter().copied())
    }

    /// Returns the instances of a project, ordered by UUID.
    pub(crate) fn instances_in_project(&self, project: &ProjectName) -> Vec<&Instance> {
        let index = self.current_instance_index();
        let first = (project.clone(), InstanceUuid(Uuid::nil()));
        let last = (project.clone(), InstanceUuid(Uuid::max()));
        self.look_up_instances(index.projects.range(first..=last).map(|(_, uuid)| *uuid))
    }

    fn current_instance_index(&self) -> InstanceIndex {
        let mut index = self.instance_index.clone();
        index.update(&self.instances);
        index
    }

    fn look_up_instances(&self, uuids: impl Iterator<Item = InstanceUuid>) -> Vec<&Instance> {
        uuids.filter_map(|uuid| self.instances.get(&uuid)).map(Arc::as_ref).collect()
    }
}

impl InstanceIndex {
    /// Visits only the instances that have changed since the last update.
    pub(in crate::state) fn update(&mut self, instances: &OrdMap<InstanceUuid, Arc<Instance>>) {
        if self.instances.ptr_eq(instances) {
            return;
        }
        let before = std::mem::replace(&mut self.instances, instances.clone());
        for item in before.diff(instances) {
            match item {
                DiffItem::Add(uuid, new) => self.insert(*uuid, new),
                DiffItem::Remove(uuid, old) => self.remove(*uuid, old),
                DiffItem::Update { old: (uuid, old), new: (_, new) } => {
                    self.remove(*uuid, old);
                    self.insert(*uuid, new);
                }
            }
        }
    }

    fn insert(&mut self, uuid: InstanceUuid, instance: &Instance) {
        for ip in instance.reserved_nics().flat_map(Nic::addresses) {
            self.addresses.insert((ip, uuid));
        }
        if !instance.former_addresses.is_empty() {
            self.with_former_addresses.insert(uuid);
        }
        if let Some(project) = &instance.settings.project {
            self.projects.insert((project.clone(), uuid));
        }
        if instance.deleted.is_some() {
            self.deleted.insert(uuid);
        }
        if instance.suspension.is_some() {
            self.suspended.insert(uuid);
        }
        if instance.secondary.is_some() {
            self.with_secondary.insert(uuid);
        }
        if instance.async_replica.is_some() {
            self.with_async_replica.insert(uuid);
        }
        if has_active_snapshot_schedule(instance) {
            self.with_snapshot_schedule.insert(uuid);
        }
    }

    fn remove(&mut self, uuid: InstanceUuid, instance: &Instance) {
        for ip in instance.reserved_nics().flat_map(Nic::addresses) {
            self.addresses.remove(&(ip, uuid));
        }
        if let Some(project) = &instance.settings.project {
            self.projects.remove(&(project.clone(), uuid));
        }
        self.with_former_addresses.remove(&uuid);
        self.with_secondary.remove(&uuid);
        self.deleted.remove(&uuid);
        self.suspended.remove(&uuid);
        self.with_async_replica.remove(&uuid);
        self.with_snapshot_schedule.remove(&uuid);
    }
}

impl PartialEq for InstanceIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for InstanceIndex {}

impl std::fmt::Debug for InstanceIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InstanceIndex").finish_non_exhaustive()
    }
}

/// Whether the instance has a schedule and is marked up. Snapshots of a stopped instance would all
/// be the same, and would displace the useful ones.
#[must_use]
pub fn has_active_snapshot_schedule(instance: &Instance) -> bool {
    instance.settings.snapshots.schedule.is_some() && instance.admin_state == AdminState::Up
}

#[cfg(test)]
mod tests {
    use gantry_model::deltas::ConfigDelta;
    use gantry_model::ids::NicUuid;

    use super::*;
    use crate::state::tests::sample::Log;
    use crate::state::tests::sample::instance;
    use crate::state::tests::sample::instance_id;
    use crate::state::tests::sample::node_id;

    fn address(host: u8) -> IpAddr {
        IpAddr::from([198, 51, 100, host])
    }

    /// Builds instances 1 and 2 with address 1, and instance 3 with address 2.
    fn state_with_addresses() -> ClusterState {
        let mut log = Log::new();
        for (number, host) in [(1, 1), (2, 1), (3, 2)] {
            let nic = Nic {
                ip: Some(address(host)),
                ..Nic::new(
                    NicUuid(instance_id(number).0),
                    format!("aa:00:00:00:00:0{number}").parse().expect("valid"),
                )
            };
            let config = Instance { nics: vec![nic], ..instance(number) };
            log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(config))]);
        }
        log.state
    }

    fn uuids(instances: &[&Instance]) -> Vec<InstanceUuid> {
        instances.iter().map(|instance| instance.uuid).collect()
    }

    #[test]
    fn applying_an_entry_leaves_no_instance_for_a_reader_to_visit() {
        let state = state_with_addresses();
        assert!(state.instance_index.instances.ptr_eq(&state.instances));
    }

    #[test]
    fn an_address_leads_to_all_instances_that_have_it() {
        let state = state_with_addresses();
        assert_eq!(uuids(&state.instances_with_address(address(1))), [1, 2].map(instance_id));
        assert_eq!(uuids(&state.instances_with_address(address(2))), [instance_id(3)]);
        assert!(state.instances_with_address(address(3)).is_empty());
    }

    #[test]
    fn readers_see_changes_that_the_index_has_not_seen() {
        let mut state = state_with_addresses();
        state.instances.remove(&instance_id(1));
        let changed = Arc::make_mut(state.instances.get_mut(&instance_id(2)).expect("added"));
        changed.nics[0].ip = Some(address(2));
        changed.secondary = Some(node_id(2));
        assert!(state.instances_with_address(address(1)).is_empty());
        assert_eq!(uuids(&state.instances_with_address(address(2))), [2, 3].map(instance_id));
        assert_eq!(uuids(&state.instances_with_secondary()), [instance_id(2)]);
    }
}
