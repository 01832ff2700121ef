//! Decides when a lease has expired. All times are measured from the start of the master term, with
//! a monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_model::fault_injection::{self, Guard};
use gantry_model::fencing::FencingRecord;
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::lease::{Lease, LeaseVerdict};

/// What one master knows about renewals. It assumes that every node has asked at the start of its
/// term, because the previous master may have granted a renewal until then.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseTimers {
    last_request: BTreeMap<NodeUuid, Duration>,
    /// The leases that have expired. The log learns of that a little later.
    expired: BTreeMap<NodeUuid, Revision>,
}

impl LeaseTimers {
    /// Records a request for a renewal. This must precede its confirmation by the majority.
    pub fn record_request(&mut self, node: NodeUuid, now: Duration) {
        self.last_request.insert(node, now);
    }

    /// Lets an armed lease expire if its machine has certainly been reset. That is final.
    pub fn expire_if_due(&mut self, node: NodeUuid, lease: Lease, now: Duration) {
        let bound = if fault_injection::is_enabled(Guard::Watchdog) {
            lease.timeout.reset_bound()
        } else {
            lease.timeout.duration()
        };
        if now >= self.last_request.get(&node).copied().unwrap_or_default() + bound {
            self.expired.insert(node, lease.id);
        }
    }

    /// The lease in `record`, if it has expired.
    #[must_use]
    pub fn expired_lease(&self, node: NodeUuid, record: &FencingRecord) -> Option<Lease> {
        record.lease.filter(|lease| self.expired.get(&node) == Some(&lease.id))
    }

    /// The answer to a request. A majority must have confirmed `record` after the request arrived.
    #[must_use]
    pub fn verdict(&self, node: NodeUuid, record: &FencingRecord) -> LeaseVerdict {
        if record.fenced.is_some() || self.expired_lease(node, record).is_some() {
            return LeaseVerdict::Expired;
        }
        record.lease.map_or(LeaseVerdict::Disarm, LeaseVerdict::Feed)
    }
}
