//! Which nodes are known to be down, so that jobs do not wait for them with their locks.
//!
//! Every node in use keeps a connection to the master. One without it for a while is down or cut
//! off; it connects by itself when it is back. The cluster actor notes what the link tells, and
//! jobs look. A node that carries out jobs for the master does not know.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use gantry_wire::{BootId, NodeId};
use tokio::time::Instant;

/// How long a node may be without a connection before it counts as down. A daemon that starts again
/// needs about a second, on a busy machine some; lower would refuse jobs because of that, higher
/// makes more of them wait for a dead machine.
const DOWN_AFTER: Duration = Duration::from_secs(10);

/// Cloning is cheap.
#[derive(Clone, Default)]
pub(crate) struct Absences(Option<Arc<Noted>>);

struct Noted {
    began: Instant,
    /// When connections ended.
    lost: Mutex<BTreeMap<NodeId, Instant>>,
    /// The run of each daemon whose report is in the picture.
    reported: Mutex<BTreeMap<NodeId, BootId>>,
}

impl Absences {
    /// From now on, by a new master.
    pub(crate) fn begin() -> Self {
        Self(Some(Arc::new(Noted {
            began: Instant::now(),
            lost: Mutex::default(),
            reported: Mutex::default(),
        })))
    }

    /// The connection of a node has ended.
    pub(crate) fn lost(&self, node: NodeId) {
        if let Some(noted) = &self.0 {
            let mut lost = noted.lost.lock().unwrap_or_else(PoisonError::into_inner);
            lost.insert(node, Instant::now());
        }
    }

    /// Records that the picture has the report of this run of a node's daemon.
    pub(crate) fn record_report(&self, node: NodeId, boot: BootId) {
        if let Some(noted) = &self.0 {
            noted.reported.lock().unwrap_or_else(PoisonError::into_inner).insert(node, boot);
        }
    }

    /// Records that the picture shows a node as disconnected.
    pub(crate) fn forget_report(&self, node: NodeId) {
        if let Some(noted) = &self.0 {
            noted.reported.lock().unwrap_or_else(PoisonError::into_inner).remove(&node);
        }
    }

    /// Until this is true, lists show the node as down even if it is connected.
    pub(crate) fn has_reported(&self, node: NodeId, boot: BootId) -> bool {
        self.0.as_ref().is_some_and(|noted| {
            noted.reported.lock().unwrap_or_else(PoisonError::into_inner).get(&node) == Some(&boot)
        })
    }

    /// Whether a node that has no connection now has had none for long.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.grace(node).is_some_and(|left| left.is_zero())
    }

    /// How long a node that has no connection now may still take to come back, if that is known.
    pub(crate) fn grace(&self, node: NodeId) -> Option<Duration> {
        let noted = self.0.as_ref()?;
        let lost = noted.lost.lock().unwrap_or_else(PoisonError::into_inner);
        Some(DOWN_AFTER.saturating_sub(lost.get(&node).unwrap_or(&noted.began).elapsed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_counts_as_down_only_after_a_while_without_a_connection() {
        let [silent, lost] = [1, 2].map(|id| NodeId(uuid::Uuid::from_u128(id)));
        let absences = Absences::begin();
        assert!(!absences.is_down(silent), "a new master has not heard of anybody yet");
        tokio::time::advance(DOWN_AFTER).await;
        absences.lost(lost);
        assert!(absences.is_down(silent));
        assert_eq!(absences.grace(lost), Some(DOWN_AFTER));
        tokio::time::advance(DOWN_AFTER).await;
        assert!(absences.is_down(lost));
        assert!(!Absences::default().is_down(lost), "who is no master does not know");
    }
}
