//! Merges one cluster into another.
//!
//! No guest runs twice, even if the merge is interrupted: the source cluster ends, with all its
//! guests stopped, before the destination adds them. After that, tags record the progress.

mod error;
mod handover;
mod join;
mod source;

use gantry_model::messages::{ClusterInventory, GroupConflictPolicy, MergeReport, MergeTags};
use gantry_model::names::{ClusterName, InstanceName, NodeName};
use gantry_model::opcodes::{OpRequest, SHUTDOWN_TIMEOUT};
use gantry_model::units::Millis;

pub use self::error::{MergeError, MergeFailure, MergeState};
pub use self::source::SourceCluster;
use super::jobs::{JobOptions, run_jobs};
use crate::Client;

/// Default pause of the source cluster's watcher. With a lower value, it could restart guests while
/// others are still shutting down; a higher one keeps them down longer after an interruption.
const WATCHER_PAUSE: Millis = Millis(30 * 60 * 1000);

/// The options of a merge. The defaults are those of `gantry cluster merge`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeOptions {
    /// What to do with node groups of the same name. With `None`, they are a conflict.
    pub groups: Option<GroupConflictPolicy>,
    /// Whether different defaults are a conflict. Otherwise those of the destination apply.
    pub is_strict: bool,
    /// Which instances of the source cluster to start afterwards.
    pub restart: RestartPolicy,
    /// Whether running instances may be shut down. Otherwise they prevent the merge.
    pub may_stop_instances: bool,
    /// How long each guest may take to shut down before it is killed.
    pub shutdown_timeout: Millis,
    /// How long the source cluster restarts no guest, in case the merge is interrupted.
    pub watcher_pause: Millis,
    /// The settings of the jobs in both clusters.
    pub jobs: JobOptions,
}

impl Default for MergeOptions {
    fn default() -> Self {
        Self {
            groups: None,
            is_strict: true,
            restart: RestartPolicy::Up,
            may_stop_instances: true,
            shutdown_timeout: SHUTDOWN_TIMEOUT.0,
            watcher_pause: WATCHER_PAUSE,
            jobs: JobOptions::default(),
        }
    }
}

/// Which instances are started after a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartPolicy {
    /// All that are not marked offline.
    All,
    /// Those that were running.
    Up,
    /// None.
    None,
}

/// The progress of a merge, in the order of the variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MergeEvent {
    /// The destination has compared the configurations. It does so again before each step that
    /// cannot be undone. A report with conflicts ends the merge.
    Compared(MergeReport),
    /// The instances of the source cluster are being shut down.
    StoppingInstances,
    /// The source cluster is being ended. Once it has, the merge can only be finished.
    EndingSource(ClusterName),
    /// The destination is adding the objects of the source cluster.
    AddingConfiguration,
    /// This node is joining the destination.
    MovingNode(NodeName),
    /// These instances are being started.
    StartingInstances(Vec<InstanceName>),
}

/// How far the two clusters are merged already.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MergeStatus {
    /// The source cluster has been checked, and can be merged.
    Ready(MergeSummary),
    /// An earlier merge has added the source cluster's objects, and was interrupted.
    Unfinished {
        /// The nodes that are left to move.
        nodes: Vec<NodeName>,
        /// The instances that wait for them.
        instances: Vec<InstanceName>,
    },
    /// Nothing is left to do.
    Finished,
}

/// What a merge takes over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeSummary {
    /// The name of the source cluster.
    pub cluster: ClusterName,
    /// The number of its nodes.
    pub n_nodes: usize,
    /// The number of its instances.
    pub n_instances: usize,
    /// Its instances that are marked as up, and will be shut down.
    pub running: Vec<InstanceName>,
    /// Whether an earlier attempt has already ended the source cluster.
    pub has_ended: bool,
}

/// What one run of a merge has done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeOutcome {
    /// The nodes that have joined the destination.
    pub nodes: Vec<NodeName>,
    /// The instances that were started.
    pub started: Vec<InstanceName>,
}

/// A merge that has been checked, but has not changed anything yet.
#[must_use = "nothing is merged until the plan is run"]
pub struct MergePlan<'a> {
    merger: Merger<'a>,
    status: MergeStatus,
    /// The source cluster as it was checked; `None` if the destination has added its objects.
    inventory: Option<Box<ClusterInventory>>,
}

/// Omits the inventory, which contains secrets.
impl std::fmt::Debug for MergePlan<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MergePlan").field("status", &self.status).finish_non_exhaustive()
    }
}

/// Checks whether `source` can be merged into `destination`, or finds what an interrupted merge has
/// left to do. Changes nothing. Warnings arrive as [`MergeEvent::Compared`].
///
/// # Errors
/// [`MergeError::Conflicts`], [`MergeError::NodeUnreachable`] or [`MergeError::InstancesRunning`]
/// if the merge is not possible now, and other variants if a cluster does not answer.
pub async fn plan_merge<'a>(
    source: &'a dyn SourceCluster,
    destination: &'a Client,
    options: MergeOptions,
    mut on_event: impl FnMut(MergeEvent),
) -> Result<MergePlan<'a>, MergeError> {
    let tags = MergeTags::for_cluster(source.cluster_uuid());
    let merger = Merger { source, destination, options, tags };
    let info = destination.query_cluster().await.map_err(MergeError::DestinationRequest)?;
    if info.cluster.tags.contains(&merger.tags.added) {
        let status = merger.query_remainder().await?;
        return Ok(MergePlan { merger, status, inventory: None });
    }
    let inventory = merger.query_inventory().await?;
    let summary = merger.check(&inventory, &mut on_event).await?;
    Ok(MergePlan { merger, status: MergeStatus::Ready(summary), inventory: Some(inventory) })
}

impl MergePlan<'_> {
    /// What is left to do.
    #[must_use]
    pub fn status(&self) -> &MergeStatus {
        &self.status
    }

    /// Shuts down the guests of the source cluster, **ends that cluster for good**, moves its nodes
    /// to the destination and starts the guests there. If the future is dropped, plan and run the
    /// merge again.
    ///
    /// # Errors
    /// A [`MergeFailure`], whose state says what to do next.
    pub async fn run(
        self,
        mut on_event: impl FnMut(MergeEvent),
    ) -> Result<MergeOutcome, MergeFailure> {
        if let Some(inventory) = &self.inventory {
            self.merger.take_over(inventory, &mut on_event).await?;
        }
        let nodes = self.merger.move_nodes(&mut on_event).await?;
        let started = self.merger.start_instances(&mut on_event).await?;
        Ok(MergeOutcome { nodes, started })
    }
}

/// What all steps of a merge need.
struct Merger<'a> {
    source: &'a dyn SourceCluster,
    destination: &'a Client,
    options: MergeOptions,
    tags: MergeTags,
}

impl Merger<'_> {
    async fn run_on_destination(&self, jobs: Vec<Vec<OpRequest>>) -> Result<(), MergeError> {
        let result = run_jobs(self.destination, &self.options.jobs, jobs).await;
        result.map_err(MergeError::DestinationJob)
    }
}
