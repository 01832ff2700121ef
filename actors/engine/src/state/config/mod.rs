//! Applies configuration changes to the cluster state.

mod merge;
mod tags;

use std::sync::Arc;

use gantry_model::config::job_filters::{FILTERS_MAX, JobFilter};
use gantry_model::config::{
    AdminState, Cluster, DiskDamage, Instance, JoinTokenRecord, Node, NodeChange, NodeRole,
    OpenMigration, WatcherPause,
};
use gantry_model::deltas::{ClusterChange, ConfigDelta, Hardware, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid, RunEpoch, Serial};
use gantry_model::params::PrivateParams;
use gantry_model::units::{MiB, Timestamp};

use super::find::refuse;
use super::instances::saved_memory::change_outdates;
use super::{ClusterState, not_known_fault};

impl ClusterState {
    /// Applies all changes atomically.
    pub(super) fn change_config(
        &mut self,
        deltas: &[ConfigDelta],
        at: Timestamp,
    ) -> Result<(), Fault> {
        self.check_active()?;
        self.check_deltas_for_ganeti(deltas)?;
        let mut changed = self.clone();
        for delta in deltas {
            changed.release_from_bin(delta);
            changed.apply_delta(delta, at)?;
            changed.refresh_links_after(delta);
            changed.track_owner(delta);
        }
        for delta in deltas {
            changed.check_inserted_isos(self, delta)?;
            changed.track_replicas(self, delta, at);
            changed.track_writers(delta);
            changed.update_allowances(self, delta);
            changed.update_provenance(self, delta);
        }
        changed.maintain_private_networks(self, deltas, at)?;
        *self = changed;
        Ok(())
    }

    fn apply_delta(&mut self, delta: &ConfigDelta, at: Timestamp) -> Result<(), Fault> {
        match delta {
            ConfigDelta::ClusterDestroy => self.destroy(),
            ConfigDelta::ClusterHandOver { successor, expected, epochs } => {
                self.merge_into(successor, *expected, epochs)
            }
            ConfigDelta::Adoption(change) => self.change_adoption(change),
            ConfigDelta::NodeAdd(node) => self.add_node(node),
            ConfigDelta::NodeRemove { node } => self.remove_node(*node),
            ConfigDelta::NodeChange { node, expected, change } => {
                self.change_node(*node, *expected, change, at)
            }
            ConfigDelta::FenceSecrets { node, secrets } => self.set_fence_secrets(*node, secrets),
            ConfigDelta::Fencing { node, change } => self.change_fencing(*node, change, at),
            ConfigDelta::GroupRename { group, name } => self.rename_group(*group, name, at),
            ConfigDelta::NodeAssign { node, group } => self.assign_node(*node, *group, at),
            ConfigDelta::GroupAdd(group) => self.add_group(group),
            ConfigDelta::GroupSet { group, settings } => {
                self.change_group(*group, at, |group| group.settings.clone_from(settings))
            }
            ConfigDelta::GroupRemove { group } => self.remove_group(*group),
            ConfigDelta::NetworkSet { expected, network } => {
                self.set_network(*expected, network, at)
            }
            ConfigDelta::NetworkConnect { network, group, params } => {
                self.connect_network(*network, *group, params.as_ref(), at)
            }
            ConfigDelta::NetworkRemove { network } => self.remove_network(*network, at),
            ConfigDelta::AddressesReserve { instance, addresses } => {
                self.reserve_addresses(*instance, addresses.iter().copied())
            }
            ConfigDelta::AddressesRelease { instance, addresses } => {
                self.release_addresses(*instance, addresses.iter().copied());
                Ok(())
            }
            ConfigDelta::PortsReserve { instance, ports } => {
                self.reserve_ports(*instance, ports.iter().copied())
            }
            ConfigDelta::PortsRelease { instance, ports } => {
                self.release_ports(*instance, ports.iter().copied());
                Ok(())
            }
            ConfigDelta::FilterSet(filter) => self.set_filter(filter),
            ConfigDelta::FilterRemove { filter } => (self.filters.remove(filter).map(drop))
                .ok_or_else(|| not_known_fault("Filter", &filter.to_string())),
            ConfigDelta::Notification(change) => self.change_notifications(change, at),
            ConfigDelta::Account(change) => self.change_accounts(change, at),
            ConfigDelta::SecondFactor(change) => self.change_second_factor(change, at),
            ConfigDelta::Acme(change) => self.change_acme(change, at),
            ConfigDelta::Image(change) => self.change_images(change),
            ConfigDelta::RuleSet { name, rules } => self.set_rule_set(name, rules.as_deref()),
            ConfigDelta::PciPool { name, pool } => self.set_pci_pool(name, pool.as_ref()),
            ConfigDelta::Repository(change) => self.change_repositories(change),
            ConfigDelta::OsPrivate { os, parameters } => self.set_os_private(os, parameters),
            ConfigDelta::JobsSubmit(jobs) => self.submit_follow_ups(jobs, at),
            ConfigDelta::ClusterSet { expected, cluster } => {
                self.change_cluster(Some(*expected), at, |current| {
                    replace_settings(current, cluster);
                })
            }
            ConfigDelta::ClusterChange { expected, change } => {
                self.change_cluster(*expected, at, |cluster| {
                    apply_cluster_change(cluster, change, at);
                })
            }
            ConfigDelta::TokenIssue(token) => self.issue_token(token, at),
            ConfigDelta::TokenRedeem { secret_hash, key_hash } => {
                self.redeem_token(secret_hash, key_hash, at)
            }
            ConfigDelta::Trust(change) => self.change_trust(change),
            ConfigDelta::InstanceAdd(instance) => self.add_instance(instance),
            ConfigDelta::MemoryCheck { node, limit } => self.check_memory(*node, *limit),
            ConfigDelta::Expect(expectation) => self.check_expectation(expectation),
            ConfigDelta::Request(request) => self.claim_request(*request),
            ConfigDelta::InstanceRemove { instance } => self.remove_instance(*instance),
            ConfigDelta::DiskDetach(detached) => self.detach_disk(detached),
            ConfigDelta::Replicas { disk, update } => self.update_replicas(*disk, update, at),
            ConfigDelta::RecoveryPoint { instance, point } => {
                self.set_recovery_point(*instance, point.as_ref())
            }
            ConfigDelta::DiskAttach { disk } => self.attach_disk(*disk),
            ConfigDelta::Tags { object, add, remove } => self.change_tags(*object, add, remove, at),
            ConfigDelta::InstanceChange { instance, expected, change } => {
                self.change_instance(*instance, *expected, change, at)
            }
        }
    }

