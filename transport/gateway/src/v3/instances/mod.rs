//! Version 3 handlers for instances.

mod actions;
mod create;
mod details;
mod list;
mod login;
mod update;

pub(crate) use self::actions::{
    clone, delete, fail_over, migrate, reboot, reinstall, rename, start, stop, suspend,
};
pub(crate) use self::create::{choose_template, create};
pub(crate) use self::details::show;
pub(crate) use self::list::{ListedInstance, list};
pub(crate) use self::update::update;
