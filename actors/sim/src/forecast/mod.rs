//! `gantry simulate`: what the real master does in a copy of a cluster when nodes lose their power.
//!
//! The copy has the nodes, voters, filters and failover settings of the original, and its instances
//! with fake guests and disks. Deliberately absent: hooks, networks, the time that real tools take,
//! and anything that only a real hypervisor would refuse.

mod obstacles;
mod outage;
mod twin;

pub use outage::forecast;
