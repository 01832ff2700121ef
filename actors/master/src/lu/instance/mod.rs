//! Units on instances.

mod batch_create;
mod change_group;
mod choosing;
mod create;
mod failover;
mod grow_disk;
mod growth;
mod migrate;
mod modify;
mod moving;
mod name_check;
mod nics;
mod osparams;
mod policy;
mod reboot;
mod reinstall;
mod remove;
mod rename;
mod shutdown;
mod startup;

pub(in crate::lu) use policy::{check_networks, newly_violating};

pub(super) use self::create::check_disk;
