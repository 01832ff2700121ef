//! Spawns the storage actors of a node, and answers the questions that concern all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use gantry_model::config::DiskTemplate;
use gantry_model::config::disks::DiskProblem;
use gantry_model::errors::Fault;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{node_path, storage_path};
use gantry_model::rpc::report::PoolReport;
use gantry_model::verify::Problem;
use gantry_runtime::{Escalation, Platform, SpawnError, SpawnOptions, Supervision, System};
use gantry_storage::{Content, Storage as _, StorageError, StorageRegistry};

use super::capacity::MEASUREMENT_TIMEOUT;
use super::handle::Trigger;
use super::{DiskListener, GuardedStorage, StorageActor};
use crate::hypervisor::HypervisorActors;

/// The part of the node's report that concerns its storage.
#[derive(Debug, Default)]
pub(crate) struct StorageReport {
    pub(crate) pools: Vec<PoolReport>,
    pub(crate) disk_problems: BTreeMap<DiskUuid, DiskProblem>,
    pub(crate) problems: Vec<Problem>,
}

/// All storage backends of a node, each with its actor.
pub(crate) struct StorageActors(BTreeMap<DiskTemplate, GuardedStorage>);

impl StorageActors {
    /// Wraps the backends. They refuse all commands until [`Self::spawn`] is called.
    pub(crate) fn new(backends: &StorageRegistry, content: &Content, platform: &Platform) -> Self {
        let mut by_template = BTreeMap::new();
        for backend in backends.iter() {
            let storage =
                GuardedStorage::new(Arc::clone(backend), content.clone(), platform.clone());
            by_template.insert(backend.template(), storage);
        }
        Self(by_template)
    }

    /// The backends as node calls use them: each command waits for the consent of its actor.
    pub(crate) fn registry(&self) -> StorageRegistry {
        let mut registry = StorageRegistry::new();
        for storage in self.0.values() {
            registry = registry.with(Arc::new(storage.clone()));
        }
        registry
    }

    /// Spawns the actors as children of the node actor, and makes the backends ask the master
    /// before they use a replica.
    pub(crate) fn spawn(
        &self,
        system: &System,
        hypervisors: &HypervisorActors,
        listener: &Arc<dyn DiskListener>,
    ) -> Result<(), SpawnError> {
        // Nothing would spawn the actor again, and its failures must not affect the others.
        let supervision = Supervision {
            restarts_max: u32::MAX,
            escalation: Escalation::Report,
            ..Supervision::default()
        };
        let node = system.node().into();
        for (template, storage) in &self.0 {
            let parent = Some(node_path(node));
            let options = SpawnOptions { parent, supervision, ..SpawnOptions::default() };
            let factory = StorageActor::factory(
                system.clone(),
                hypervisors.clone(),
                Arc::clone(listener),
                storage.for_background(),
            );
            let actor = system.spawn(storage_path(node, *template), options, factory)?;
            // A second call would have failed to spawn the actor.
            let _unset = storage.actor().0.set(actor);
            if let Some(mirror) = storage.capabilities().mirror {
                mirror.set_arbiter(Arc::new(storage.actor().clone()));
            }
        }
        Ok(())
    }

    pub(crate) fn get(&self, template: DiskTemplate) -> Result<&GuardedStorage, StorageError> {
        self.0.get(&template).ok_or(StorageError::NotRegistered(template))
    }

    /// The backend as a health check uses it. See [`GuardedStorage::for_background`].
    pub(crate) fn for_background(
        &self,
        template: DiskTemplate,
    ) -> Result<GuardedStorage, StorageError> {
        self.get(template).map(GuardedStorage::for_background)
    }

    /// Makes the actors report every change of a replica. Call it once the guests are adopted,
    /// because the master's answer may be to kill one.
    pub(crate) fn watch_replicas(&self) {
        for storage in self.0.values() {
            storage.actor().tell(|actor, ctx| actor.watch_replicas(ctx));
        }
    }

    /// Returns once the Raft log has the current state of the replicas of all backends.
    pub(crate) async fn report_replicas(&self) -> Result<(), Fault> {
        let mut reports = Vec::new();
        for storage in self.0.values() {
            reports.push(storage.actor().report_replicas(Trigger::Call));
        }
        join_all(reports).await.into_iter().collect()
    }

    /// Measures all backends at the same time. One that hangs contributes its latest figures.
    pub(crate) async fn measure(&self) -> StorageReport {
        let mut answers = Vec::new();
        for storage in self.0.values() {
            let answer = storage.actor().ask(|actor, reply, ctx| actor.request_status(reply, ctx));
            // The actor answers after two measurements at the latest, unless it keeps failing.
            answers.push(tokio::time::timeout(3 * MEASUREMENT_TIMEOUT, answer));
        }
        let mut report = StorageReport::default();
        for answer in join_all(answers).await {
            let Ok(Ok(status)) = answer else { continue };
            report.pools.extend(status.pools);
            report.problems.extend(status.problems);
            for (disk, problem) in status.disk_problems {
                // LVM and DRBD both report on a replica.
                if report.disk_problems.get(&disk) != Some(&DiskProblem::Failed) {
                    report.disk_problems.insert(disk, problem);
                }
            }
        }
        report
    }
}
