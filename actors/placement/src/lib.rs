//! Instance placement: balancing, allocation, capacity planning and rolling reboots.
//!
//! Every data source produces a [`description::Description`]: a file ([`text`]), the remote API
//! ([`rapi`]), an iallocator request ([`request`]), or a simulation (`--simulate`). From it come an
//! immutable [`cluster::Cluster`] and a [`cluster::Layout`], which holds the placement of the
//! instances. The other modules search for changes to a layout: [`balance`] and [`plan`] lower the
//! [`score`], [`allocate`] and [`fill`] add instances, and [`evacuate`], [`reboot`] and [`squeeze`]
//! empty nodes.
//!
//! ```
//! use gantry_placement::cluster::{Cluster, Layout, N1Rules, PrepareOptions};
//! use gantry_placement::plan::{NoObserver, PlanOptions, plan};
//! use gantry_placement::text::{DuplicateNames, read};
//!
//! let file = "\
//! default|g1|preferred||
//!
//! node1|4096|512|1536|10000|8000|4|N|g1
//! node2|4096|512|3584|10000|8000|4|N|g1
//!
//! web1|1024|1000|1|running|Y|node1|node2|drbd|
//! web2|1024|1000|1|running|Y|node1|node2|drbd|
//!
//! ";
//! let cluster = Cluster::new(read(file, DuplicateNames::Reject)?, &PrepareOptions::default())?;
//! let layout = Layout::from_description(&cluster, N1Rules::default());
//! let nodes: Vec<_> = cluster.nodes().collect();
//! let plan = plan(&cluster, &layout, &nodes, &PlanOptions::default(), &NoObserver);
//! assert_eq!(plan.steps.len(), 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Differences from Ganeti's htools
//!
//! The results are those of Ganeti 3.1, including bugs whose output scripts may depend on: `hcheck`
//! counts offline nodes as instances with an offline secondary, and after rebalancing it repeats
//! its earlier verdict on whether rebalancing is needed. Ganeti 3.0 evaluates N+1 differently in
//! the initial layout ([`cluster::N1Rules`]). Gantry differs in these points:
//!
//! - Ganeti's `hroller` treats instances on shared storage as if only their own node could run
//!   them.
//! - Ganeti's `hspace` fails on forthcoming instances (`internal inconsistency`) and miscounts
//!   tiers with `-l`. Both work here.
//! - Ganeti's `hspace` prints nothing for a cluster without online nodes. Here it fails and gives
//!   the reason.
//! - For a cluster without nodes, Ganeti's `hcheck` prints values under the wrong names, and its
//!   `hinfo` prints no metrics.
//! - Gantry rejects duplicate node or instance names, except in `hinfo` and `hroller`.
//! - Ganeti's `hbal` may move a forthcoming instance next to one with the same exclusion tag.
//!   [`plan`] does not.
//! - In Ganeti, an instance with local disks that violates the policy makes its group fail N+1.
//! - With `-v -v`, Gantry does not dump the in-memory representation of the policy.

#![warn(missing_docs)]

pub mod allocate;
pub mod balance;
pub mod cluster;
#[cfg(test)]
mod constraint_tests;
pub mod description;
pub mod evacuate;
mod failure;
pub mod fill;
#[cfg(test)]
mod fuzz;
pub mod index;
mod json;
pub mod limits;
pub mod monitoring;
pub mod numbers;
pub mod plan;
pub mod rapi;
pub mod reboot;
pub mod redundancy;
pub mod request;
pub mod score;
pub mod simulated;
pub mod sizes;
pub mod squeeze;
pub mod tags;
#[cfg(test)]
mod test_clusters;
pub mod text;
pub mod utilisation;
pub use failure::FailMode;
pub use json::JsonError;
