//! Operations on two clusters: merging them, and moving instances from one to the other.
//!
//! Neither cluster has rights in the other, so the client coordinates these operations. Each has
//! two steps. [`plan_merge`] and [`plan_move`] check the request and change nothing, so the caller
//! can ask for a confirmation. The plan's `run` then does the work and reports its progress to a
//! callback. If it fails, the error says in which state it has left the clusters.
//!
//! No guest runs twice, even if the future is dropped or the program is killed.
//!
//! ```no_run
//! use std::path::Path;
//!
//! use gantry_client::cross_cluster::{MergeOptions, MoveOptions, plan_merge, plan_move};
//! use gantry_client::{Client, ClientConfig};
//! use gantry_model::names::InstanceName;
//!
//! async fn consolidate(west: &Client) -> Result<(), Box<dyn std::error::Error>> {
//!     let east_config = ClientConfig::discover(Path::new("/root/for-east"), None).await?;
//!
//!     // Move one instance, with its disks.
//!     let east = Client::connect(east_config.clone()).await?;
//!     let instances = [InstanceName::new("web1.example")?];
//!     let plan = plan_move(&east, west, &instances, MoveOptions::default()).await?;
//!     plan.run(|event| println!("{event:?}")).await?;
//!
//!     // Take over all the rest, with the nodes.
//!     let plan = plan_merge(&east_config, west, MergeOptions::default(), |_event| {}).await?;
//!     let outcome = plan.run(|event| println!("{event:?}")).await?;
//!     println!("{} nodes have joined", outcome.nodes.len());
//!     Ok(())
//! }
//! ```

mod jobs;
mod merge;
mod moves;

pub use jobs::{JobError, JobOptions};
pub use merge::{
    MergeError, MergeEvent, MergeFailure, MergeOptions, MergeOutcome, MergePlan, MergeState,
    MergeStatus, MergeSummary, RestartPolicy, SourceCluster, plan_merge,
};
pub use moves::{
    MoveError, MoveEvent, MoveFailure, MoveOptions, MovePlan, MoveState, Side, plan_move,
};