    fn set_os_private(&mut self, os: &str, parameters: &PrivateParams) -> Result<(), Fault> {
        self.os_private.remove(os);
        if parameters.names().next().is_some() {
            self.os_private.insert(os.to_owned(), parameters.clone());
        }
        Ok(())
    }

    fn set_fence_secrets(&mut self, node: NodeUuid, secrets: &PrivateParams) -> Result<(), Fault> {
        self.fence_secrets.remove(&node);
        if !secrets.is_empty() {
            self.fence_secrets.insert(node, secrets.clone());
        }
        Ok(())
    }

    fn destroy(&mut self) -> Result<(), Fault> {
        if !self.instances.is_empty() {
            return refuse(FaultCode::WrongState, "the cluster still has instances");
        }
        self.check_no_detached_disks(None)?;
        self.destroyed = true;
        Ok(())
    }

    fn add_node(&mut self, node: &Node) -> Result<(), Fault> {
        if self.node_names.contains_key(&node.name) {
            let text = format!("node {} is already in the cluster", node.name);
            return refuse(FaultCode::AlreadyExists, text);
        }
        if self.nodes.contains_key(&node.uuid) {
            let text = format!("a node with id {} is already in the cluster", node.uuid);
            return refuse(FaultCode::AlreadyExists, text);
        }
        self.node_names.insert(node.name.clone(), node.uuid);
        self.nodes.insert(node.uuid, Arc::new(node.clone()));
        Ok(())
    }

    /// Removes a node and its join token. A removed node needs a new token to rejoin.
    fn remove_node(&mut self, uuid: NodeUuid) -> Result<(), Fault> {
        let Some(node) = self.nodes.get(&uuid) else {
            return refuse(FaultCode::UnknownEntity, format!("node {uuid} does not exist"));
        };
        let uses_node = |instance: &&Arc<Instance>| {
            instance.nodes().chain(instance.replica_node()).any(|other| other == uuid)
        };
        if let Some(instance) = self.instances.values().find(uses_node) {
            let text = format!("instance {} is still on node {}", instance.name, node.name);
            return refuse(FaultCode::WrongState, text);
        }
        self.check_no_detached_disks(Some(uuid))?;
        let name = node.name.clone();
        self.node_names.remove(&name);
        self.nodes.remove(&uuid);
        self.fence_secrets.remove(&uuid);
        self.remove_tokens(|token| token.node == uuid);
        self.forget_image_copies(uuid);
        self.forget_pci_devices(uuid);
        self.clear_pending_renewal(uuid);
        self.revoke(uuid.into());
        Ok(())
    }

