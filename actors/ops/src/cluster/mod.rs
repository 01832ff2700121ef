//! The logical units of the cluster opcodes.

mod activate_master_ip;
mod deactivate_master_ip;
mod destroy;
mod info;
mod master_ip;
mod modify;
mod query;
mod redist_conf;
mod rename;
pub(super) mod renew_crypto;
mod repair_disk_sizes;
mod search_tags;
mod verify;
mod verify_config;
mod verify_disks;
mod verify_group;
