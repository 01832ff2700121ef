//! What guests need from the node's network: private networks, the firewall and the metadata
//! service.

pub(crate) mod firewall;
pub(crate) mod metadata;
pub(crate) mod private;
