//! Compares the disks of a running guest with the copies that its hypervisor keeps in sync.
//!
//! Each block is read from both storages. If they differ, the copy may just be lagging, so the
//! block is read again until it matches or the guest overwrites it. Blocks that do neither are
//! compared once more while the guest is paused and the copy has caught up. Only that comparison
//! can report damage.
//!
//! Data that the guest writes after a block was read is not verified, nor are writes after the
//! switch.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::Device;
use gantry_hv::{DeadlineState, Hypervisor, QuiesceReason, ShutdownDeadline};
use gantry_link::BulkStream;
use gantry_model::config::{DiskTemplate, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_model::rpc::calls::CopyDestination;
use gantry_runtime::BulkKind;
use gantry_storage::{CHECKSUM_BLOCK_BYTES, StorageError, block_checksums};
use gantry_wire::{Access, ErrorChain};
use serde::{Deserialize, Serialize};

use crate::disk::io::{Canceled, Failure, run_disk_io};
use crate::env::NodeEnv;
use crate::hypervisor::IncomingGuest;
use crate::streams::connect_for_signals;

/// How many bytes are read at once. A lower value costs more round trips; a higher one costs more
/// memory.
const CHUNK_BYTES: u64 = 8 << 20;

/// How many chunks may wait to be read again. A higher value can pause the guest for longer; a
/// lower one waits for the copy more often.
const PENDING_CHUNKS_MAX: usize = 16;

/// How many times differing blocks are read again before the guest is paused, and the interval.
/// QEMU checks for new writes every 100 ms.
const RETRIES_MAX: usize = 15;
const RETRY_INTERVAL: Duration = Duration::from_millis(150);

/// The longest time for which the guest stays paused if a storage or a node does not answer.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
enum VerifyError {
    #[error(
        "the copy of disk {index} differs from the original in the block at byte {offset}, so the \
         guest keeps its old disks; check the {template} storage of {node}"
    )]
    Mismatch { index: u32, offset: u64, template: DiskTemplate, node: &'static str },
    #[error("the other node could not read its copy; its log says why")]
    IncompleteAnswer,
    #[error("the disks could not be read within {} s", PAUSE_TIMEOUT.as_secs())]
    TimedOut,
}

/// Asks the node that has accepted a guest for the [`block_checksums`] of a copy. The answer is
/// a big-endian `u32` for each block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ChecksumRequest {
    pub(crate) guest: IncomingGuest,
    pub(crate) disk: DiskUuid,
    bytes: Range<u64>,
}

impl BulkKind for ChecksumRequest {
    const KIND: &'static str = "disk-checksums";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

/// Answers a request. After a failure the answer is incomplete, which the other node notices.
pub(crate) async fn send_checksums(
    env: Arc<NodeEnv>,
    device: PathBuf,
    request: ChecksumRequest,
    mut stream: BulkStream,
) {
    let Range { start, end } = request.bytes;
    let bytes = start..end.min(start.saturating_add(CHUNK_BYTES));
    let send = async {
        let checksums = read_checksums(&env, device, bytes).await?;
        let answer: Vec<u8> = checksums.into_iter().flat_map(u32::to_be_bytes).collect();
        stream.writer.write(answer.into()).await.map_err(Failure::from)
    };
    if let Err(error) = send.await {
        tracing::warn!(disk = %request.disk, error = %ErrorChain(&*error), "could not read a copy");
    }
    let _peer_is_gone = stream.writer.finish().await;
}

async fn read_checksums(
    env: &NodeEnv,
    device: PathBuf,
    bytes: Range<u64>,
) -> Result<Vec<u32>, Failure> {
    run_disk_io(env, move || block_checksums(&device, bytes)).await
}

async fn fetch_checksums(
    env: &NodeEnv,
    from: &CopyDestination,
    request: ChecksumRequest,
) -> Result<Vec<u32>, Failure> {
    let n_blocks = (request.bytes.end - request.bytes.start).div_ceil(CHECKSUM_BLOCK_BYTES);
    let expected = n_blocks as usize * size_of::<u32>();
    let mut stream =
        connect_for_signals::<ChecksumRequest>(env.link.get(), from.node, &from.address, &request)
            .await?;
    let mut answer = Vec::new();
    while answer.len() <= expected
        && let Some(bytes) = stream.reader.read().await?
    {
        answer.extend_from_slice(&bytes);
    }
    if answer.len() != expected {
        return Err(VerifyError::IncompleteAnswer.into());
    }
    Ok(answer.as_chunks().0.iter().copied().map(u32::from_be_bytes).collect())
}

/// The checksums of the same range of a disk and its copy.
struct ChecksumPair {
    bytes: Range<u64>,
    original: Vec<u32>,
    copy: Vec<u32>,
}

/// A block whose copy differed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Difference {
    offset: u64,
    /// The checksum of the original at that time.
    original: u32,
}

