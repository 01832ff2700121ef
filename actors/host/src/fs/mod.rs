//! Files and block devices.

pub(crate) mod bulk_writer;
pub(crate) mod device;
pub mod direct_io;
pub mod durable;
pub mod file_locks;
pub(crate) mod image_paths;
pub(crate) mod path_list;
pub mod sparse;
