//! The files that `gantry install` creates and `gantry uninstall` removes.
//!
//! [`layout`] defines the directories and [`contents`] the files. [`record`] lists what an earlier
//! installation created, and [`disk`] does the writing. The commands themselves are in
//! `top/install.rs` and `top/uninstall.rs`.
//!
//! Starting, stopping and enabling the service is left to the operator or to package scripts.

pub(crate) mod contents;
pub(crate) mod disk;
pub(crate) mod gateway;
pub(crate) mod layout;
mod manual;
pub(crate) mod record;
pub(crate) mod shells;
pub(crate) mod unit;