impl ChecksumPair {
    /// Returns the differing blocks, sorted by offset.
    fn find_differences(&self) -> Vec<Difference> {
        let offsets = self.bytes.clone().step_by(CHECKSUM_BLOCK_BYTES as usize);
        offsets
            .zip(self.original.iter().zip(&self.copy))
            .filter(|(_, (original, copy))| original != copy)
            .map(|(offset, (&original, _))| Difference { offset, original })
            .collect()
    }

    /// Returns the `earlier` differences that still exist and that the guest has not overwritten.
    fn find_remaining(&self, earlier: &[Difference]) -> Vec<Difference> {
        let is_old = |difference: &Difference| {
            let found = earlier.binary_search_by_key(&difference.offset, |old| old.offset);
            found.is_ok_and(|position| earlier[position] == *difference)
        };
        self.find_differences().into_iter().filter(is_old).collect()
    }
}

/// Verifies the disk copies of one guest.
#[derive(Clone, Copy)]
pub(crate) struct Verifier<'a> {
    pub(crate) env: &'a NodeEnv,
    pub(crate) hypervisor: &'a dyn Hypervisor,
    pub(crate) instance: InstanceUuid,
    /// `None` if the copies are on this node.
    pub(crate) to: Option<&'a CopyDestination>,
}

impl Verifier<'_> {
    /// Compares the (original, copy) pairs as if they were one disk, starting at byte `offset`.
    /// Returns the offset at which to continue if the deadline passes first.
    pub(crate) async fn verify(
        self,
        disks: &[(&Volume, &Volume)],
        offset: u64,
        deadline: ShutdownDeadline,
    ) -> Result<Option<u64>, Failure> {
        let compared = self.compare(disks, offset, deadline).await;
        // Detach all disks, because an interrupted attempt may have attached others.
        let detached = self.detach(disks).await;
        let next = compared?;
        detached?;
        Ok(next)
    }

    async fn compare(
        self,
        disks: &[(&Volume, &Volume)],
        offset: u64,
        mut deadline: ShutdownDeadline,
    ) -> Result<Option<u64>, Failure> {
        // An earlier attempt may have left the guest paused.
        self.hypervisor.quiescer()?.release(self.instance).await?;
        let mut disk_start = 0;
        for (original, copy) in disks {
            let length = self.hypervisor.live_copy()?.length(self.instance, original.uuid).await?;
            let rest = offset.saturating_sub(disk_start)..length;
            if !rest.is_empty() {
                let pair = DiskPair::open(self, original, copy).await?;
                if let Some(next) = pair.compare(rest, &mut deadline).await? {
                    return Ok(Some(disk_start + next));
                }
            }
            disk_start += length;
        }
        Ok(None)
    }

    async fn attach(self, disk: &Volume) -> Result<PathBuf, StorageError> {
        match self.env.storage.get(disk.template())?.attach_reader(disk).await? {
            Device::Path(path) => Ok(path),
            Device::Record | Device::Rbd(_) => Err(StorageError::NoData(disk.template())),
        }
    }

    async fn detach(self, disks: &[(&Volume, &Volume)]) -> Result<(), StorageError> {
        for (original, copy) in disks {
            self.env.storage.get(original.template())?.detach_reader(original).await?;
            if self.to.is_none() {
                self.env.storage.get(copy.template())?.detach_reader(copy).await?;
            }
        }
        Ok(())
    }
}

enum CopyLocation<'a> {
    Local(PathBuf),
    Remote(&'a CopyDestination),
}

/// A disk and its copy, ready for reading.
struct DiskPair<'a> {
    guest: Verifier<'a>,
    original: PathBuf,
    copy: &'a Volume,
    copy_location: CopyLocation<'a>,
}

impl<'a> DiskPair<'a> {
    async fn open(
        guest: Verifier<'a>,
        original: &Volume,
        copy: &'a Volume,
    ) -> Result<Self, StorageError> {
        let copy_location = match guest.to {
            Some(receiver) => CopyLocation::Remote(receiver),
            None => CopyLocation::Local(guest.attach(copy).await?),
        };
        Ok(Self { guest, original: guest.attach(original).await?, copy, copy_location })
    }

