//! Remembers which tables of guest memory were sent to jobs, to answer with changes next time.

use std::collections::VecDeque;

use gantry_model::rpc::memory_table::{Fingerprint, MemoryTable};
use gantry_model::rpc::report::NodeInfo;

/// The number of tables that are kept. A query refers to the last answer that its sender had, and
/// other jobs may be answered meanwhile. With fewer, concurrent jobs get whole tables; each further
/// one keeps a few KiB.
const TABLES_MAX: usize = 32;

/// The latest distinct tables, oldest first.
#[derive(Default)]
pub(crate) struct SentTables(VecDeque<MemoryTable>);

impl SentTables {
    /// Remembers the table in `info`, and reduces it to its changes if `base` is still known.
    pub(super) fn reduce(&mut self, info: &mut NodeInfo, base: Fingerprint) {
        let base = self.0.iter().find(|table| table.fingerprint() == base).cloned();
        self.remember(&info.memory_guests);
        if let Some(base) = base {
            info.reduce_memory_guests(&base);
        }
    }

    fn remember(&mut self, table: &MemoryTable) {
        // A new measurement shares nothing with the earlier tables, but a changed copy does.
        let shared = self.0.back().and_then(|last| last.with_changes(&table.changes_since(last)));
        self.0.retain(|known| known.fingerprint() != table.fingerprint());
        self.0.push_back(shared.unwrap_or_else(|| table.clone()));
        if self.0.len() > TABLES_MAX {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::InstanceUuid;
    use gantry_model::units::MiB;
    use uuid::Uuid;

    use super::*;

    fn table(n_guests: usize) -> MemoryTable {
        let instance = |number: usize| InstanceUuid(Uuid::from_u128(number as u128));
        (0..n_guests).map(|number| (instance(number), MiB(4))).collect()
    }

    /// Answers a sender that has `n_known` guests, and returns how many entries were sent.
    fn answer(sent: &mut SentTables, n_known: usize, n_guests: usize) -> usize {
        let mut info = NodeInfo { memory_guests: table(n_guests), ..NodeInfo::default() };
        sent.reduce(&mut info, table(n_known).fingerprint());
        let n_changes = info.memory_changes.as_ref().map_or(0, |changes| changes.entries.len());
        let n_entries = info.memory_guests.len() + n_changes;
        assert!(info.restore_memory_guests(&table(n_known)));
        assert_eq!(info.memory_guests, table(n_guests));
        n_entries
    }

    #[test]
    fn a_recent_table_is_answered_with_changes_and_any_other_in_full() {
        let mut sent = SentTables::default();
        assert_eq!(answer(&mut sent, 99, 100), 100, "as after a restart of the daemon");
        for n_new in 1..=TABLES_MAX {
            assert_eq!(answer(&mut sent, 100, 100 + n_new), n_new);
        }
        assert_eq!(answer(&mut sent, 100, 200), 200);
    }
}