    /// Changes a node. The master must remain a candidate. That is checked here because a takeover
    /// may have happened since the change was planned.
    pub(super) fn change_node(
        &mut self,
        uuid: NodeUuid,
        expected: Option<Serial>,
        change: &NodeChange,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let master = self.master;
        let Some(node) = self.nodes.get_mut(&uuid) else {
            return refuse(FaultCode::UnknownEntity, format!("node {uuid} does not exist"));
        };
        if expected.is_some_and(|expected| expected != node.serial) {
            let text = format!("node {} has changed meanwhile, retry the operation", node.name);
            return Err(Fault::new(FaultCode::WrongState, text).into_retryable());
        }
        let demotes = change.role.is_some_and(|role| role != NodeRole::Candidate);
        if master == Some(uuid) && (demotes || change.master_capable == Some(false)) {
            let text = format!("node {} is the master and must remain a candidate", node.name);
            return refuse(FaultCode::WrongState, text);
        }
        let node = Arc::make_mut(node);
        let was_candidate = node.role() == NodeRole::Candidate;
        let was_raft_member = node.should_be_raft_member();
        change.apply_to(node);
        node.serial = node.serial.next();
        node.mtime = at;
        let is_candidate = node.role() == NodeRole::Candidate;
        if (was_candidate && !is_candidate) || (was_raft_member && !node.should_be_raft_member()) {
            // Copies of the node's keys must not outlive its privileges.
            self.revoke(uuid.into());
        }
        Ok(())
    }

    fn set_filter(&mut self, filter: &JobFilter) -> Result<(), Fault> {
        let stored = JobFilter { watermark: self.last_job, ..filter.clone() };
        self.filters.insert(filter.uuid, Arc::new(stored));
        if self.filters.len() > FILTERS_MAX {
            let text = format!("a cluster can have at most {FILTERS_MAX} filters");
            return refuse(FaultCode::InsufficientResources, text);
        }
        Ok(())
    }

    fn change_cluster(
        &mut self,
        expected: Option<Serial>,
        at: Timestamp,
        change: impl FnOnce(&mut Cluster),
    ) -> Result<(), Fault> {
        let Some(cluster) = &mut self.cluster else {
            return refuse(FaultCode::WrongState, "there is no cluster");
        };
        if expected.is_some_and(|expected| expected != cluster.serial) {
            let text = "the cluster has changed meanwhile, retry the operation";
            return Err(Fault::new(FaultCode::WrongState, text).into_retryable());
        }
        let cluster = Arc::make_mut(cluster);
        change(cluster);
        cluster.serial = cluster.serial.next();
        cluster.mtime = at;
        Ok(())
    }

    pub(super) fn remove_tokens(&mut self, should_remove: impl Fn(&JoinTokenRecord) -> bool) {
        let hashes: Vec<String> = self
            .tokens
            .iter()
            .filter(|(_, token)| should_remove(token.as_ref()))
            .map(|(hash, _)| hash.clone())
            .collect();
        for hash in hashes {
            self.tokens.remove(&hash);
        }
    }

    /// Issues a join token. It also removes expired tokens and older tokens for the same node name,
    /// so there are never more tokens than nodes being added.
    fn issue_token(&mut self, token: &JoinTokenRecord, at: Timestamp) -> Result<(), Fault> {
        match (self.node_names.get(&token.node_name), &token.readd) {
            (Some(_), None) => {
                let text = format!("node {} is already in the cluster", token.node_name);
                return refuse(FaultCode::AlreadyExists, text);
            }
            (existing, Some(_)) if existing != Some(&token.node) => {
                let text = format!("node {} is not in the cluster any more", token.node_name);
                return refuse(FaultCode::UnknownEntity, text);
            }
            _ => {}
        }
        let is_candidate =
            |node| self.nodes.get(node).is_some_and(|node| node.role() == NodeRole::Candidate);
        if let Some(node) = token.shown_to.iter().find(|node| !is_candidate(*node)) {
            let text = format!("node {node} is not a master candidate any more");
            return Err(Fault::new(FaultCode::WrongState, text).into_retryable());
        }
        self.remove_tokens(|old| old.has_expired(at) || old.node_name == token.node_name);
        self.tokens.insert(token.secret_hash.clone(), Arc::new(token.clone()));
        Ok(())
    }

