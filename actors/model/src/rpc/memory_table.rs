//! A table of memory sizes by instance that is cheap to copy, to compare and to send as changes.
//!
//! Every start compares the memory that is reserved on a node with what its guests have. The two
//! differ in a few entries among thousands. A table therefore consists of shards with a hash each.
//! Copies share their shards, and a comparison skips the shards whose hashes are equal.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::InstanceUuid;
use crate::units::MiB;

/// The number of shards. With fewer, each change copies and compares more entries of a large table;
/// with more, every copy of a table takes longer.
const N_SHARDS: u8 = 64;

/// A hash of the content of a [`MemoryTable`]. It is the same on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Adds an entry, or removes one that was added. The order of the entries does not matter.
    fn toggle(&mut self, instance: InstanceUuid, memory: MiB) {
        let (high, low) = instance.0.as_u64_pair();
        self.0 ^= mix(mix(mix(high) ^ low) ^ memory.0);
    }
}

/// One step of SplitMix64. The hashers of the standard library may change between versions.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// A memory size for each of some instances. It is encoded as a plain map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(from = "BTreeMap<InstanceUuid, MiB>", into = "BTreeMap<InstanceUuid, MiB>")]
pub struct MemoryTable {
    /// The shards that are not empty.
    shards: BTreeMap<u8, Arc<Shard>>,
    fingerprint: Fingerprint,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Shard {
    /// A tree, because a hostile node can put all its entries into one shard.
    entries: BTreeMap<InstanceUuid, MiB>,
    fingerprint: Fingerprint,
    /// Wraps, because a faulty node may report any size.
    total_mib: u64,
}

impl Shard {
    fn get(&self, instance: InstanceUuid) -> Option<MiB> {
        self.entries.get(&instance).copied()
    }
}

fn shard_number(instance: InstanceUuid) -> u8 {
    instance.0.as_bytes()[15] % N_SHARDS
}

/// The changes that turn one [`MemoryTable`] into another.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemoryChanges {
    /// The table that the changes apply to.
    pub base: Fingerprint,
    /// The new sizes; `None` removes the entry.
    pub entries: BTreeMap<InstanceUuid, Option<MiB>>,
}

impl MemoryTable {
    /// The size for an instance, if it has an entry.
    #[must_use]
    pub fn get(&self, instance: InstanceUuid) -> Option<MiB> {
        self.shards.get(&shard_number(instance))?.get(instance)
    }

    /// Sets the size for an instance. `None` removes its entry.
    pub fn set(&mut self, instance: InstanceUuid, memory: Option<MiB>) {
        if self.get(instance) == memory {
            return;
        }
        let number = shard_number(instance);
        let shard = Arc::make_mut(self.shards.entry(number).or_default());
        if let Some(old) = shard.entries.remove(&instance) {
            shard.total_mib = shard.total_mib.wrapping_sub(old.0);
            shard.fingerprint.toggle(instance, old);
            self.fingerprint.toggle(instance, old);
        }
        if let Some(memory) = memory {
            shard.entries.insert(instance, memory);
            shard.total_mib = shard.total_mib.wrapping_add(memory.0);
            shard.fingerprint.toggle(instance, memory);
            self.fingerprint.toggle(instance, memory);
        }
        if shard.entries.is_empty() {
            self.shards.remove(&number);
        }
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shards.values().map(|shard| shard.entries.len()).sum()
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// The sum of all sizes.
    #[must_use]
    pub fn total(&self) -> MiB {
        MiB(self.shards.values().map(|shard| shard.total_mib).fold(0, u64::wrapping_add))
    }

    /// The hash of all entries.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// The entries that `other` lacks, or has with another size.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Vec<(InstanceUuid, MiB)> {
        let mut different = Vec::new();
        for (number, shard) in &self.shards {
            let theirs = other.shards.get(number);
            if theirs.is_some_and(|theirs| theirs.fingerprint == shard.fingerprint) {
                continue;
            }
            for (&instance, &memory) in &shard.entries {
                if theirs.and_then(|theirs| theirs.get(instance)) != Some(memory) {
                    different.push((instance, memory));
                }
            }
        }
        different
    }

    /// The changes that turn `base` into this table.
    #[must_use]
    pub fn changes_since(&self, base: &Self) -> MemoryChanges {
        let mut entries = BTreeMap::new();
        for (instance, _) in base.difference(self) {
            entries.insert(instance, None);
        }
        for (instance, memory) in self.difference(base) {
            entries.insert(instance, Some(memory));
        }
        MemoryChanges { base: base.fingerprint, entries }
    }

    /// This table with the changes applied; `None` if they belong to another table.
    #[must_use]
    pub fn with_changes(&self, changes: &MemoryChanges) -> Option<Self> {
        if changes.base != self.fingerprint {
            return None;
        }
        let mut changed = self.clone();
        for (instance, memory) in &changes.entries {
            changed.set(*instance, *memory);
        }
        Some(changed)
    }
}

impl Extend<(InstanceUuid, MiB)> for MemoryTable {
    fn extend<I: IntoIterator<Item = (InstanceUuid, MiB)>>(&mut self, entries: I) {
        for (instance, memory) in entries {
            self.set(instance, Some(memory));
        }
    }
}

impl FromIterator<(InstanceUuid, MiB)> for MemoryTable {
    fn from_iter<I: IntoIterator<Item = (InstanceUuid, MiB)>>(entries: I) -> Self {
        let mut table = Self::default();
        table.extend(entries);
        table
    }
}

impl From<BTreeMap<InstanceUuid, MiB>> for MemoryTable {
    fn from(entries: BTreeMap<InstanceUuid, MiB>) -> Self {
        entries.into_iter().collect()
    }
}

impl From<MemoryTable> for BTreeMap<InstanceUuid, MiB> {
    fn from(table: MemoryTable) -> Self {
        table.shards.values().flat_map(|shard| shard.entries.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn instance(number: u128) -> InstanceUuid {
        InstanceUuid(Uuid::from_u128(number))
    }

    fn table(numbers: impl Iterator<Item = u128>) -> MemoryTable {
        numbers.map(|number| (instance(number), MiB(4))).collect()
    }

    #[test]
    fn equal_entries_give_equal_tables_however_they_were_reached() {
        let mut changed = table((0..200).rev());
        changed.set(instance(3), Some(MiB(9)));
        changed.set(instance(3), Some(MiB(4)));
        for number in 10..200 {
            changed.set(instance(number), None);
        }
        assert_eq!(changed, table(0..10));
        assert_eq!((changed.len(), changed.total()), (10, MiB(40)));
    }

    #[test]
    fn changes_name_only_what_differs_and_apply_only_to_their_base() {
        let base = table(0..1_000);
        let mut current = table(1..1_001);
        current.set(instance(500), Some(MiB(2)));
        let changes = current.changes_since(&base);
        let expected =
            [(instance(0), None), (instance(500), Some(MiB(2))), (instance(1_000), Some(MiB(4)))];
        assert_eq!(changes.entries, BTreeMap::from(expected));
        assert_eq!(current.with_changes(&changes), None);
        assert_eq!(base.with_changes(&changes), Some(current));
    }

    #[test]
    fn a_table_survives_its_encoding() {
        let sent = table(0..100);
        let bytes = gantry_wire::encode(&sent).expect("encodes");
        let received: MemoryTable = gantry_wire::decode(&bytes).expect("decodes");
        assert_eq!(received, sent);
    }
}
