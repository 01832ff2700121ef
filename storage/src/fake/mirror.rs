//! Simulates the replication of fake disks.
//!
//! A write goes to every connected replica. A disconnected replica misses it, and catches up when
//! it reconnects: immediately, unless a test has paused resyncs. As in DRBD, replicas know nothing
//! about each other while their link is cut.

use std::io;

use gantry_model::config::replicas::{DataState, ReplicaStatus};
use gantry_model::config::{MirrorRole, ReplicaProblem};
use gantry_model::ids::DiskUuid;
use serde::{Deserialize, Serialize};

use super::store::{FakeDisk, Transaction};
use crate::contract::mirror::{ObservedReplica, Suspension};

/// The link between the replicas of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FakeLink {
    /// The link works.
    Up,
    /// The link has just failed, and only a replica that is written to notices. With DRBD, the peer
    /// needs up to ten seconds longer.
    Failing,
    /// All replicas know that the link is down.
    Cut,
}

/// The replication state of a fake disk on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FakeReplica {
    /// `None` after the node has lost power.
    pub role: Option<MirrorRole>,
    /// Whether the replica has received all writes.
    pub in_sync: bool,
    /// The reason why the replica cannot reach its peer.
    pub problem: Option<ReplicaProblem>,
    /// Whether the replica was written to while it was disconnected.
    pub is_ahead: bool,
    /// Whether the replica has not noticed the link failure yet.
    pub is_unaware: bool,
    /// Whether the initial sync has not finished.
    pub is_inconsistent: bool,
    /// Whether the replica suspends writes when its link fails.
    pub is_fenced: bool,
    /// Whether writes are currently suspended.
    pub is_suspended: bool,
    /// How many times the link has failed.
    pub n_disconnects: u32,
}

impl FakeReplica {
    /// The problem that the replica has noticed and reports.
    pub(super) fn known_problem(self) -> Option<ReplicaProblem> {
        self.problem.filter(|_| !self.is_unaware)
    }

    fn data(self) -> DataState {
        match (self.is_inconsistent, self.in_sync) {
            (true, _) => DataState::Inconsistent,
            (false, true) => DataState::UpToDate,
            (false, false) => DataState::Outdated,
        }
    }

    /// Whether the replica is primary or shared, so that a guest may be using it.
    #[must_use]
    pub fn is_used(&self) -> bool {
        matches!(self.role, Some(MirrorRole::Primary | MirrorRole::Shared))
    }
}

fn replica(disk: &FakeDisk) -> Option<FakeReplica> {
    disk.replica.filter(|_| disk.is_complete)
}

/// Whether two replicas may be used at the same time.
fn may_both_be_used(here: MirrorRole, there: MirrorRole) -> bool {
    here == MirrorRole::Shared && there == MirrorRole::Shared
}

impl Transaction<'_, '_> {
    /// The replicas of a disk on other nodes.
    fn other_replicas(&self, node: &str, disk: DiskUuid) -> io::Result<Vec<(String, FakeReplica)>> {
        let replicas = self.disks_of(disk)?.into_iter().filter(|other| other.node != node);
        Ok(replicas.filter_map(|other| Some((other.node.clone(), replica(&other)?))).collect())
    }

    /// The replicas on other nodes whose link is up.
    fn connected_peers(
        &self,
        node: &str,
        disk: DiskUuid,
    ) -> io::Result<Vec<(String, FakeReplica)>> {
        let mut replicas = self.other_replicas(node, disk)?;
        replicas.retain(|(_, replica)| replica.problem.is_none());
        Ok(replicas)
    }

    /// When the link is restored, each replica receives the writes that it missed. If both were
    /// written to, they refuse to connect (split brain).
    pub(super) fn set_link(&mut self, disk: DiskUuid, link: FakeLink) -> io::Result<()> {
        let replicas = self.other_replicas("", disk)?;
        let n_ahead = replicas.iter().filter(|(_, replica)| replica.is_ahead).count();
        for (node, _) in replicas {
            self.change_replica(&node, disk, |replica| {
                replica.is_unaware = link == FakeLink::Failing && replica.known_problem().is_none();
                if link == FakeLink::Up {
                    replica.is_suspended = false;
                } else if replica.problem.is_none() {
                    replica.is_suspended = replica.is_fenced && replica.is_used();
                    replica.n_disconnects += 1;
                }
                match (link, n_ahead) {
                    (FakeLink::Up, 2..) => replica.problem = Some(ReplicaProblem::StandAlone),
                    (FakeLink::Up, _) => {
                        replica.in_sync &= n_ahead == 0 || replica.is_ahead;
                        replica.problem = None;
                        replica.is_ahead = false;
                    }
                    _ => replica.problem = Some(ReplicaProblem::Disconnected),
                }
            })?;
        }
        self.sync_replicas(disk)
    }

