//! The lease that a node's watchdog enforces. `docs/design/fencing.md` explains the protocol.
//!
//! ```text
//! none ──Offer──▶ offered ──Confirm──▶ armed ──expiry──▶ fenced
//!   ▲                │                   │
//!   └────Release─────┴───────────────────┘
//! ```

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ids::Revision;
use crate::params::InheritedValue;

/// A node feeds its watchdog at most this long after it has asked for the renewal. A lower value
/// wastes the renewals of a busy master; a higher one delays every failover.
pub const GRANT_AGE_MAX: Duration = Duration::from_secs(3);

/// The fewest voters with which leases are granted. With fewer, the loss of one machine would reset
/// all the others.
pub const LEASE_VOTERS_MIN: usize = 3;

/// A watchdog may run slower than the master's clock by one part in this many.
const DRIFT_DIVISOR: u32 = 20;

/// With less, a network outage of ten seconds could reset a machine. Few devices support more.
const TIMEOUT_RANGE_S: RangeInclusive<u16> = 20..=600;

/// The timeout of a watchdog in seconds. A lease lasts just as long, so that a daemon may be down
/// for the rest of its lease although nothing feeds the watchdog meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WatchdogTimeout(u16);

impl WatchdogTimeout {
    pub const DEFAULT: Self = Self(30);

    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_secs(self.0.into())
    }

    /// How long after its last request for a renewal a machine has certainly been reset.
    ///
    /// The watchdog normally fires when the lease ends. But Linux feeds it when the device is
    /// closed, so a daemon that dies just before then postpones the reset by a whole timeout.
    #[must_use]
    pub fn reset_bound(self) -> Duration {
        let lease_and_timeout = self.duration() * 2;
        GRANT_AGE_MAX + lease_and_timeout + lease_and_timeout / DRIFT_DIVISOR
    }
}

impl InheritedValue for WatchdogTimeout {
    const EXPECTED: &'static str = "a number of seconds from 20 to 600";

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok().filter(|seconds| TIMEOUT_RANGE_S.contains(seconds)).map(Self)
    }

    fn to_text(&self) -> String {
        self.0.to_string()
    }

    fn to_json(&self) -> Value {
        self.0.into()
    }
}

/// A lease as the log records it. Renewals are not recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Lease {
    /// The entry that has offered it. A delayed message thus cannot confirm a later lease.
    pub id: Revision,
    pub timeout: WatchdogTimeout,
    /// Whether the node has confirmed that its watchdog runs. Only then is an expiry a proof.
    pub is_armed: bool,
}

/// What a node says about its watchdog when it asks for a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WatchdogStatus {
    Ready,
    /// It runs for the lease with this id.
    Armed(Revision),
    Broken,
}

/// What a node must do with its watchdog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LeaseVerdict {
    /// Feed it once, unless the request is older than [`GRANT_AGE_MAX`].
    Feed(Lease),
    /// Stop it. The log has no lease for this node.
    Disarm,
    /// Do not feed it, and start no guest. The instances may already run elsewhere.
    Expired,
}

/// A change of a node's lease in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LeaseChange {
    Offer(WatchdogTimeout),
    Confirm(Revision),
    Release,
}

impl LeaseChange {
    /// The change that a node's request calls for. `wanted` is `None` if it should hold no lease.
    ///
    /// Only a request leads to a release, so the proof against a silent node is never given up.
    #[must_use]
    pub fn for_request(
        current: Option<Lease>,
        wanted: Option<WatchdogTimeout>,
        status: WatchdogStatus,
    ) -> Option<Self> {
        let wanted = wanted.filter(|_| status != WatchdogStatus::Broken);
        match current {
            None => wanted.map(Self::Offer),
            Some(lease) if wanted != Some(lease.timeout) => Some(Self::Release),
            Some(lease) if !lease.is_armed && status == WatchdogStatus::Armed(lease.id) => {
                Some(Self::Confirm(lease.id))
            }
            Some(_) => None,
        }
    }

    /// The lease after this change in the entry `revision`. An outdated change has no effect.
    #[must_use]
    pub fn apply_to(self, current: Option<Lease>, revision: Revision) -> Option<Lease> {
        match (self, current) {
            (Self::Offer(timeout), None) => Some(Lease { id: revision, timeout, is_armed: false }),
            (Self::Confirm(id), Some(lease)) if lease.id == id => {
                Some(Lease { is_armed: true, ..lease })
            }
            (Self::Offer(_) | Self::Confirm(_), _) => current,
            (Self::Release, _) => None,
        }
    }
}
