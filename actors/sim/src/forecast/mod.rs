//! `gantry simulate`: runs the real master in a simulated copy of a cluster while nodes lose power.
//!
//! The copy has the nodes, voters, filters and failover settings of the original, and its instances
//! with fake guests and disks. It does not model hooks, networks, the run time of real tools or
//! errors that only a real hypervisor would report.

mod obstacles;
mod outage;
mod simulated_cluster;

pub use outage::forecast;
