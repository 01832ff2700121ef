//! Interning of turn names, so that a flight record fits into two words.
//!
//! There is one table per process. A name is interned when a ref or a protocol is created, never
//! per message. The ids are only used for diagnostics and never leave the process.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The id of an interned name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NameId(u16);

impl NameId {
    /// A closure queued with [`LocalRef::act`](crate::LocalRef::act).
    pub(crate) const CLOSURE: Self = Self(1);
    /// The continuation of a `spawn_then`.
    pub(crate) const THEN: Self = Self(2);
    /// The continuation of a `hold_then`.
    pub(crate) const HOLD: Self = Self(3);
    /// The continuation of an `after`.
    pub(crate) const TIMER: Self = Self(4);
    /// The factory together with `started`.
    pub(crate) const STARTED: Self = Self(5);
    /// The `stopping` hook.
    pub(crate) const STOPPING: Self = Self(6);
    /// Any name that did not fit into the table.
    const OTHER: Self = Self(7);
    /// The time between turns, spent on the queue and on bookkeeping.
    pub(crate) const BETWEEN_TURNS: Self = Self(8);

    /// Returns the id for packing into a record.
    pub(crate) fn bits(self) -> u64 {
        u64::from(self.0)
    }

    /// Returns the id in the low 16 bits of `bits`.
    pub(crate) fn from_bits(bits: u64) -> Self {
        Self((bits & 0xffff) as u16)
    }

    /// Whether this is the wire name of a message, and not one of the predefined names.
    pub(crate) fn is_message(self) -> bool {
        usize::from(self.0) >= PREDEFINED.len()
    }

    pub(crate) fn as_str(self) -> &'static str {
        let table = TABLE.lock();
        let fixed = PREDEFINED.get(usize::from(self.0)).copied();
        fixed
            .or_else(|| table.names.get(usize::from(self.0) - PREDEFINED.len()).copied())
            .unwrap_or(PREDEFINED[usize::from(Self::OTHER.0)])
    }
}

/// The predefined names. Id 0 is reserved, so that a packed word of zero means "no turn".
const PREDEFINED: [&str; 9] =
    ["none", "closure", "then", "hold", "timer", "started", "stopping", "other", "between turns"];

/// Maximum number of names, given by the width of the field in a flight record. Further names are
/// shown as `other`. The program has only a few hundred wire names.
const NAMES_MAX: usize = u16::MAX as usize - PREDEFINED.len();

struct Table {
    names: Vec<&'static str>,
    ids: BTreeMap<&'static str, NameId>,
}

static TABLE: Mutex<Table> = Mutex::new(Table { names: Vec::new(), ids: BTreeMap::new() });

/// Returns the id of `name`, which stays the same for the lifetime of the process.
pub(crate) fn intern(name: &'static str) -> NameId {
    let mut table = TABLE.lock();
    if let Some(id) = table.ids.get(name) {
        return *id;
    }
    if table.names.len() == NAMES_MAX {
        return NameId::OTHER;
    }
    let id = NameId((PREDEFINED.len() + table.names.len()) as u16);
    table.names.push(name);
    table.ids.insert(name, id);
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interning_is_stable_and_reversible() {
        let first = intern("names-test-a");
        let second = intern("names-test-b");
        assert_ne!(first, second);
        assert_eq!(intern("names-test-a"), first);
        assert_eq!(NameId::from_bits(second.bits()).as_str(), "names-test-b");
        assert_eq!(NameId::TIMER.as_str(), "timer");
    }
}
