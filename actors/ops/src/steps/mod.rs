//! Checks and steps that several logical units share.
//!
//! Nothing here imports a logical unit.

pub(crate) mod activation;
pub(crate) mod affinity;
pub(crate) mod allocator;
pub(crate) mod cdrom;
pub(crate) mod changed_blocks;
pub(crate) mod departures;
pub(crate) mod description;
pub(crate) mod disk_damage;
pub(crate) mod disk_sizes;
pub(crate) mod evacuation;
pub(crate) mod exclusive;
pub(crate) mod exports;
pub(crate) mod fence;
pub(crate) mod firmware;
pub(crate) mod follow_ups;
pub(crate) mod growth;
pub(crate) mod guest;
pub(crate) mod imaging;
pub(crate) mod links;
pub(crate) mod live_copy;
pub(crate) mod machine;
pub(crate) mod mirror;
pub(crate) mod os_parameters;
pub(crate) mod parameters;
pub(crate) mod pending;
pub(crate) mod policy;
pub(crate) mod pools;
pub(crate) mod profile;
pub(crate) mod progress;
pub(crate) mod relocation;
pub(crate) mod replica_checks;
pub(crate) mod saved_memory;
pub(crate) mod target_node;
pub(crate) mod transfer;
pub(crate) mod wipe;
