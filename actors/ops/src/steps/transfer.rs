//! Steps that copy a disk, to another node or within one.

use gantry_engine::state::ClusterState;
use gantry_model::config::{BulkAddress, Node, StreamCount, Volume};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::calls::{
    CloneAction, DiskClone, DiskFetch, DiskOffer, DiskVersion, TargetContent,
};
use gantry_model::units::{MiB, Millis};
use serde::{Deserialize, Serialize};

use crate::steps::wipe::CHUNKS_MAX;

/// Maximum number of retries per disk, each after [`RETRY_DELAY`]. This covers a daemon restart or
/// a short network outage. More retries would keep the guest down for an unreadable disk.
const RETRIES_MAX: usize = 4;
const RETRY_DELAY: Millis = Millis(5_000);

/// How much one step copies between nodes, unless the disk would need too many steps. Each step
/// opens new connections, which must get up to speed. Larger steps delay a cancellation.
const TRANSFER_SIZE_MIN: MiB = MiB(1024);

/// Returns the attempts of a transfer so far. After an interruption it waits, lets `reopen` grant
/// the access again, and repeats the whole step. Any other failure ends the opcode.
pub(crate) fn with_retries(step: &Step, reopen: &Step, done: &[StepRecord]) -> Vec<Step> {
    let attempts = done.iter().filter(|record| record.step.action == step.action);
    let n_failed = attempts.filter(|record| record.has_failed()).count().min(RETRIES_MAX);
    let mut steps = Vec::new();
    for n_retries in 0..=n_failed {
        if n_retries > 0 {
            steps.push(wait_step());
            steps.push(reopen.clone());
        }
        steps.push(Step { is_retried: n_retries < RETRIES_MAX, ..step.clone() });
    }
    steps
}

fn wait_step() -> Step {
    Step::new("wait before the next attempt", StepAction::Wait { duration: RETRY_DELAY })
}

/// A copy of the volume `from` to the volume `to`, which the same node can reach.
pub(crate) struct LocalCopy {
    pub(crate) node: NodeUuid,
    pub(crate) from: Volume,
    pub(crate) version: DiskVersion,
    pub(crate) to: Volume,
    /// What `to` holds.
    pub(crate) content: TargetContent,
}

impl LocalCopy {
    /// Returns a step for each chunk, given as its offset and size. The caller closes the source
    /// afterwards.
    pub(crate) fn steps(&self, chunks: impl Iterator<Item = (MiB, MiB)>) -> Vec<Step> {
        let index = self.to.index;
        let mut steps = Vec::new();
        for (offset, size) in chunks {
            let copy = DiskClone {
                disk: self.to.clone(),
                from: self.from.clone(),
                version: self.version,
                action: CloneAction::Copy { offset, size, target: self.content },
            };
            let name = format!("copy disk {index} from offset {offset}");
            let mut step = Step::new(name, StepAction::call(self.node, copy));
            if offset == MiB(0) {
                let message = format!("* copying disk {index}");
                step = step.undone_by(self.close_action()).with_message(message);
            }
            steps.push(step);
        }
        steps
    }

    /// Closes the snapshot, if one was read.
    pub(crate) fn close_action(&self) -> StepAction {
        let close = DiskOffer { disk: self.from.clone(), version: self.version, to: None };
        StepAction::call(self.node, close)
    }
}

/// How disks get from one node to another.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct CopyRoute {
    pub(crate) source: NodeUuid,
    pub(crate) target: NodeUuid,
    pub(crate) source_address: BulkAddress,
    pub(crate) streams: StreamCount,
    /// The deflate level, or 0 for no compression.
    pub(crate) compression: u8,
}

impl CopyRoute {
    /// A route without compression.
    pub(crate) fn new(state: &ClusterState, source: &Node, target: &Node) -> Self {
        Self {
            target: target.uuid,
            source_address: source.bulk_address_for(target),
            streams: state.node_parameters(source).transfer_streams,
            ..Self::within(source)
        }
    }

    /// The route of disks that stay on their node.
    pub(crate) fn within(node: &Node) -> Self {
        Self {
            source: node.uuid,
            target: node.uuid,
            source_address: node.bulk_address_for(node),
            streams: StreamCount::ONE,
            compression: 0,
        }
    }
}

/// Returns the offset and size of each step of a copy between nodes.
pub(crate) fn split_into_transfers(size: MiB) -> impl Iterator<Item = (MiB, MiB)> {
    let chunk = TRANSFER_SIZE_MIN.0.max(size.0.div_ceil(CHUNKS_MAX));
    let offsets = (0..size.0.div_ceil(chunk)).map(move |index| index * chunk);
    offsets.map(move |offset| (MiB(offset), MiB(chunk.min(size.0 - offset))))
}

/// A copy of the volume `from` on the route's source node to the volume `to` on its target node.
pub(crate) struct Transfer<'a> {
    pub(crate) route: &'a CopyRoute,
    pub(crate) from: Volume,
    pub(crate) version: DiskVersion,
    pub(crate) to: Volume,
    /// What `to` holds.
    pub(crate) content: TargetContent,
}

impl Transfer<'_> {
    fn offer(&self, to: Option<NodeUuid>) -> StepAction {
        let offer = DiskOffer { disk: self.from.clone(), version: self.version, to };
        StepAction::call(self.route.source, offer)
    }

    /// Returns the steps that offer and copy the disk. A failed chunk is retried, and earlier
    /// chunks are kept. The caller withdraws the offer afterwards.
    pub(crate) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        self.steps_in_chunks(split_into_transfers(self.to.size), done)
    }

    /// Like [`Self::steps`], with the offset and size of each chunk.
    pub(crate) fn steps_in_chunks(
        &self,
        chunks: impl Iterator<Item = (MiB, MiB)>,
        done: &[StepRecord],
    ) -> Vec<Step> {
        let index = self.to.index;
        let offer_step =
            || Step::new(format!("offer disk {index}"), self.offer(Some(self.route.target)));
        let message = format!("* copying disk {index}");
        let mut steps = vec![offer_step().undone_by(self.offer(None)).with_message(message)];
        let is_for_disk = |record: &&StepRecord| {
            record
                .call::<DiskFetch>()
                .is_some_and(|call| call.from == self.from.uuid && call.version == self.version)
        };
        let mut failures = done.iter().filter(is_for_disk).map(StepRecord::has_failed);
        let mut n_retries = 0;
        for (offset, size) in chunks {
            loop {
                let fetch = DiskFetch {
                    disk: self.to.clone(),
                    offset,
                    size,
                    target: self.content,
                    from: self.from.uuid,
                    version: self.version,
                    source: self.route.source,
                    source_address: self.route.source_address.clone(),
                    streams: self.route.streams,
                    compression: self.route.compression,
                };
                let name = format!("copy disk {index} from offset {offset}");
                steps.push(
                    Step::new(name, StepAction::call(self.route.target, fetch))
                        .may_fail_if(n_retries < RETRIES_MAX),
                );
                if failures.next() != Some(true) || n_retries == RETRIES_MAX {
                    break;
                }
                n_retries += 1;
                steps.push(wait_step());
                steps.push(offer_step());
            }
        }
        steps
    }

    /// Returns the step that ends the offer, and closes the snapshot if one was read.
    pub(crate) fn withdraw_step(&self) -> Step {
        Step::new(format!("withdraw disk {}", self.to.index), self.offer(None))
    }
}
