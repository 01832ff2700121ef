//! A set of changed blocks.

use std::io;
use std::ops::Range;
use std::path::Path;

use gantry_host::nbd::NbdClient;
use roaring::RoaringBitmap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

/// Bytes per bit of a dirty bitmap, which costs 16 MiB of memory per TiB. With a higher value,
/// small writes would make backups several times as large as the changes.
pub(crate) const BLOCK_BYTES: u32 = 8192;

/// The changed blocks of a disk of up to 32 TiB.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChangedBlocks(RoaringBitmap);

impl ChangedBlocks {
    /// Adds a dirty bitmap of an NBD export. Blocks the thread.
    ///
    /// # Errors
    /// An I/O error if the server fails, or lacks the export or the bitmap.
    pub fn add_bitmap(&mut self, socket: &Path, export: &str, bitmap: &str) -> io::Result<()> {
        let mut client = NbdClient::connect(socket, export, Some(bitmap))?;
        let mut position = 0;
        while let Some(dirty) = client.next_part(position)? {
            position = dirty.end;
            self.add(dirty)?;
        }
        self.0.optimize();
        Ok(())
    }

    pub(super) fn add(&mut self, bytes: Range<u64>) -> io::Result<()> {
        let first = u32::try_from(bytes.start / u64::from(BLOCK_BYTES));
        let end = u32::try_from(bytes.end.div_ceil(BLOCK_BYTES.into()));
        self.0.insert_range(first.map_err(io::Error::other)?..end.map_err(io::Error::other)?);
        Ok(())
    }

    /// The changed byte ranges, in order. The last may extend beyond the end of the disk.
    #[must_use]
    pub fn to_ranges(&self) -> Vec<Range<u64>> {
        let offset = |block: u32| u64::from(block) * u64::from(BLOCK_BYTES);
        let mut blocks = self.0.iter();
        std::iter::from_fn(|| blocks.next_range())
            .map(|run| offset(*run.start())..offset(*run.end()) + u64::from(BLOCK_BYTES))
            .collect()
    }
}

impl Serialize for ChangedBlocks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        self.0.serialize_into(&mut bytes).map_err(ser::Error::custom)?;
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de> Deserialize<'de> for ChangedBlocks {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = serde_bytes::ByteBuf::deserialize(deserializer)?;
        RoaringBitmap::deserialize_from(bytes.as_slice()).map(Self).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_rounded_outwards_and_joined() {
        let mut blocks = ChangedBlocks::default();
        for bytes in [8191..8193, 16_384..16_385, (1 << 40) + 5..(1 << 40) + 6] {
            blocks.add(bytes).expect("fits");
        }
        assert_eq!(blocks.to_ranges(), [0..24_576, 1 << 40..(1 << 40) + 8192]);
    }
}
