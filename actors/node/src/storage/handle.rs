//! How the rest of the node reaches its storage actors.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures_util::future::{BoxFuture, join_all};
use gantry_model::config::DiskTemplate;
use gantry_model::config::disks::DiskProblem;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{node_path, storage_path};
use gantry_model::rpc::report::PoolReport;
use gantry_model::verify::{HealthCheck, HealthReport, Problem};
use gantry_runtime::{
    Context, Escalation, LocalRef, Platform, SpawnError, SpawnOptions, Supervision, System,
};
use gantry_storage::{Arbiter, Content, Storage as _, StorageError, StorageRegistry};
use tokio::sync::oneshot;

use super::capacity::MEASUREMENT_TIMEOUT;
use super::replicas::Trigger;
use super::{GuardedStorage, StorageActor};
use crate::agent::refs::ActorRefs;
use crate::env::NodeEnv;

/// A ref to one storage actor. It exists before the actor, which needs the [`NodeEnv`].
#[derive(Clone, Default)]
pub(crate) struct StorageHandle(Arc<OnceLock<LocalRef<StorageActor>>>);

impl StorageHandle {
    /// Sends a request. The returned channel is closed if the actor is not running, or fails.
    pub(super) fn ask<T, F>(&self, request: F) -> oneshot::Receiver<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut StorageActor, oneshot::Sender<T>, &mut Context<StorageActor>)
            + Send
            + 'static,
    {
        let (reply, answer) = oneshot::channel();
        self.tell(move |actor, ctx| request(actor, reply, ctx));
        answer
    }

    fn tell<F>(&self, request: F)
    where
        F: FnOnce(&mut StorageActor, &mut Context<StorageActor>) + Send + 'static,
    {
        if let Some(actor) = self.0.get()
            && let Err(error) = actor.act(request)
        {
            tracing::debug!(%error, "could not reach a storage actor");
        }
    }

    /// Reports the backend's replicas to the master now. See [`Trigger`] for what this waits for.
    pub(crate) async fn report_replicas(&self, trigger: Trigger) -> Result<(), Fault> {
        let answer = self.ask(move |actor, reply, ctx| actor.report_replicas(trigger, reply, ctx));
        answer.await.unwrap_or_else(|_| {
            let text = "the storage actor has failed, or the node is starting or stopping";
            Err(Fault::new(FaultCode::EnvironmentError, text))
        })
    }

    /// Tells the actor that a call may have started a replica.
    pub(crate) fn notify_replica_change(&self) {
        self.tell(|actor, _| {
            if let Some(replicas) = &actor.replicas {
                replicas.notify_change();
            }
        });
    }

    /// Checks the backend's pools and disks. The channel is closed if an earlier check hangs.
    pub(crate) fn check_health(&self, check: Arc<HealthCheck>) -> oneshot::Receiver<HealthReport> {
        self.ask(move |actor, reply, ctx| actor.check_health(check, reply, ctx))
    }
}

impl Arbiter for StorageHandle {
    fn request_use(&self, disk: DiskUuid) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(self.report_replicas(Trigger::Use(disk)))
    }
}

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
        env: &Arc<NodeEnv>,
        refs: &Arc<ActorRefs>,
    ) -> Result<(), SpawnError> {
        // Nothing would spawn the actor again, and its failures must not affect the others.
        let supervision = Supervision {
            restarts_max: u32::MAX,
            escalation: Escalation::Report,
            ..Supervision::default()
        };
        for (template, storage) in &self.0 {
            let parent = Some(node_path(env.node));
            let options = SpawnOptions { parent, supervision, ..SpawnOptions::default() };
            let factory = StorageActor::factory(
                system.clone(),
                Arc::clone(env),
                Arc::clone(refs),
                storage.for_background(),
            );
            let actor = system.spawn(storage_path(env.node, *template), options, factory)?;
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
