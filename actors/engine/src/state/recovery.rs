//! Disaster recovery: starts a new log from a state that may lack the end of the old log.
//!
//! When all other Raft members are lost, the survivor may lack entries that they had acknowledged,
//! and nodes may have acted on those entries. Job ids, job attempts and run epochs from the lost
//! entries must not be reused, so they continue far above the last known values. The same state may
//! also be recovered more than once, for example by importing an old copy. The new numbers are
//! therefore derived from the current time, so that no two generations share them. The store
//! chooses the first index of the new log.
//!
//! A recovery is not a log entry: the new log starts with a snapshot of the recovered state. Only
//! the store uses this module, and only while the log is closed.

use std::sync::Arc;

use gantry_model::config::{Instance, NodeChange, NodeRole, WatcherPause};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobAttempt, JobId, NodeUuid, Revision, RunEpoch};
use gantry_model::units::{Millis, Timestamp};

use super::{ClusterState, STATE_LEVEL};

/// The minimum gap in the numbering after a recovery, regardless of the clock. It covers a busy
/// week that the survivor may have missed. A larger gap would make job ids unwieldy.
pub const RECOVERY_ID_GAP: u64 = 1_000_000;

/// Job ids set aside per second. A cluster that sustains a higher rate could collide with the ids
/// of another generation. A higher value would make job ids unwieldy.
const JOBS_PER_SECOND: u64 = 16;

/// The start of 2020 in Unix time. Recovery generations count seconds from here.
const START_OF_2020_UNIX_S: u64 = 1_577_836_800;

/// How long the watcher is paused after a recovery: in effect, until an administrator has checked
/// where instances run and resumes it. The state may predate the last moves, and an instance must
/// not run twice.
const RECOVERY_WATCHER_PAUSE: Millis = Millis(366 * 24 * 3600 * 1000);

/// The recovery generation after `former`: the seconds since 2020, but at least `former` plus
/// [`RECOVERY_ID_GAP`].
#[must_use]
pub fn next_generation(former: u64, now: Timestamp) -> u64 {
    now.seconds().saturating_sub(START_OF_2020_UNIX_S).max(former + RECOVERY_ID_GAP)
}

impl ClusterState {
    /// Returns the state with which `node` starts a new log at `revision`, as its only member.
    ///
    /// The other candidates are demoted, because they have the old log. `at` is the current time.
    /// `address` is the node's listen address, if it has changed.
    ///
    /// # Errors
    /// `WrongState` if the cluster is missing or destroyed; `UnknownEntity` if `node` is not in it.
    pub fn into_recovered(
        mut self,
        node: NodeUuid,
        address: Option<String>,
        revision: Revision,
        at: Timestamp,
    ) -> Result<Self, Fault> {
        if self.cluster.is_none() || self.destroyed {
            return Err(Fault::new(FaultCode::WrongState, "it contains no cluster"));
        }
        if !self.nodes.contains_key(&node) {
            let text = format!("node {node} is not in the cluster");
            return Err(Fault::new(FaultCode::UnknownEntity, text));
        }
        // This node is the only member of the new log, so its program decides the level.
        self.level = self.level.max(STATE_LEVEL);
        self.revision = revision;
        // This undoes a merge whose target cluster was lost before it had imported anything.
        self.successor = None;
        self.master = Some(node);
        self.generation = next_generation(self.generation, at);
        self.trust_mut().key_is_known = true;
        if let Some(cluster) = &mut self.cluster {
            let pause = WatcherPause { since: at, time: RECOVERY_WATCHER_PAUSE };
            Arc::make_mut(cluster).settings.watcher_pause = Some(pause);
        }
        let next_job = self.generation * JOBS_PER_SECOND;
        self.last_job = JobId(next_job.max(self.last_job.0 + RECOVERY_ID_GAP));
        for job in self.unfinished.clone() {
            if let Some(job) = self.jobs.get_mut(&job) {
                let job = Arc::make_mut(job);
                job.attempt = JobAttempt(self.generation.max(job.attempt.0 + RECOVERY_ID_GAP));
            }
        }
        self.pause_workflows_after_recovery(at);
        self.release_reserved_addresses();
        self.mark_instances_unstopped();
        self.forget_fencing_records();
        // The lost part of the log may have written to any disk.
        self.write_logs.clear();
        for member in self.nodes.clone().values() {
            let is_survivor = member.uuid == node;
            let role = match (is_survivor, member.role()) {
                (true, _) => NodeRole::Candidate,
                (false, NodeRole::Candidate) => NodeRole::Regular,
                (false, role) => role,
            };
            let address = address.clone().filter(|new| is_survivor && *new != member.address);
            // A witness has the old log, too, so it must be added again.
            let witness = member.witness.then_some(false);
            if role == member.role() && address.is_none() && witness.is_none() {
                continue;
            }
            if let Some(member) = self.nodes.get_mut(&member.uuid) {
                let member = Arc::make_mut(member);
                let master_capable = is_survivor.then_some(true);
                let change =
                    NodeChange { address, witness, master_capable, ..NodeChange::from_role(role) };
                change.apply_to(member);
                member.serial = member.serial.next();
                member.mtime = at;
            }
            if !is_survivor {
                self.revoke(member.uuid.into());
            }
        }
        Ok(self)
    }

    /// Records that every instance may have run on any node since this state was saved.
    fn mark_instances_unstopped(&mut self) {
        let hosts: Vec<NodeUuid> =
            self.nodes.values().filter(|node| node.vm_capable).map(|node| node.uuid).collect();
        for instance in self.instances.clone().keys() {
            if let Some(instance) = self.instances.get_mut(instance) {
                let instance = Arc::make_mut(instance);
                let others = hosts.iter().copied().filter(|node| *node != instance.primary);
                instance.unstopped = others.collect();
                // Its disks may have changed since its memory was saved.
                instance.suspension = None;
                // The disk may have finished growing since, and a guest may have used the space.
                let growths = instance.disks.iter_mut().filter_map(|disk| disk.growth.as_mut());
                for growth in growths {
                    growth.epoch = RunEpoch(u64::MAX);
                }
            }
        }
    }