    fn redeem_token(
        &mut self,
        secret_hash: &str,
        key_hash: &str,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let Some(token) = self.tokens.get_mut(secret_hash) else {
            return refuse(FaultCode::Forbidden, "the join token is not known to this cluster");
        };
        if token.has_expired(at) {
            return refuse(FaultCode::Forbidden, "the join token has expired");
        }
        if token.redeemed_by.as_deref().is_some_and(|used_by| used_by != key_hash) {
            return refuse(FaultCode::Forbidden, "the join token has already been used");
        }
        Arc::make_mut(token).redeemed_by = Some(key_hash.to_owned());
        Ok(())
    }

    fn add_instance(&mut self, instance: &Instance) -> Result<(), Fault> {
        if self.instance_names.contains_key(&instance.name) {
            let text = format!("instance {} is already in the cluster", instance.name);
            return refuse(FaultCode::AlreadyExists, text);
        }
        if self.instances.contains_key(&instance.uuid) {
            let text = format!("an instance with id {} is already in the cluster", instance.uuid);
            return refuse(FaultCode::AlreadyExists, text);
        }
        self.check_instance_nodes(instance.primary, instance.secondary)?;
        self.reserve_resources(instance)?;
        self.instance_names.insert(instance.name.clone(), instance.uuid);
        self.instances.insert(instance.uuid, Arc::new(instance.clone()));
        Ok(())
    }

    fn check_memory(&self, node: NodeUuid, limit: MiB) -> Result<(), Fault> {
        if super::nodes::memory::reserved_memory(self, node) <= limit {
            return Ok(());
        }
        let text = format!(
            "not enough memory on node {}: instances that were created or started at the same \
             time have taken it",
            self.name_of_node(node)
        );
        refuse(FaultCode::InsufficientResources, text)
    }

    /// Checks that the nodes exist and are distinct.
    fn check_instance_nodes(
        &self,
        primary: NodeUuid,
        secondary: Option<NodeUuid>,
    ) -> Result<(), Fault> {
        if secondary == Some(primary) {
            let text = format!("node {primary} cannot be primary and secondary of one instance");
            return refuse(FaultCode::WrongState, text);
        }
        let mut nodes = std::iter::once(primary).chain(secondary);
        match nodes.find(|node| !self.nodes.contains_key(node)) {
            Some(node) => refuse(FaultCode::WrongState, format!("node {node} does not exist")),
            None => Ok(()),
        }
    }

    /// Reserves the MAC addresses, ports and IP addresses of an instance. Two concurrent jobs may
    /// have chosen the same one, in which case the second is refused.
    pub(super) fn reserve_resources(&mut self, instance: &Instance) -> Result<(), Fault> {
        for nic in instance.reserved_nics() {
            if self.macs.insert(nic.mac, instance.uuid).is_some() {
                let text = format!("MAC address {} already in use in cluster", nic.mac);
                return refuse(FaultCode::ResourceNotUnique, text);
            }
        }
        self.reserve_ports(instance.uuid, instance.ports())?;
        self.reserve_addresses(instance.uuid, instance.addresses())
    }

    pub(super) fn release_resources(&mut self, instance: &Instance) {
        for nic in instance.reserved_nics() {
            self.macs.remove(&nic.mac);
        }
        self.release_ports(instance.uuid, instance.ports());
        self.release_addresses(instance.uuid, instance.addresses());
    }

    /// Removes an instance. It need not exist, because this is also how an addition is rolled back.
    fn remove_instance(&mut self, uuid: InstanceUuid) -> Result<(), Fault> {
        if let Some(instance) = self.instances.remove(&uuid) {
            self.instance_names.remove(&instance.name);
            self.guests.remove(&uuid);
            self.instance_tasks.remove(&uuid);
            self.recovery_points.remove(&uuid);
            self.release_resources(&instance);
        }
        Ok(())
    }

