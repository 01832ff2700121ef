//! This node's files and records for disks, images and exports.

pub(crate) mod disk_links;
pub(crate) mod exports;
pub(crate) mod images;
pub(crate) mod replicas;
pub(crate) mod uploads;
