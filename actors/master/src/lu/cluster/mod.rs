//! Units on the cluster.

mod activate_master_ip;
mod deactivate_master_ip;
mod destroy;
mod master_ip;
mod modify;
mod redist_conf;
mod rename;
mod renew_crypto;
mod repair_disk_sizes;
mod verify;
mod verify_config;
mod verify_disks;
mod verify_group;