    pub(super) fn observe(&mut self, node: &str) -> io::Result<Vec<ObservedReplica>> {
        let mut observed = Vec::new();
        for record in self.disks_on(node)? {
            let Some(local) = replica(&record).filter(|local| local.role.is_some()) else {
                continue;
            };
            let disk = record.disk;
            let peers = self.other_replicas(node, disk)?.into_iter().map(|(_, peer)| peer);
            let peers = peers.filter(|peer| peer.role.is_some() && local.known_problem().is_none());
            // While a secondary node is replaced there are three replicas.
            let peer = peers.min_by_key(|peer| peer.in_sync == local.in_sync);
            let is_request = local.is_suspended && !local.is_unaware;
            let status = ReplicaStatus {
                disk,
                data: local.data(),
                peer_data: peer.map(FakeReplica::data),
                is_primary: local.is_used(),
                is_fenced: local.is_fenced,
                is_request,
            };
            let suspension = is_request.then_some(Suspension { disk, id: local.n_disconnects });
            observed.push(ObservedReplica { status, suspensions: Vec::from_iter(suspension) });
        }
        Ok(observed)
    }

    /// Discards this replica's unreplicated writes, which ends a split brain.
    pub(super) fn discard(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        self.change_replica(node, disk, |local| {
            local.role = Some(MirrorRole::Secondary);
            local.is_ahead = false;
        })?;
        self.set_link(disk, FakeLink::Up)
    }

    pub(super) fn simulate_guest_write(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        let local = self.disk(node, disk)?.as_ref().and_then(replica);
        if local.is_some_and(|local| local.is_suspended) {
            return self.change_replica(node, disk, |local| local.is_unaware = false);
        }
        if !local.is_some_and(|local| local.problem.is_some() && local.is_used() && !local.is_ahead)
        {
            return Ok(());
        }
        for (other, _) in self.other_replicas(node, disk)?.iter().filter(|(_, peer)| peer.is_ahead)
        {
            self.record_violation(&format!(
                "a guest uses disk {disk} on {node} without what was written on {other}"
            ))?;
        }
        self.record_write(node, disk)
    }

    /// As in DRBD, a replica is not outdated while it is in use or believes that it is connected.
    pub(super) fn outdate(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        self.change_replica(node, disk, |replica| {
            replica.in_sync &= replica.known_problem().is_none() || replica.is_used();
        })?;
        self.connect(node, disk)
    }

    pub(super) fn change_replica(
        &mut self,
        node: &str,
        disk: DiskUuid,
        change: impl FnOnce(&mut FakeReplica),
    ) -> io::Result<()> {
        self.update_disk(node, disk, |record| {
            if let Some(replica) = &mut record.replica {
                change(replica);
                replica.is_inconsistent &= !replica.in_sync;
                replica.is_fenced &= replica.is_used();
                replica.is_suspended &= replica.is_used();
                record.attached = replica.is_used();
            }
        })
    }

    /// Sets up a replica that has just been created. It is up to date only if it is the source.
    pub(super) fn init_replica(
        &mut self,
        node: &str,
        disk: DiskUuid,
        in_sync: bool,
    ) -> io::Result<()> {
        self.change_replica(node, disk, |replica| {
            *replica = FakeReplica {
                role: Some(MirrorRole::Secondary),
                in_sync,
                is_inconsistent: !in_sync,
                ..FakeReplica::default()
            };
        })?;
        self.sync_replicas(disk)
    }

    /// Resynchronizes every connected, outdated replica from an up-to-date one, if there is one.
    pub(super) fn sync_replicas(&mut self, disk: DiskUuid) -> io::Result<()> {
        let replicas = self.disks_of(disk)?;
        let has_sync_state = |record: &&FakeDisk, in_sync: bool| {
            let connected = replica(record)
                .filter(|replica| replica.role.is_some() && replica.problem.is_none());
            connected.is_some_and(|replica| replica.in_sync == in_sync)
        };
        let Some(source) = replicas.iter().find(|record| has_sync_state(record, true)) else {
            return Ok(());
        };
        if self.syncs_are_paused() {
            return Ok(());
        }
        for outdated in replicas.iter().filter(|record| has_sync_state(record, false)) {
            self.copy_content(source, &outdated.node)?;
            self.change_replica(&outdated.node, disk, |replica| replica.in_sync = true)?;
        }
        Ok(())
    }

    fn copy_content(&mut self, from: &FakeDisk, to: &str) -> io::Result<()> {
        self.update_disk(to, from.disk, |record| {
            record.image.clone_from(&from.image);
            record.wiped = from.wiped;
        })
    }