    fn change_instance(
        &mut self,
        uuid: InstanceUuid,
        expected: Option<Serial>,
        change: &InstanceChange,
        at: Timestamp,
    ) -> Result<(), Fault> {
        if let InstanceChange::Move { primary, secondary, .. } = change {
            self.check_instance_nodes(*primary, *secondary)?;
        }
        self.update_indexes(uuid, change)?;
        let removed_nics = self.find_removed_nics(uuid, change);
        let Some(instance) = self.instances.get_mut(&uuid) else {
            return refuse(FaultCode::UnknownEntity, format!("instance {uuid} does not exist"));
        };
        if let Some(expected) = expected.filter(|expected| *expected != instance.serial) {
            let text = format!(
                "instance {} has changed meanwhile (serial {}, expected {expected}), retry the \
                 operation",
                instance.name, instance.serial
            );
            return Err(Fault::new(FaultCode::WrongState, text).into_retryable());
        }
        let instance = Arc::make_mut(instance);
        for nic in removed_nics {
            instance.grants.record_removed_nic(nic);
        }
        if instance.suspension.is_some() && change_outdates(instance, change) {
            instance.suspension = None;
        }
        let is_offline = |node: &NodeUuid| self.nodes.get(node).is_some_and(|node| node.offline);
        match change {
            // This changes nothing that users see, so the serial number and mtime stay the same.
            InstanceChange::BeginMigration(open) => return begin_migration(instance, *open),
            InstanceChange::AbandonMigration { epoch } => {
                if let Some(open) = &mut instance.open_migration {
                    open.abandoned |= open.epoch == *epoch;
                }
                return Ok(());
            }
            InstanceChange::AdminState(state) => instance.admin_state = *state,
            InstanceChange::Os { os, osparams, osparams_private } => {
                instance.os.clone_from(os);
                instance.osparams.clone_from(osparams);
                instance.osparams_private.clone_from(osparams_private);
            }
            InstanceChange::DiskSize { disk, size, growth } => {
                let Some(found) = instance.disks.iter_mut().find(|found| found.uuid == *disk)
                else {
                    let text = format!("instance {} has no disk {disk}", instance.name);
                    return refuse(FaultCode::UnknownEntity, text);
                };
                found.size = *size;
                found.growth = *growth;
            }
            InstanceChange::DiskDamage { disks, damage } => mark_damage(instance, disks, *damage),
            InstanceChange::Snapshots(snapshots) => instance.snapshots.clone_from(snapshots),
            InstanceChange::AsyncReplica(replica) => instance.async_replica.clone_from(replica),
            InstanceChange::Identity(identity) => instance.machine.identity = *identity,
            InstanceChange::Deleted(deleted) => instance.deleted.clone_from(deleted),
            InstanceChange::Settings(settings) => instance.settings.clone_from(settings),
            InstanceChange::FormerAddresses(former) => instance.former_addresses.clone_from(former),
            InstanceChange::Hardware(hardware) => {
                instance.grants.record_changed_nics(&instance.nics, &hardware.nics);
                set_hardware(instance, hardware.as_ref().clone());
            }
            InstanceChange::Rename { name, disks } => {
                instance.name = name.clone();
                instance.disks = disks.clone();
            }
            InstanceChange::Start { epoch, remember } => {
                raise_epoch(instance, *epoch)?;
                // All online nodes were checked before the start and do not run the guest.
                instance.unstopped.retain(is_offline);
                instance.former_addresses.clear();
                if *remember {
                    instance.admin_state = AdminState::Up;
                }
            }
            InstanceChange::Restore { epoch } => {
                raise_epoch(instance, *epoch)?;
                instance.unstopped.retain(is_offline);
                instance.admin_state = AdminState::Up;
            }
            InstanceChange::Suspension(suspension) => instance.suspension = *suspension,
            InstanceChange::Move { primary, secondary, epoch, stopped } => {
                raise_epoch(instance, *epoch)?;
                instance.unstopped.retain(|node| node != primary && is_offline(node));
                if !stopped {
                    instance.unstopped.insert(instance.primary);
                }
                instance.primary = *primary;
                instance.secondary = *secondary;
            }
        }
        instance.serial = instance.serial.next();
        instance.mtime = at;
        Ok(())
    }

