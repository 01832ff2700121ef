//! Logical units for the disks of an instance.

pub(crate) mod activate;
pub(crate) mod deactivate;
pub(crate) mod grow;
pub(crate) mod recreate;
pub(crate) mod replace;
pub(crate) mod resolve_split_brain;
