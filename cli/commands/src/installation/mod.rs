//! What `gantry install` puts on a machine, where, and how it is removed again.
//!
//! [`layout`] knows the directories, [`contents`] the files, [`record`] what an earlier install has
//! created, and [`disk`] writes. The commands are `top/install.rs` and `top/uninstall.rs`.
//!
//! Deliberately absent: starting, stopping or enabling the service, which is up to the operator or
//! to the scripts of a package.

pub(crate) mod contents;
pub(crate) mod disk;
pub(crate) mod gateway;
pub(crate) mod layout;
mod manual;
pub(crate) mod record;
pub(crate) mod shells;
pub(crate) mod unit;