    /// Updates the name index and the reservations for a change of an instance.
    fn update_indexes(&mut self, uuid: InstanceUuid, change: &InstanceChange) -> Result<(), Fault> {
        let lookup = |state: &Self| state.instances.get(&uuid).cloned();
        match change {
            InstanceChange::Hardware(hardware) => {
                let Some(current) = lookup(self) else { return Ok(()) };
                self.check_instance_nodes(current.primary, hardware.secondary)?;
                self.release_resources(&current);
                let nics = hardware.nics.clone();
                let disks = hardware.disks.clone();
                let network_port = hardware.network_port;
                self.reserve_resources(&Instance {
                    nics,
                    disks,
                    network_port,
                    ..Instance::clone(&current)
                })
            }
            InstanceChange::Deleted(deleted) => {
                let Some(current) = lookup(self) else { return Ok(()) };
                self.release_resources(&current);
                let deleted = deleted.clone();
                self.reserve_resources(&Instance { deleted, ..Instance::clone(&current) })
            }
            InstanceChange::AsyncReplica(Some(replica)) => lookup(self).map_or(Ok(()), |current| {
                self.check_instance_nodes(current.primary, Some(replica.node))
            }),
            InstanceChange::Rename { name, .. } => {
                let Some(current) = lookup(self).filter(|instance| instance.name != *name) else {
                    return Ok(());
                };
                if self.instance_names.insert(name.clone(), uuid).is_some() {
                    let text = format!("instance {name} is already in the cluster");
                    return refuse(FaultCode::AlreadyExists, text);
                }
                self.instance_names.remove(&current.name);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Replaces the cluster's settings and keeps its other fields.
fn replace_settings(current: &mut Cluster, new: &Cluster) {
    let Cluster { uuid, ctime, serial, tags, ca_certificate, images, rule_sets, pci_pools, .. } =
        current.clone();
    *current = Cluster {
        uuid,
        ctime,
        serial,
        tags,
        ca_certificate,
        images,
        rule_sets,
        pci_pools,
        ..new.clone()
    };
}

fn apply_cluster_change(cluster: &mut Cluster, change: &ClusterChange, at: Timestamp) {
    if let Some(time) = change.watcher_pause {
        let pause = WatcherPause { since: at, time };
        cluster.settings.watcher_pause = Some(pause).filter(|pause| pause.time.0 > 0);
    }
    if let Some(master_ip) = &change.master_ip {
        cluster.settings.set_master_ip(master_ip);
    }
    if let Some(drained) = change.queue_drained {
        cluster.settings.queue_drained = drained;
    }
}

/// Raises the run epoch, which fences off any guest of an older epoch.
fn raise_epoch(instance: &mut Instance, epoch: RunEpoch) -> Result<(), Fault> {
    check_epoch_above(instance, epoch, instance.run_epoch)?;
    instance.run_epoch = epoch;
    instance.open_migration = instance.open_migration.filter(|open| open.epoch > epoch);
    Ok(())
}

fn mark_damage(instance: &mut Instance, disks: &[DiskUuid], damage: Option<DiskDamage>) {
    for disk in instance.disks.iter_mut().filter(|disk| disks.contains(&disk.uuid)) {
        disk.damage = damage;
    }
}

fn set_hardware(instance: &mut Instance, hardware: Hardware) {
    let Hardware {
        hvparams,
        beparams,
        disk_template,
        disks,
        secondary,
        nics,
        machine,
        network_port,
    } = hardware;
    instance.network_port = network_port;
    instance.hvparams = hvparams;
    instance.beparams = beparams;
    instance.nics = nics;
    instance.machine = machine;
    instance.disk_template = disk_template;
    instance.disks = disks;
    instance.secondary = secondary;
}

/// Reserves the epoch of a migration. No other start may use it, even if the migration fails.
fn begin_migration(instance: &mut Instance, open: OpenMigration) -> Result<(), Fault> {
    check_epoch_above(instance, open.epoch, instance.last_epoch())?;
    instance.open_migration = Some(open);
    Ok(())
}

fn check_epoch_above(instance: &Instance, epoch: RunEpoch, last: RunEpoch) -> Result<(), Fault> {
    if epoch > last {
        return Ok(());
    }
    // Not `StaleToken`, which would tell the job that a newer attempt has replaced it.
    let text = format!("instance {}: epoch {epoch} is not above {last}", instance.name);
    refuse(FaultCode::WrongState, text)
}
