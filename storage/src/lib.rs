//! Volume storage: the trait, its implementations, the conformance suites.
//!
//! It owns: what a storage promises ([`Storage`]), the one per template on a node
//! ([`StorageRegistry`]), disks that are files ([`FileStorage`]) or volumes ([`LvmStorage`],
//! [`ThinStorage`]), disks outside the nodes ([`RbdStorage`], [`GlusterStorage`], [`ExtStorage`],
//! [`BlockdevStorage`]), their way to another node ([`PartReader`], [`PartWriter`]),
//! volumes that DRBD replicates ([`DrbdStorage`]),
//! images that are copied onto disks ([`ImageFile`]), nothing at all ([`DisklessStorage`]), disks
//! that are only records ([`fake`]), what is asked of disks with replicas ([`Mirror`]) or that can
//! become larger ([`Grow`]), and the tests that every storage passes ([`conformance`]). Called by
//! the node's disk actors.
//!
//! Deliberately absent: hypervisors (they get a [`Device`](gantry_host::Device)), names of new
//! disks (they arrive in the [`Volume`](gantry_model::objects::Volume)), actors, the configuration.

#![warn(missing_docs)]

mod allowed_paths;
mod blockdev;
mod busy;
mod checksums;
pub mod conformance;
mod content;
mod contract;
mod direct_io;
mod discard;
mod diskless;
mod drbd;
mod dump;
mod error;
mod ext;
pub mod fake;
mod fence;
mod file;
mod gluster;
mod groups;
mod grow;
mod image;
mod kept;
mod lvm;
mod marks;
mod mirror;
mod rbd;
mod registry;
mod rename;
mod shared_mark;
mod snapshot;
mod transfer;

pub use allowed_paths::AllowedPaths;
pub use blockdev::BlockdevStorage;
pub use checksums::{CHECKSUM_BLOCK_BYTES, block_checksums};
pub use content::Content;
pub use contract::{Allocated, Capabilities, DiskIntent, Found, Providers, Records, Room, Storage};
pub use diskless::DisklessStorage;
pub use drbd::DrbdStorage;
pub use dump::{DumpReader, DumpTarget, DumpWriter};
pub use error::StorageError;
pub use ext::ExtStorage;
pub use fence::Fence;
pub use file::FileStorage;
pub use gluster::GlusterStorage;
pub use groups::VolumeGroups;
pub use grow::Grow;
pub use image::{ImageFile, ImageFormat, ImageProblem, check_checksum, listed_checksum, sha256_of};
pub use kept::KeptSnapshots;
pub use lvm::{LvmStorage, ThinStorage, create_group, machine_disks};
pub use marks::Marks;
pub use mirror::{Arbiter, Mirror, ObservedReplica, Suspension};
pub use rbd::RbdStorage;
pub use registry::StorageRegistry;
pub use rename::Rename;
pub use shared_mark::SharedMark;
pub use snapshot::Snapshot;
pub use transfer::{PartReader, PartWriter};
