//! Units on the cluster.

mod activate_master_ip;
mod deactivate_master_ip;
mod destroy;
mod master_ip;
mod modify;
mod redist_conf;
mod rename;
mod renew_crypto;