    async fn compare(
        &self,
        bytes: Range<u64>,
        deadline: &mut ShutdownDeadline,
    ) -> Result<Option<u64>, Failure> {
        let mut pending = Vec::new();
        let mut offset = bytes.start;
        while offset < bytes.end {
            let chunk = offset..bytes.end.min(offset + CHUNK_BYTES);
            offset = chunk.end;
            let differences = self.read(chunk).await?.find_differences();
            if !differences.is_empty() {
                pending.push(differences);
            }
            if pending.len() == PENDING_CHUNKS_MAX {
                self.resolve(std::mem::take(&mut pending)).await?;
            }
            match deadline.state() {
                DeadlineState::Remaining(_) => {}
                DeadlineState::Expired => break,
                DeadlineState::Canceled => return Err(Canceled.into()),
            }
        }
        self.resolve(pending).await?;
        Ok((offset < bytes.end).then_some(offset))
    }

    /// Rechecks the differences of some chunks, and fails if a block of the copy is damaged.
    async fn resolve(&self, mut pending: Vec<Vec<Difference>>) -> Result<(), Failure> {
        for _ in 0..RETRIES_MAX {
            if pending.is_empty() {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            for differences in &mut pending {
                *differences = self.read(span(differences)).await?.find_remaining(differences);
            }
            pending.retain(|differences| !differences.is_empty());
        }
        if pending.is_empty() {
            return Ok(());
        }

        let Verifier { hypervisor, instance, .. } = self.guest;
        tracing::info!(%instance, "pausing a guest to compare blocks whose copy differs");
        let paused = async {
            hypervisor.quiescer()?.quiesce(instance, QuiesceReason::Comparison).await?;
            let compared = tokio::time::timeout(PAUSE_TIMEOUT, self.require_equal(&pending));
            compared.await.map_err(|_| VerifyError::TimedOut)?
        };
        let compared = paused.await;
        hypervisor.quiescer()?.release(instance).await?;
        compared
    }

    async fn require_equal(&self, pending: &[Vec<Difference>]) -> Result<(), Failure> {
        for differences in pending {
            let reading = self.read(span(differences)).await?;
            if let Some(&Difference { offset, .. }) = reading.find_differences().first() {
                let mismatch = VerifyError::Mismatch {
                    index: self.copy.index,
                    offset,
                    template: self.copy.template(),
                    node: if self.guest.to.is_some() { "the new node" } else { "this node" },
                };
                return Err(mismatch.into());
            }
        }
        Ok(())
    }

    async fn read(&self, bytes: Range<u64>) -> Result<ChecksumPair, Failure> {
        let Verifier { env, instance, .. } = self.guest;
        let copy = async {
            match &self.copy_location {
                CopyLocation::Local(path) => read_checksums(env, path.clone(), bytes.clone()).await,
                CopyLocation::Remote(receiver) => {
                    let request = ChecksumRequest {
                        guest: IncomingGuest { instance, epoch: receiver.epoch },
                        disk: self.copy.uuid,
                        bytes: bytes.clone(),
                    };
                    fetch_checksums(env, receiver, request).await
                }
            }
        };
        let original = read_checksums(env, self.original.clone(), bytes.clone());
        // Both reads must finish before a device is detached, even if one fails.
        let (original, copy) = futures_util::future::join(original, copy).await;
        gantry_host::stall::report_progress();
        Ok(ChecksumPair { bytes, original: original?, copy: copy? })
    }
}

/// The bytes from the first to the last of these blocks.
fn span(differences: &[Difference]) -> Range<u64> {
    match (differences.first(), differences.last()) {
        (Some(first), Some(last)) => first.offset..last.offset + CHECKSUM_BLOCK_BYTES,
        _ => 0..0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: u64 = CHECKSUM_BLOCK_BYTES;

    /// A reading of blocks 10 to 12.
    fn reading(original: [u32; 3], copy: [u32; 3]) -> ChecksumPair {
        ChecksumPair { bytes: 10 * BLOCK..13 * BLOCK, original: original.into(), copy: copy.into() }
    }

    /// The blocks that still differ in `next`, after block 11 differed in the first reading.
    fn remaining_after(next: &ChecksumPair) -> Vec<u64> {
        let earlier = reading([1, 2, 3], [1, 0, 3]).find_differences();
        assert_eq!(span(&earlier), 11 * BLOCK..12 * BLOCK);
        next.find_remaining(&earlier).iter().map(|difference| difference.offset / BLOCK).collect()
    }

    #[test]
    fn a_copy_that_has_caught_up_is_accepted() {
        assert!(remaining_after(&reading([1, 2, 3], [1, 2, 3])).is_empty());
    }

    #[test]
    fn blocks_that_the_guest_has_written_since_do_not_count() {
        assert!(remaining_after(&reading([7, 8, 9], [1, 2, 3])).is_empty());
    }

    #[test]
    fn a_differing_block_remains_while_its_original_is_unchanged() {
        assert_eq!(remaining_after(&reading([1, 2, 3], [1, 0, 3])), [11]);
        assert_eq!(remaining_after(&reading([7, 2, 9], [1, 5, 3])), [11]);
    }
}
