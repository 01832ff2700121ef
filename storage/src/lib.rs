//! Volume storage: the trait, its implementations, the conformance suites.
//!
//! It owns: what a storage promises ([`Storage`]), the one per template on a node
//! ([`StorageRegistry`]), disks that are files ([`FileStorage`]) or volumes ([`LvmStorage`],
//! [`ThinStorage`]), disks outside the nodes ([`RbdStorage`], [`GlusterStorage`], [`ExtStorage`],
//! [`BlockdevStorage`]), their way to another node ([`PartReader`], [`PartWriter`]),
//! volumes that DRBD replicates ([`DrbdStorage`]),
//! images that are copied onto disks ([`ImageFile`]), nothing at all ([`DisklessStorage`]), disks
//! that are only records ([`fake`]), what is asked of disks with replicas ([`Mirror`]) or that can
//! become larger ([`Grow`]), and the tests that every storage passes (`conformance`, with the
//! feature `testing`). Called by the node's disk actors.
//!
//! Deliberately absent: hypervisors (they get a [`Device`](gantry_host::Device)), names of new
//! disks (they arrive in the [`Volume`](gantry_model::config::Volume)), actors, the configuration.

#![warn(missing_docs)]

mod blockdev;
mod busy;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod content;
mod contract;
mod diskless;
mod drbd;
mod error;
mod ext;
pub mod fake;
mod file;
mod gluster;
mod image;
mod lvm;
mod rbd;
mod registry;

pub use blockdev::BlockdevStorage;
pub use content::Content;
pub use content::checksums::{CHECKSUM_BLOCK_BYTES, block_checksums};
pub use content::dump::{DumpReader, DumpTarget, DumpWriter};
pub use content::transfer::{PartReader, PartWriter};
pub use contract::checkpoints::Marks;
pub use contract::fence::Fence;
pub use contract::grow::Grow;
pub use contract::mirror::{Arbiter, Mirror, ObservedReplica, Suspension};
pub use contract::rename::Rename;
pub use contract::snapshot::Snapshot;
pub use contract::user_snapshots::KeptSnapshots;
pub use contract::volume_groups::VolumeGroups;
pub use contract::{Allocated, Capabilities, DiskIntent, Found, Providers, Records, Room, Storage};
pub use diskless::DisklessStorage;
pub use drbd::DrbdStorage;
pub use error::StorageError;
pub use ext::ExtStorage;
pub use file::FileStorage;
pub use file::allowed_paths::AllowedPaths;
pub use file::shared_marker::SharedMark;
pub use gluster::GlusterStorage;
pub use image::{ImageFile, ImageFormat, ImageProblem, check_checksum, listed_checksum, sha256_of};
pub use lvm::{LvmStorage, ThinStorage, create_group, machine_disks};
pub use rbd::RbdStorage;
pub use registry::StorageRegistry;
