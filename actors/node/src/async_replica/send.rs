//! Sends a round from the primary node.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gantry_backup::{DiskSource, Source};
use gantry_hv::changes::{Checkpoint, CheckpointRequest};
use gantry_hv::{DeadlineState, ShutdownDeadline};
use gantry_model::config::async_replica::CHECKPOINT_SERIES;
use gantry_model::ids::DiskUuid;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, DiskCopyTarget, InstanceReplica, ReplicaAnswer, ReplicaRound,
};
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_storage::patch::{find_patches, hash_blocks, split_into_windows};

use super::protocol::{Connection, Request, Response, RoundHeader};
use crate::backup::changes::{Capture, add_checkpoint};
use crate::backup::sources::{
    check_scratch, close_fleecing_sources, detach_unused, open_fleecing_sources,
};
use crate::call_output::Reporter;
use crate::calls::deadline::call_deadline;
use crate::disk::ensure_not_in_use;
use crate::disk::io::{Canceled, Failure, open_disk_read_only, run_disk_io};
use crate::env::NodeEnv;
use crate::streams::connect;

/// Enough for the first copy of a large disk over a slow link. A round that stalls ends sooner.
const ROUND_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

/// A failure of the instance's own storage. Only after this may a failover accept a loss.
#[derive(Debug, thiserror::Error)]
#[error("could not read a disk")]
pub(super) struct Unreadable(#[source] Failure);

pub(super) async fn send_round(
    env: &NodeEnv,
    call: &InstanceReplica,
    round: &ReplicaRound,
) -> Result<CallOutcome, Failure> {
    let checkpoint = CheckpointRequest {
        new: Checkpoint { series: CHECKPOINT_SERIES, backup: round.checkpoint },
        base: round.base,
        other_series: round.other_series.clone(),
    };
    let disks: Vec<_> = call.disks.iter().map(|disk| (disk.uuid, disk.clone())).collect();
    let capture = Capture {
        instance: call.instance,
        disks: &disks,
        write_marks: &round.write_marks,
        checkpoint,
    };
    // A fake guest never writes, so its disks can be read as they are.
    let writer = round.guest.filter(|kind| *kind != HypervisorKind::Fake);
    let send = async {
        let sources = match writer {
            Some(kind) => {
                open_fleecing_sources(env, &*env.hypervisors.get(kind)?, &capture).await?.1
            }
            None => open_idle_sources(env, &capture, round).await?,
        };
        transfer(env, call, round, sources).await
    };
    let sent = send.await;
    let closed = match writer {
        Some(kind) => close_fleecing_sources(env, kind, call.instance).await,
        None => Ok(()),
    };
    let opened = call.disks.iter().filter(|disk| writer.is_none() || disk.firmware.is_none());
    let warnings = detach_unused(env, opened.collect()).await;
    let outcome = sent?;
    closed.map(|()| CallOutcome { warnings, ..outcome })
}

async fn open_idle_sources(
    env: &NodeEnv,
    capture: &Capture<'_>,
    round: &ReplicaRound,
) -> Result<Vec<DiskSource>, Failure> {
    let mut sources = Vec::new();
    for (uuid, disk) in capture.disks {
        if round.guest.is_none() {
            ensure_not_in_use(env, disk, "read a disk").await.map_err(|fault| fault.one_line())?;
        }
        let source = Box::new(open_disk_read_only(env, disk).await.map_err(Unreadable)?);
        let changes = add_checkpoint(env, capture, disk).await?;
        sources.push(DiskSource { uuid: *uuid, source, changes });
    }
    Ok(sources)
}

/// A captured disk, and the ranges in which its copy may differ.
struct PendingDisk {
    source: Box<dyn Source>,
    copy: DiskUuid,
    /// The length of the copy.
    length: u64,
    ranges: Vec<Range<u64>>,
    is_full: bool,
}

impl PendingDisk {
    fn new(disk: DiskSource, copy: &DiskCopyTarget) -> Self {
        let changes = disk.changes.filter(|_| copy.is_incremental);
        Self {
            source: disk.source,
            copy: copy.uuid,
            length: copy.bytes,
            is_full: changes.is_none(),
            ranges: match changes {
                Some(changes) => changes.into_ranges(),
                None => std::iter::once(0..copy.bytes).collect(),
            },
        }
    }
}

async fn transfer(
    env: &NodeEnv,
    call: &InstanceReplica,
    round: &ReplicaRound,
    sources: Vec<DiskSource>,
) -> Result<CallOutcome, Failure> {
    let pairs = sources.into_iter().zip(&round.copies);
    let disks: Vec<_> = pairs.map(|(disk, copy)| PendingDisk::new(disk, copy)).collect();
    let is_full = disks.iter().all(|disk| disk.is_full);
    let total = disks.iter().map(|disk| count_bytes(&disk.ranges)).sum();
    let header = RoundHeader { instance: call.instance };
    let stream = connect::<RoundHeader>(env.link.get(), round.to, &round.address, &header).await?;
    let compared = AtomicU64::new(0);
    let mut sender = Sender {
        env,
        connection: Connection::new(stream),
        deadline: call_deadline(ROUND_TIMEOUT),
        uses_scratch: round.guest.is_some(),
        compared: &compared,
    };
    let start = Progress::new(Activity::Replication, 0, total);
    let reporter = Reporter::new(&env.call_output, call.instance);
    let position = || compared.load(Ordering::Relaxed);
    let redo_bytes = reporter.track(start, position, sender.send_all(disks)).await?;
    let [compared, sent] =
        [total, sender.connection.n_bytes].map(|n| n as f64 / f64::from(1 << 20));
    sender.connection.close().await;
    Ok(CallOutcome {
        notes: vec![format!("Compared {compared:.1} MiB with the replica, sent {sent:.1} MiB")],
        ..InstanceReplica::outcome(ReplicaAnswer::Sent { redo_bytes, is_full })
    })
}

fn count_bytes(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

struct Sender<'a> {
    env: &'a NodeEnv,
    connection: Connection,
    deadline: ShutdownDeadline,
    uses_scratch: bool,
    compared: &'a AtomicU64,
}

impl Sender<'_> {
    /// Returns the length of the redo log.
    async fn send_all(&mut self, disks: Vec<PendingDisk>) -> Result<u64, Failure> {
        for disk in disks {
            self.send_disk(disk).await?;
        }
        self.connection.send(&Request::End).await?;
        match self.connection.receive().await? {
            Response::Durable { redo_bytes } => Ok(redo_bytes),
            other => Err(to_failure(other)),
        }
    }

    async fn send_disk(&mut self, disk: PendingDisk) -> Result<(), Failure> {
        let PendingDisk { mut source, copy, length, ranges, .. } = disk;
        if source.length()? > length {
            return Err(
                "a disk is larger than recorded; run `gnt-cluster repair-disk-sizes`".into()
            );
        }
        for window in split_into_windows(ranges, length) {
            if !matches!(self.deadline.state(), DeadlineState::Remaining(_)) {
                return Err(Canceled.into());
            }
            if self.uses_scratch {
                check_scratch(self.env).await?;
            }
            // Both nodes read and hash the window at the same time.
            self.connection.send(&Request::Compare { disk: copy, window: window.clone() }).await?;
            let own_window = window.clone();
            let read = move || {
                let content = read_window(&mut *source, &own_window)?;
                Ok((source, hash_blocks(&own_window, &content), content))
            };
            let (ours, content);
            (source, ours, content) = run_disk_io(self.env, read).await.map_err(Unreadable)?;
            let theirs = match self.connection.receive().await? {
                Response::Hashes(hashes) => hashes,
                other => return Err(to_failure(other)),
            };
            let patches = find_patches(copy, &window, &content, &ours, &theirs);
            if !patches.is_empty() {
                self.connection.send(&Request::Write(patches)).await?;
            }
            self.compared.fetch_add(count_bytes(&window), Ordering::Relaxed);
            gantry_host::stall::report_progress();
        }
        Ok(())
    }
}

fn to_failure(response: Response) -> Failure {
    match response {
        Response::Failed(reason) => format!("on its node: {reason:.500}").into(),
        Response::Hashes(_) | Response::Durable { .. } => {
            "its node has answered out of turn".into()
        }
    }
}

/// Whatever lies beyond the end of the disk reads as zeros.
fn read_window(source: &mut dyn Source, window: &[Range<u64>]) -> std::io::Result<Bytes> {
    let length = source.length()?;
    let mut content = vec![0; count_bytes(window) as usize];
    let mut rest = &mut content[..];
    let mut buffers = Vec::new();
    let mut data = 0..0;
    for range in window {
        let buffer;
        (buffer, rest) = rest.split_at_mut((range.end - range.start) as usize);
        let end = range.end.min(length);
        if data.end <= range.start && range.start < end {
            data = source.next_part(range.start)?.unwrap_or(length..length);
        }
        if range.start.max(data.start) < end {
            buffers.push((range.start, &mut buffer[..(end - range.start) as usize]));
        }
    }
    source.read_scattered(buffers)?;
    Ok(content.into())
}
