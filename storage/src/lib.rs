//! Volume storage: the trait, its implementations, the conformance suites.
//!
//! It owns: what a storage promises ([`Storage`]), the one per template on a node
//! ([`StorageRegistry`]), disks that are files ([`FileStorage`]) or volumes ([`LvmStorage`]),
//! images that are copied onto disks ([`ImageFile`]), nothing at all ([`DisklessStorage`]), disks
//! that are only records ([`fake`]), what is asked of disks with replicas ([`Mirror`]) or that can
//! become larger ([`Grow`]), and the tests that every storage passes ([`conformance`]). Called by
//! the node's disk actors.
//!
//! Deliberately absent: hypervisors (they get a [`Device`](gantry_host::Device)), names of new
//! disks (they arrive in the [`Volume`](gantry_model::objects::Volume)), actors, the configuration.

#![warn(missing_docs)]

mod allowed_paths;
mod busy;
pub mod conformance;
mod content;
mod contract;
mod diskless;
mod error;
pub mod fake;
mod file;
mod groups;
mod grow;
mod image;
mod lvm;
mod mirror;
mod registry;
mod rename;
mod shared_mark;
mod snapshot;

pub use allowed_paths::AllowedPaths;
pub use content::Content;
pub use contract::{Allocated, Capabilities, DiskIntent, Found, Records, Room, Storage};
pub use diskless::DisklessStorage;
pub use error::StorageError;
pub use file::FileStorage;
pub use groups::VolumeGroups;
pub use grow::Grow;
pub use image::{ImageFile, ImageFormat, ImageProblem};
pub use lvm::{LvmStorage, create_group, machine_disks};
pub use mirror::Mirror;
pub use registry::StorageRegistry;
pub use rename::Rename;
pub use shared_mark::SharedMark;
pub use snapshot::Snapshot;
