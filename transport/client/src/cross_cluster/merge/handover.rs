//! The first half of a merge: the source cluster ends, and the destination adds its objects.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gantry_model::config::{AdminState, Successor};
use gantry_model::errors::FaultCode;
use gantry_model::messages::{ClusterInventory, HandOver, Merge};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{
    InstanceDeactivateDisks, InstanceShutdown, OpRequest, TagsDel, TagsSet,
};
use gantry_model::query::InstanceStatus;
use gantry_model::tags::TagObject;
use gantry_model::units::Timestamp;
use tokio::time::{Instant, sleep};

use super::source::CLOSE_TIMEOUT;
use super::{MergeError, MergeEvent, MergeFailure, MergeState, MergeSummary, Merger};
use crate::Client;
use crate::cross_cluster::jobs::{JobError, run_jobs};
use crate::views::InstanceStatusView;

/// How long unrelated jobs may delay the handover while the source cluster's guests are down.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Merger<'_> {
    pub(super) async fn query_inventory(&self) -> Result<Box<ClusterInventory>, MergeError> {
        let source = self.source.connect(None).await.map_err(MergeError::SourceUnavailable)?;
        let inventory = source.query_inventory().await;
        source.close(CLOSE_TIMEOUT).await;
        inventory.map_err(MergeError::SourceUnavailable)
    }

    pub(super) async fn check(
        &self,
        inventory: &ClusterInventory,
        on_event: &mut impl FnMut(MergeEvent),
    ) -> Result<MergeSummary, MergeError> {
        self.submit(self.build_dry_run(Box::new(inventory.clone())), on_event).await?;
        self.check_nodes_answer(inventory).await?;
        let cluster = inventory.cluster.name.clone();
        let mut running = Vec::new();
        for instance in &inventory.instances {
            if instance.admin_state == AdminState::Up {
                running.push(instance.name.clone());
            }
        }
        if !self.options.may_stop_instances && !running.is_empty() {
            return Err(MergeError::InstancesRunning { cluster, instances: running });
        }
        Ok(MergeSummary {
            cluster,
            n_nodes: inventory.nodes.len(),
            n_instances: inventory.instances.len(),
            running,
            has_ended: inventory.successor.is_some(),
        })
    }

    /// Detects a firewall between the clusters before the source cluster ends.
    async fn check_nodes_answer(&self, inventory: &ClusterInventory) -> Result<(), MergeError> {
        for node in &inventory.nodes {
            match self.source.connect(Some(node.address.clone())).await {
                Ok(client) => client.close(CLOSE_TIMEOUT).await,
                Err(error) => {
                    let source = Box::new(error);
                    return Err(MergeError::NodeUnreachable { node: node.name.clone(), source });
                }
            }
        }
        Ok(())
    }

    fn build_dry_run(&self, inventory: Box<ClusterInventory>) -> Merge {
        let groups = self.options.groups;
        Merge { inventory, groups, is_strict: self.options.is_strict, dry_run: true }
    }

    /// Sends the source cluster's configuration to the destination, and fails on conflicts.
    async fn submit(
        &self,
        request: Merge,
        on_event: &mut impl FnMut(MergeEvent),
    ) -> Result<(), MergeError> {
        let report =
            self.destination.merge(&request).await.map_err(MergeError::DestinationRequest)?;
        let conflicts = report.conflicts.clone();
        on_event(MergeEvent::Compared(report));
        if conflicts.is_empty() {
            return Ok(());
        }
        Err(MergeError::Conflicts { cluster: request.inventory.cluster.name.clone(), conflicts })
    }

    /// Ends the source cluster unless it has ended already, and adds its objects.
    pub(super) async fn take_over(
        &self,
        inventory: &ClusterInventory,
        on_event: &mut impl FnMut(MergeEvent),
    ) -> Result<(), MergeFailure> {
        let source = self.source.connect(None).await.map_err(|error| {
            MergeError::SourceUnavailable(error).with_state(MergeState::Unchanged)
        })?;
        let mut result = Ok(());
        if inventory.successor.is_none() {
            result = self.end_source(&source, inventory, on_event).await;
        }
        if result.is_ok() {
            let state = MergeState::SourceEnded { cluster: inventory.cluster.name.clone() };
            let added = self.add_objects(&source, on_event).await;
            result = added.map_err(|error| error.with_state(state));
        }
        source.close(CLOSE_TIMEOUT).await;
        result
    }

    async fn add_objects(
        &self,
        source: &Client,
        on_event: &mut impl FnMut(MergeEvent),
    ) -> Result<(), MergeError> {
        on_event(MergeEvent::AddingConfiguration);
        let inventory = source.query_inventory().await.map_err(MergeError::SourceRequest)?;
        let request = Merge { dry_run: false, ..self.build_dry_run(inventory) };
        self.submit(request, on_event).await
    }

    /// Ends the source cluster. If that fails, its watcher restarts the guests.
    async fn end_source(
        &self,
        source: &Client,
        inventory: &ClusterInventory,
        on_event: &mut impl FnMut(MergeEvent),
    ) -> Result<(), MergeFailure> {
        // This tag prevents the destination from being merged into a third cluster meanwhile.
        let pending = vec![self.tags.pending.clone()];
        let mark = TagsSet { object: TagObject::Cluster, tags: pending.clone() };
        let marked = self.run_on_destination(vec![vec![mark.into()]]).await;
        marked.map_err(MergeError::into_unfinished)?;
        let pause = inventory.cluster.settings.watcher_pause;
        let was_paused = pause.and_then(|pause| pause.in_force_until(now())).is_some();
        if !was_paused {
            let paused = source.pause_watcher(Some(self.options.watcher_pause)).await;
            paused.map_err(|error| MergeError::SourceRequest(error).into_unfinished())?;
        }

        on_event(MergeEvent::StoppingInstances);
        let result = match self.stop_instances(source, inventory).await {
            Ok(()) => self.hand_over(source, inventory, on_event).await,
            Err(error) => Err(MergeError::Shutdown(error)),
        };
        let Err(error) = result else { return Ok(()) };

        // The handover may have happened although its reply was lost.
        if !source.query_inventory().await.is_ok_and(|current| current.successor.is_none()) {
            return Err(error.into_unfinished());
        }
        let is_watcher_paused = was_paused || source.pause_watcher(None).await.is_err();
        let cluster = inventory.cluster.name.clone();
        let state = MergeState::SourceInService { cluster, is_watcher_paused };
        let unmark = TagsDel { object: TagObject::Cluster, tags: pending };
        match self.run_on_destination(vec![vec![unmark.into()]]).await {
            Ok(()) => Err(error.with_state(state)),
            Err(unmark_error) => Err(unmark_error.with_state(state)),
        }
    }

    /// Stops all instances of the source cluster. Those that were running stay marked as up.
    async fn stop_instances(
        &self,
        source: &Client,
        inventory: &ClusterInventory,
    ) -> Result<(), JobError> {
        let statuses: Vec<InstanceStatusView> =
            source.list(&[]).await.map_err(JobError::Request)?;
        let user_down: BTreeSet<InstanceName> = statuses
            .into_iter()
            .filter(|instance| instance.status == Some(InstanceStatus::UserDown))
            .map(|instance| instance.name)
            .collect();
        // Include instances that are marked as down: they may be running anyway, or have active
        // disks.
        let mut jobs: Vec<Vec<OpRequest>> = Vec::new();
        for instance in &inventory.instances {
            let shutdown = InstanceShutdown {
                instance_name: instance.name.clone(),
                timeout: self.options.shutdown_timeout.into(),
                no_remember: !user_down.contains(&instance.name),
                force: true,
                ignore_offline_nodes: false,
                discard_memory: false,
            };
            let disks =
                InstanceDeactivateDisks { instance_name: instance.name.clone(), force: true };
            jobs.push(vec![shutdown.into(), disks.into()]);
        }
        run_jobs(source, &self.options.jobs, jobs).await
    }

    /// Hands the source cluster over at exactly the revision that the destination has checked,
    /// because its configuration cannot be changed afterwards.
    async fn hand_over(
        &self,
        source: &Client,
        before: &ClusterInventory,
        on_event: &mut impl FnMut(MergeEvent),
    ) -> Result<(), MergeError> {
        on_event(MergeEvent::EndingSource(before.cluster.name.clone()));
        let info =
            self.destination.query_cluster().await.map_err(MergeError::DestinationRequest)?;
        let successor = Successor { uuid: info.cluster.uuid, name: info.cluster.name.clone() };
        let epochs = before
            .instances
            .iter()
            .map(|instance| (instance.uuid, instance.last_epoch()))
            .collect();
        let mut request = HandOver { successor, expected: before.revision, epochs };
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        loop {
            let current = source.query_inventory().await.map_err(MergeError::SourceRequest)?;
            request.expected = current.revision;
            self.submit(self.build_dry_run(current), on_event).await?;
            let result = source.hand_over(&request).await;
            let code = result.as_ref().err().and_then(|error| Some(error.fault()?.code));
            if code != Some(FaultCode::TempInsufficientResources) || Instant::now() >= deadline {
                return result.map_err(MergeError::SourceRequest);
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "clients have no platform; merges are not simulated")]
fn now() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX))
}
