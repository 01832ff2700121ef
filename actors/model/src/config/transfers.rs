//! How nodes send memory and disks to each other.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Node;
use crate::params::InheritedValue;

/// Where a node receives bulk data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BulkAddress {
    /// The address of its daemon, as `host:port`. Every transfer is opened there.
    pub daemon: String,
    /// The address to which the data should go instead.
    pub secondary_ip: Option<IpAddr>,
}

impl Node {
    /// Where `peer` sends bulk data to this node. Only nodes of one group use their secondary
    /// addresses, because each group may have a network of its own, as in Ganeti.
    #[must_use]
    pub fn bulk_address_for(&self, peer: &Self) -> BulkAddress {
        let shares_network = peer.group == self.group && peer.own_secondary_ip().is_some();
        BulkAddress {
            daemon: self.address.clone(),
            secondary_ip: self.own_secondary_ip().filter(|_| shares_network),
        }
    }
}

/// How many connections one disk copy or migration uses for its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "u8")]
pub struct StreamCount(u8);

impl StreamCount {
    /// More streams only add threads on a network of 25 Gbit/s; fewer do not fill it.
    pub const DEFAULT: Self = Self(4);
    pub const ONE: Self = Self(1);

    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }
}

impl TryFrom<u8> for StreamCount {
    type Error = &'static str;

    fn try_from(count: u8) -> Result<Self, Self::Error> {
        (1..=16).contains(&count).then_some(Self(count)).ok_or(Self::EXPECTED)
    }
}

impl InheritedValue for StreamCount {
    const EXPECTED: &'static str = "a number from 1 to 16";

    fn parse(text: &str) -> Option<Self> {
        text.parse::<u8>().ok()?.try_into().ok()
    }

    fn to_text(&self) -> String {
        self.0.to_string()
    }

    fn to_json(&self) -> Value {
        self.0.into()
    }
}