    /// Frees the addresses that jobs reserved for new instances: those jobs will not continue.
    fn release_reserved_addresses(&mut self) {
        for (network, used) in self.addresses.clone() {
            for (address, instance) in used {
                if !self.instances.contains_key(&instance) {
                    self.release_addresses(instance, std::iter::once((network, address)));
                }
            }
        }
    }

    /// The run epoch for the next start of an instance. After a recovery it is higher than any
    /// epoch that the lost entries may have assigned. A running guest keeps its epoch.
    #[must_use]
    pub fn next_epoch(&self, instance: &Instance) -> RunEpoch {
        instance.last_epoch().next().max(RunEpoch(self.generation))
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::deltas::ConfigDelta;

    use super::*;
    use crate::state::tests::sample::{Log, instance, new_job, node, node_id};

    #[test]
    fn an_unfinished_growth_no_longer_belongs_to_the_last_run() {
        let mut log = Log::new();
        let mut growing = instance(1);
        let growth = gantry_model::config::Growth {
            from: Default::default(),
            unused_from: Default::default(),
            epoch: growing.run_epoch,
        };
        growing.disks[0].growth = Some(growth);
        log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(growing.clone()))]);
        let after =
            recover(log.state).instances[&growing.uuid].disks[0].growth.expect("unfinished");
        assert_ne!(after.epoch, growing.last_epoch());
    }

    fn recover(state: ClusterState) -> ClusterState {
        recover_at(state, Timestamp(7))
    }

    fn recover_at(state: ClusterState, now: Timestamp) -> ClusterState {
        let address = Some("192.0.2.77:1811".into());
        state.into_recovered(node_id(2), address, Revision(1_000_000_000), now).expect("recovers")
    }

    fn with_two_candidates() -> Log {
        let mut log = Log::new();
        if !log.state.nodes.contains_key(&node_id(2)) {
            log.apply_config(vec![ConfigDelta::NodeAdd(Box::new(node(2)))]);
        }
        log
    }

    #[test]
    fn recovering_node_becomes_the_only_candidate() {
        let log = with_two_candidates();
        let state = recover(log.state.clone());
        let role = |number| state.nodes[&node_id(number)].role();
        assert_eq!((state.master, role(2)), (Some(node_id(2)), NodeRole::Candidate));
        assert_ne!(role(1), NodeRole::Candidate);
        assert_eq!(state.nodes[&node_id(2)].address, "192.0.2.77:1811");
        assert_eq!(state.revision, Revision(1_000_000_000));
        assert!(state.trust.key_is_known, "the old candidates have it");
    }

    #[test]
    fn every_other_node_is_asked_whether_it_runs_an_instance() {
        let mut log = with_two_candidates();
        log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(instance(1)))]);
        let state = recover(log.state);
        let recovered = &state.instances[&instance(1).uuid];
        assert!(!recovered.unstopped.contains(&recovered.primary));
        assert_eq!(recovered.unstopped.len(), state.nodes.len() - 1);
    }

    #[test]
    fn watcher_is_paused_after_a_recovery() {
        let state = recover(with_two_candidates().state);
        let months = Timestamp(7 + 90 * 24 * 3600 * 1_000_000);
        assert!(state.watcher_pause(months).is_some());
    }

    #[test]
    fn job_ids_attempts_and_epochs_are_not_reused() {
        let mut log = with_two_candidates();
        let job = log.submit(new_job(1));
        let before = log.state.clone();
        let state = recover(before.clone());
        assert!(state.last_job.0 >= before.last_job.0 + RECOVERY_ID_GAP);
        assert!(state.jobs[&job].attempt.0 > RECOVERY_ID_GAP);
        let guest = instance(1);
        assert_eq!(before.next_epoch(&guest), guest.run_epoch.next());
        assert!(state.next_epoch(&guest).0 >= RECOVERY_ID_GAP);
    }

    #[test]
    fn two_recoveries_of_the_same_state_share_no_numbers() {
        const HOUR: u64 = 3600;
        let at = |hour: u64| {
            Timestamp((START_OF_2020_UNIX_S + 1_000_000 * HOUR + hour * HOUR) * 1_000_000)
        };
        let copy = with_two_candidates().state.clone();
        let recovered = recover_at(copy.clone(), at(0));
        let imported = recover_at(copy, at(1));
        assert!(imported.generation > recovered.generation);
        // This leaves room for the ids that the first generation assigned in that hour.
        assert!(imported.last_job.0 - recovered.last_job.0 >= HOUR);
        let guest = instance(1);
        assert!(imported.next_epoch(&guest).0 - recovered.next_epoch(&guest).0 >= HOUR);
        let again = recover_at(recovered.clone(), at(1));
        assert!(again.generation > recovered.generation, "also within a short time");
    }

    #[test]
    fn recovery_fails_without_a_cluster_or_for_an_unknown_node() {
        let revision = Revision(9);
        let at = Timestamp(0);
        let empty = ClusterState::default().into_recovered(node_id(1), None, revision, at);
        assert_eq!(empty.expect_err("no cluster").code, FaultCode::WrongState);
        let unknown = with_two_candidates().state.into_recovered(node_id(77), None, revision, at);
        assert_eq!(unknown.expect_err("unknown node").code, FaultCode::UnknownEntity);
    }
}
