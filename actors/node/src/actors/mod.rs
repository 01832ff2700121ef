//! The actors of a node: `/node/<uuid>`, `/instance/<uuid>`, `/instance/<uuid>/disk/<n>`,
//! `/node/<uuid>/master-ip`, the address of the master, and `/local`, the endpoint of whoever is at
//! the machine while no master is.
//!
//! They translate: messages into calls, events of hypervisors into reports. What they share is in
//! `env`; what must survive them is in the journal and in the world.

mod activate;
mod disk;
mod instance;
mod local;
mod master_ip;
mod node;
mod refs;

pub(crate) use activate::{activate, activator};
pub(crate) use instance::InstanceActor;
pub(crate) use local::LocalActor;
pub(crate) use master_ip::MasterIpActor;
pub(crate) use node::{NodeActor, Readiness};
pub(crate) use refs::ActorRefs;
