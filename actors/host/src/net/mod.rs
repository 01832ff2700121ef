//! Network interfaces, addresses and routes.

pub(crate) mod announce;
pub(crate) mod capability;
pub(crate) mod floating_ip;
pub mod netlink;
