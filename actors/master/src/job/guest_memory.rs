//! Remembers the memory of each node's guests, so that a node only has to send what has changed.
//!
//! A query names the remembered table by the hash of its content, and the node answers with its
//! current measurement. A table that is old or lost therefore only makes the answer longer.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::ids::NodeUuid;
use gantry_model::rpc::facts::{Fact, FactQuery};
use gantry_model::rpc::memory_table::MemoryTable;
use parking_lot::Mutex;

/// The table in the last answer of each node. Clones share their content.
#[derive(Clone, Default)]
pub(crate) struct GuestMemoryCache(Arc<Mutex<BTreeMap<NodeUuid, Arc<MemoryTable>>>>);

impl GuestMemoryCache {
    /// Rewrites the queries for a node's resources, and returns the table that they now refer to.
    pub(super) fn ask_for_changes(
        &self,
        node: NodeUuid,
        queries: &mut [FactQuery],
    ) -> Arc<MemoryTable> {
        let base = self.0.lock().get(&node).cloned().unwrap_or_default();
        for query in queries {
            if matches!(query, FactQuery::Node | FactQuery::NodeMemory) {
                let with_storage = *query == FactQuery::Node;
                *query = FactQuery::NodeSince { base: base.fingerprint(), with_storage };
            }
        }
        base
    }

    /// Completes the answers to such queries, and remembers the new table.
    pub(super) fn restore(
        &self,
        node: NodeUuid,
        base: &MemoryTable,
        queries: &[FactQuery],
        facts: &mut [Fact],
    ) {
        for (query, fact) in queries.iter().zip(facts) {
            // A few bytes of changes can become a large table, so only requested ones are applied.
            if !matches!(query, FactQuery::NodeSince { .. }) {
                continue;
            }
            let Fact::Node(info) = fact else { continue };
            if info.restore_memory_guests(base) {
                self.0.lock().insert(node, Arc::new(info.memory_guests.clone()));
            } else {
                self.0.lock().remove(&node);
                *fact = Fact::No { reason: "its list of the memory of guests is invalid".into() };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::InstanceUuid;
    use gantry_model::rpc::report::NodeInfo;
    use gantry_model::units::MiB;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn answers_that_were_not_requested_are_not_expanded() {
        let base: MemoryTable =
            (0..10).map(|number| (InstanceUuid(Uuid::from_u128(number)), MiB(4))).collect();
        let whole = NodeInfo { memory_guests: base.clone(), ..NodeInfo::default() };
        let mut reduced = whole.clone();
        reduced.reduce_memory_guests(&base);
        let reduced = Fact::Node(reduced);
        let since = FactQuery::NodeSince { base: base.fingerprint(), with_storage: false };
        let queries = [since, FactQuery::BootId];
        let mut facts = vec![reduced.clone(); 3];
        GuestMemoryCache::default().restore(NodeUuid(Uuid::nil()), &base, &queries, &mut facts);
        assert_eq!(facts, [Fact::Node(whole), reduced.clone(), reduced]);
    }
}
