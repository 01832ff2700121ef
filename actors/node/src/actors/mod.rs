//! The actors of a node: `/node/<uuid>`, `/instance/<uuid>`, `/instance/<uuid>/disk/<n>`,
//! `/node/<uuid>/hv/<kind>`, `/node/<uuid>/storage/<template>`, the [`services`],
//! `/node/<uuid>/master-ip`, and `/local`, which serves local operators when there is no master.
//!
//! The actors turn messages into calls, and hypervisor events into reports. Their shared state is
//! in `env`. After a restart they rely only on the journal and on the actual state of the machine.

mod activate;
mod disk;
pub(crate) mod hypervisor;
mod instance;
mod local;
mod master_ip;
mod node;
mod refs;
pub(crate) mod services;
mod storage;

pub(crate) use activate::{activate, activator};
pub(crate) use instance::InstanceActor;
pub(crate) use local::LocalActor;
pub(crate) use master_ip::MasterIpActor;
pub(crate) use node::{NodeActor, Readiness};
pub(crate) use refs::ActorRefs;
pub(crate) use storage::{GuardedStorage, StorageActors, unresponsive_problem};