    /// Sets a replica's role. An unsafe change is applied too, and recorded as a violation.
    pub(super) fn set_role(
        &mut self,
        node: &str,
        disk: DiskUuid,
        role: MirrorRole,
        force: bool,
    ) -> io::Result<()> {
        self.change_replica(node, disk, |replica| replica.role = Some(role))?;
        self.sync_replicas(disk)?;
        if role == MirrorRole::Secondary {
            return Ok(());
        }
        let local = self.disk(node, disk)?.as_ref().and_then(replica);
        let forced = force && local.is_some_and(|replica| !replica.in_sync);
        for (other, peer) in self.other_replicas(node, disk)? {
            let peer_role = peer.role.filter(|_| peer.is_used());
            if let Some(peer_role) =
                peer_role.filter(|peer_role| !may_both_be_used(role, *peer_role))
            {
                let role = role.as_str();
                let peer_role = peer_role.as_str();
                self.record_violation(&format!(
                    "disk {disk} became {role} on {node} while it is {peer_role} on {other}"
                ))?;
            }
            // From now on, the peer misses the writes to this replica.
            if (peer.role.is_none() || forced) && peer.problem.is_none() {
                self.change_replica(&other, disk, |replica| replica.in_sync = false)?;
            }
        }
        if forced {
            self.change_replica(node, disk, |replica| replica.in_sync = true)?;
        }
        self.sync_replicas(disk)
    }

    /// Whether a replica is up to date, or can read from a peer that is.
    pub(super) fn is_usable(&self, node: &str, disk: DiskUuid) -> io::Result<bool> {
        let local = self.disk(node, disk)?.as_ref().and_then(replica);
        if local.is_none_or(|replica| replica.in_sync) {
            return Ok(true);
        }
        let others = self.connected_peers(node, disk)?;
        Ok(others.iter().any(|(_, replica)| replica.role.is_some() && replica.in_sync))
    }

    /// Whether this replica is shared and its peer is in use.
    pub(super) fn is_still_shared(&self, node: &str, disk: DiskUuid) -> io::Result<bool> {
        let local = self.disk(node, disk)?.as_ref().and_then(replica);
        let is_used = self.other_replicas(node, disk)?.iter().any(|(_, other)| other.is_used());
        Ok(is_used && local.is_some_and(|replica| replica.role == Some(MirrorRole::Shared)))
    }

    /// Records a write to a replica. A write to a secondary is a violation.
    pub(super) fn record_write(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        match self.disk(node, disk)?.as_ref().and_then(replica) {
            Some(replica) if !replica.is_used() => self.record_violation(&format!(
                "disk {disk} was written on {node}, where it is not primary"
            )),
            Some(FakeReplica { problem: Some(_), .. }) => {
                self.change_replica(node, disk, |replica| {
                    replica.is_ahead = true;
                    replica.is_unaware = false;
                })
            }
            _ => Ok(()),
        }
    }

    /// Copies this replica's content to every connected replica that is in sync.
    pub(super) fn replicate_content(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        let Some(written) = self.disk(node, disk)?.filter(|record| record.replica.is_some()) else {
            return Ok(());
        };
        for (other, peer) in self.connected_peers(node, disk)? {
            if peer.role.is_some() && peer.in_sync {
                self.copy_content(&written, &other)?;
            }
        }
        Ok(())
    }

    /// Starts a replica that has no role.
    pub(super) fn connect(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        self.change_replica(node, disk, |replica| {
            replica.role = replica.role.or(Some(MirrorRole::Secondary));
        })?;
        self.sync_replicas(disk)
    }

    /// Empties a replica, unless a guest depends on it. If no other replica has the data, it is
    /// emptied anyway, and that is recorded as a violation.
    pub(super) fn renew(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        let local = self.disk(node, disk)?.as_ref().and_then(replica).unwrap_or_default();
        if local.is_used() && local.problem.is_some() {
            return Err(io::Error::other(
                "the replica is in use, and does not reach the other one",
            ));
        }
        if local.is_ahead
            || !self.other_replicas(node, disk)?.iter().any(|(_, other)| other.in_sync)
        {
            self.record_violation(&format!(
                "the last current replica of disk {disk} was emptied on {node}"
            ))?;
        }
        self.update_disk(node, disk, |record| record.image = None)?;
        self.change_replica(node, disk, |local| {
            local.in_sync = false;
            local.is_ahead = false;
            local.is_inconsistent = true;
        })?;
        let is_refused =
            |(_, peer): &(_, FakeReplica)| peer.problem == Some(ReplicaProblem::StandAlone);
        if self.other_replicas(node, disk)?.iter().any(is_refused) {
            self.set_link(disk, FakeLink::Up)?;
        }
        self.connect(node, disk)
    }

    /// Simulates a power loss on `node`. If the peer is in use, it continues alone, so this replica
    /// becomes outdated.
    pub(super) fn lose_power(&mut self, node: &str, disk: DiskUuid) -> io::Result<()> {
        let used = self.other_replicas(node, disk)?.iter().any(|(_, replica)| replica.is_used());
        self.update_disk(node, disk, |record| record.attached = false)?;
        self.change_replica(node, disk, |replica| {
            replica.role = None;
            replica.in_sync &= !used;
        })
    }
}
