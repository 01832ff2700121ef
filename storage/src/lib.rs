//! Storage backends for instance disks.
//!
//! The node's disk actors look up a backend by disk template in the [`StorageRegistry`]. Every
//! backend implements [`Storage`], and may offer optional capabilities such as [`Grow`] and
//! [`Mirror`].
//!
//! - Files and logical volumes: [`FileStorage`], [`LvmStorage`], [`ThinStorage`].
//! - Replicated volumes: [`DrbdStorage`].
//! - External storage: [`RbdStorage`], [`GlusterStorage`], [`ExtStorage`], [`BlockdevStorage`].
//! - Backends of an embedding program: [`ProviderRouter`].
//! - No data: [`DisklessStorage`] and [`fake`].
//!
//! The crate also copies images onto disks ([`ImageFile`]) and streams disks between nodes
//! ([`RangeReader`], [`RangeWriter`]). With the `testing` feature, `conformance` provides the tests
//! that every backend must pass.
//!
//! It does not depend on hypervisors, which only receive a [`Device`](gantry_host::Device), or on
//! actors or the configuration. Callers choose the name of a new disk and pass it in the
//! [`Volume`](gantry_model::config::Volume).

#![warn(missing_docs)]

mod blockdev;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod content;
mod contract;
mod device_lock;
mod diskless;
mod drbd;
mod error;
mod ext;
pub mod fake;
mod file;
mod gluster;
mod image;
mod lvm;
mod provider_router;
mod rbd;
mod registry;

pub use blockdev::BlockdevStorage;
pub use content::Content;
pub use content::checksums::{CHECKSUM_BLOCK_BYTES, block_checksums};
pub use content::dump::{DumpReader, DumpTarget, DumpWriter};
pub use content::transfer::{RangeReader, RangeWriter, copy_range};
pub use contract::checkpoints::DiskCheckpoints;
pub use contract::fence::Fence;
pub use contract::grow::Grow;
pub use contract::mirror::{Arbiter, Mirror, ObservedReplica, Suspension};
pub use contract::rename::Rename;
pub use contract::snapshot::Snapshot;
pub use contract::user_snapshots::UserSnapshots;
pub use contract::volume_groups::VolumeGroups;
pub use contract::{
    AllocatedSpace, Capabilities, DiskInfo, DiskIntent, PoolSpace, Providers, Storage,
    WriteRecorder, check_min_size, recover_by_finding,
};
pub use diskless::DisklessStorage;
pub use drbd::DrbdStorage;
pub use drbd::ganeti::GanetiReplica;
pub use error::StorageError;
pub use ext::ExtStorage;
pub use file::FileStorage;
pub use file::allowed_paths::AllowedPaths;
pub use file::shared_marker::SharedMarker;
pub use gluster::GlusterStorage;
pub use image::{ImageFile, ImageFormat, ImageProblem, find_checksum, sha256_of, verify_checksum};
pub use lvm::{LvmStorage, ThinStorage, create_group, list_machine_disks};
pub use provider_router::ProviderRouter;
pub use rbd::RbdStorage;
pub use registry::StorageRegistry;
