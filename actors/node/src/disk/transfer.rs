//! Copies a disk from another node, with a bulk stream for each [`Stripe`] of a range.
//!
//! The destination node pulls the data, so every write is a fenced step of a job. The source node
//! sends only a disk that the master has told it to offer, and only to the node that the master
//! named.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join, join_all};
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
use tokio::sync::watch;

use super::clone::{close_version, open_version};
use super::io::{BATCH_BYTES, Canceled, Failure, attach_as_device, run_disk_io};
use super::stripes::Stripe;
use super::{disk_label, ensure_not_in_use, recover_by_repeating, storage_of};
use crate::call_output::Reporter;
use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::faults::disk_fault;
use crate::streams::{accept, connect};
use crate::transfers::{Grant, StreamWork, Subject};

/// The header of a bulk stream that requests parts of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskPart {
    pub(crate) disk: DiskUuid,
    stripe: Stripe,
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

/// Sends a stripe. On failure the stream lacks a final frame, which the receiver detects.
async fn send_part(env: Arc<NodeEnv>, device: PathBuf, part: DiskPart, mut stream: BulkStream) {
    let send = async {
        let open = move || RangeReader::open(&device, 0..0, part.compression);
        let mut reader = run_disk_io(&env, open).await?;
        for bytes in part.stripe.parts() {
            reader.continue_with(bytes);
            loop {
                let frame;
                let read = move || reader.next_frame().map(|frame| (reader, frame));
                (reader, frame) = run_disk_io(&env, read).await?;
                let Some(frame) = frame else { break };
                stream.writer.write(frame).await?;
            }
        }
        Ok::<_, Failure>(stream.writer.finish().await?)
    };
    if let Err(error) = send.await {
        tracing::warn!(disk = %part.disk, error = %ErrorChain(&*error), "could not send a disk");
    }
}

/// The receiving side of a [`DiskFetch`].
struct Fetch<'a> {
    env: &'a NodeEnv,
    call: &'a DiskFetch,
    device: PathBuf,
    /// How many bytes of the range are written or known to be zeros.
    done_bytes: AtomicU64,
    fallback_reason: OnceLock<String>,
    /// Tells the other streams to stop.
    has_failed: watch::Sender<bool>,
}

impl Fetch<'_> {
    /// Returns the number of data bytes that were transferred. No write is in progress afterwards.
    async fn run(&self) -> Result<u64, Failure> {
        let DiskFetch { offset, size, disk, streams, .. } = self.call;
        let end = offset.0.checked_add(size.0).filter(|end| *end <= disk.size.0);
        let bytes = offset.bytes()..end.ok_or("the part is not inside the disk")? << 20;
        let receive = async |stripe| {
            let received = self.receive_stripe(stripe).await;
            // Only the first failure is the cause.
            match received {
                Err(_) if self.has_failed.send_replace(true) => Ok(0),
                received => received,
            }
        };
        join_all(Stripe::split(bytes, streams.get()).map(receive)).await.into_iter().sum()
    }

    async fn receive_stripe(&self, stripe: Stripe) -> Result<u64, Failure> {
        let DiskFetch { from, compression, source, source_address, .. } = self.call;
        let parts = stripe.parts();
        let header = DiskPart { disk: *from, stripe, compression: *compression };
        let link = self.env.link.get();
        let mut stream = connect::<DiskPart>(link, *source, source_address, &header).await?;
        if let Some(reason) = stream.fallback_reason.take() {
            self.fallback_reason.get_or_init(|| reason);
        }
        let mut unread = VecDeque::new();
        let mut unverified = None;
        let mut n_bytes = 0;
        for part in parts {
            let receiving = self.receive_part(part, &mut stream, &mut unread);
            let (received, verified) = join(receiving, self.verify(unverified)).await;
            n_bytes += verified?;
            unverified = Some(received?);
        }
        if !unread.is_empty() || stream.reader.read().await?.is_some() {
            return Err("the other node has sent data that were not asked for".into());
        }
        Ok(n_bytes + self.verify(unverified).await?)
    }

    /// Writes one part. `unread` has the bytes that have arrived after the previous one.
    async fn receive_part(
        &self,
        part: Range<u64>,
        stream: &mut BulkStream,
        unread: &mut VecDeque<Bytes>,
    ) -> Result<RangeWriter, Failure> {
        let device = self.device.clone();
        let content = self.call.target;
        let mut writer =
            run_disk_io(self.env, move || RangeWriter::open(&device, part, content)).await?;
        let mut has_failed = self.has_failed.subscribe();
        while !writer.is_complete() {
            if unread.is_empty() {
                tokio::select! {
                    biased;
                    _ = has_failed.wait_for(|failed| *failed) => return Err(Canceled.into()),
                    batch = read_arrived(stream) => *unread = batch?,
                }
            }
            let before = writer.position();
            let mut batch = std::mem::take(unread);
            let write = move || {
                while let Some(bytes) = batch.pop_front_if(|_| !writer.is_complete()) {
                    let n_left = writer.write(&bytes)?;
                    if n_left > 0 {
                        batch.push_front(bytes.slice(bytes.len() - n_left..));
                    }
                }
                Ok((writer, batch))
            };
            (writer, *unread) = run_disk_io(self.env, write).await?;
            self.done_bytes.fetch_add(writer.position() - before, Ordering::Relaxed);
        }
        Ok(writer)
    }

    async fn verify(&self, part: Option<RangeWriter>) -> Result<u64, Failure> {
        let Some(writer) = part else { return Ok(0) };
        run_disk_io(self.env, move || writer.finish()).await
    }
}

/// Waits for data, and returns a batch of what has arrived. It must not wait for more, because the
/// end of a part may be among it.
async fn read_arrived(stream: &mut BulkStream) -> Result<VecDeque<Bytes>, Failure> {
    let first = stream.reader.read().await?.ok_or("the other node did not send everything")?;
    gantry_host::stall::report_progress();
    let mut n_bytes = first.len();
    let mut batch = VecDeque::from([first]);
    while n_bytes < BATCH_BYTES
        && let Some(next) = stream.reader.read().now_or_never().transpose()?.flatten()
    {
        n_bytes += next.len();
        batch.push_back(next);
    }
    Ok(batch)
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
            let fetch = Fetch {
                env,
                call: self,
                device,
                done_bytes: AtomicU64::new(0),
                fallback_reason: OnceLock::new(),
                has_failed: watch::Sender::new(false),
            };
            let position = || start.done + fetch.done_bytes.load(Ordering::Relaxed);
            let reporter = Reporter::new(&env.call_output, self.disk.instance);
            let fetched = reporter.track(start, position, fetch.run()).await;
            let sent = fetched.map_err(|error| {
                Fault::new(FaultCode::EnvironmentError, ErrorChain(&*error).to_string())
                    .context(&*attempted)
            })?;
            let elapsed = started_at.elapsed();
            let done_bytes = self.offset.bytes() + self.size.bytes();
            let progress = Progress::new(activity, done_bytes, self.disk.size.bytes())
                .with_rate(self.size.bytes(), elapsed);
            let is_reported = super::is_worth_reporting(self.offset, elapsed);
            let warning = fetch.fallback_reason.into_inner().filter(|_| self.offset.0 == 0);
            let outcome = CallOutcome { warnings: Vec::from_iter(warning), ..Self::outcome(sent) };
            Ok(outcome.with_progress(is_reported.then_some(progress)))
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}
