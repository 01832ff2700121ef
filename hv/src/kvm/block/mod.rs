//! Block jobs and other work on the disks of a running guest.

pub(crate) mod fleecing;
pub(crate) mod mirror;
pub(crate) mod overlays;
pub(crate) mod quiesce;
pub(crate) mod resize;
mod resync;
pub(crate) mod tracking;
