//! Copies a disk from another node, with one bulk stream per range.
//!
//! The destination node pulls the data, so every write is a fenced step of a job. The source node
//! sends only a disk that the master has told it to offer, and only to the node that the master
//! named.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_link::{BulkError, BulkStream};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, DiskFetch, DiskOffer, DiskVersion, Recovery,
};
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_runtime::{BulkKind, System};
use gantry_storage::{RangeReader, RangeWriter};
use gantry_wire::{Access, ErrorChain};
use serde::{Deserialize, Serialize};

use super::clone::{close_version, open_version};
use super::io::{Failure, attach_as_device, read_batch, run_disk_io};
use super::{disk_label, ensure_not_in_use, recover_by_repeating, storage_of, track_disk_writes};
use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::faults::disk_fault;
use crate::streams::{accept, connect};
use crate::transfers::{Grant, StreamWork, Subject};

/// The header of a bulk stream that requests a byte range of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskPart {
    pub(crate) disk: DiskUuid,
    bytes: Range<u64>,
    compression: u8,
}

impl BulkKind for DiskPart {
    const KIND: &'static str = "disk-part";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

impl CallHandler for DiskOffer {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let attempted = format!("offer {} to another node", disk_label(&self.disk));
            let disk = self.disk.uuid;
            let revoked = env.transfers.revoke(Subject::Disk(disk)).await;
            revoked.map_err(|error| error.to_fault(&attempted))?;
            if let Some(to) = self.to {
                let device = open_version(env, &self.disk, self.version, &attempted).await?;
                let granted = env.transfers.grant(Grant::Disk { disk, to, device }).await;
                granted.map_err(|error| error.to_fault(&attempted))?;
            } else {
                let attempted = format!("close the snapshot of {}", disk_label(&self.disk));
                close_version(env, &self.disk, self.version, &attempted).await?;
            }
            Ok(CallOutcome::default())
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

/// Serves disks to the nodes that they were offered to.
pub(crate) fn accept_streams(system: &System, env: &Arc<NodeEnv>) -> Result<(), BulkError> {
    accept::<DiskPart, _, _>(
        system,
        env,
        |env, peer, part| env.transfers.read(|grants| grants.device(peer.node.into(), part.disk)),
        |env, peer, part, stream| {
            let peer = peer.node.into();
            let own_env = Arc::clone(env);
            env.transfers.serve(peer, move |grants| {
                let subject = Subject::Disk(part.disk);
                let device = grants.device(peer, part.disk)?;
                let future = send_part(own_env, device, part, stream).boxed();
                Ok(StreamWork { subject, writes_here: false, future })
            });
        },
    )
}

/// Sends a range. On failure the stream lacks its final frame, which the receiver detects.
async fn send_part(env: Arc<NodeEnv>, device: PathBuf, part: DiskPart, mut stream: BulkStream) {
    let send = async {
        let mut reader =
            run_disk_io(&env, move || RangeReader::open(&device, part.bytes, part.compression))
                .await?;
        loop {
            let (returned_reader, frame) =
                run_disk_io(&env, move || reader.next_frame().map(|frame| (reader, frame))).await?;
            let Some(frame) = frame else { return Ok::<_, Failure>(stream.writer.finish().await?) };
            stream.writer.write(frame).await?;
            reader = returned_reader;
        }
    };
    if let Err(error) = send.await {
        tracing::warn!(disk = %part.disk, error = %ErrorChain(&*error), "could not send a disk");
    }
}

async fn fetch(env: &NodeEnv, call: &DiskFetch, device: PathBuf) -> Result<u64, Failure> {
    let end = call.offset.0.checked_add(call.size.0).filter(|end| *end <= call.disk.size.0);
    let bytes = call.offset.bytes()..end.ok_or("the part is not inside the disk")? << 20;
    let part = DiskPart { disk: call.from, bytes: bytes.clone(), compression: call.compression };
    let mut stream =
        connect::<DiskPart>(env.link.get(), call.source, &call.source_address, &part).await?;
    let content = call.target;
    let mut writer = run_disk_io(env, move || RangeWriter::open(&device, bytes, content)).await?;
    let mut has_ended = false;
    while !has_ended {
        let mut batch = Vec::new();
        has_ended = read_batch(&mut stream, &mut batch).await?;
        let write = move || {
            for bytes in &batch {
                writer.write(bytes)?;
            }
            Ok(writer)
        };
        writer = run_disk_io(env, write).await?;
    }
    run_disk_io(env, move || writer.finish()).await
}

impl CallHandler for DiskFetch {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let label = disk_label(&self.disk);
            let attempted = match self.version {
                DiskVersion::Snapshot(_) => format!("copy a snapshot to {label}"),
                DiskVersion::Current | DiskVersion::Captured => {
                    format!("copy {label} from offset {}", self.offset)
                }
            };
            ensure_not_in_use(env, &self.disk, &attempted).await?;
            let storage = storage_of(env, &self.disk, &attempted)?;
            let device = attach_as_device(&*storage, &self.disk)
                .await
                .map_err(|error| disk_fault(&error, &attempted))?;
            let started_at = tokio::time::Instant::now();
            let activity = Activity::Copy { disk: self.disk.index };
            let start = Progress::new(activity, self.offset.bytes(), self.disk.size.bytes());
            let fetched = track_disk_writes(env, &self.disk, start, fetch(env, self, device)).await;
            let sent = fetched.map_err(|error| {
                Fault::new(FaultCode::EnvironmentError, ErrorChain(&*error).to_string())
                    .context(&*attempted)
            })?;
            let elapsed = started_at.elapsed();
            let done_bytes = self.offset.bytes() + self.size.bytes();
            let progress = Progress::new(activity, done_bytes, self.disk.size.bytes())
                .with_rate(self.size.bytes(), elapsed);
            let is_reported = super::is_worth_reporting(self.offset, elapsed);
            Ok(Self::outcome(sent).with_progress(is_reported.then_some(progress)))
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
