//! The data that the metadata service returns to a guest, and the communication NIC that it uses.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::config::Nic;
use crate::params::PrivateParams;

/// Where guests reach the service, on port 80.
pub const SERVICE_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

/// The name of a communication interface begins with this.
pub const NIC_PREFIX: &str = "ganeti:communication:";

/// The OS of a guest, as of its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Metadata {
    /// The OS name with its variant; may be empty.
    pub os: String,
    /// The public OS parameters, including the cluster's defaults.
    pub public: BTreeMap<String, String>,
    /// The private OS parameters, including the cluster's defaults.
    pub private: PrivateParams,
}

impl Nic {
    /// Whether this is the communication NIC, which leads to the metadata service.
    #[must_use]
    pub fn is_for_communication(&self) -> bool {
        self.name.as_ref().is_some_and(|name| name.starts_with(NIC_PREFIX))
    }
}
