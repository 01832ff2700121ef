//! Copies a dump between a file and a bulk stream, for exports and images.
//!
//! The node that has the file sends a status: an empty message for success, or the reason for the
//! failure. It sends the status after a dump that it receives, and before a dump that it sends.

use std::time::Duration;

use bytes::Bytes;
use gantry_hv::{DeadlineState, ShutdownDeadline};
use gantry_link::BulkStream;
use gantry_model::rpc::calls::InstanceDump;
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_storage::{DumpReader, DumpWriter};
use gantry_wire::ErrorChain;

use super::io::{Canceled, Failure, read_batch, run_disk_io};
use crate::call_output::Reporter;
use crate::calls::deadline::call_deadline;
use crate::env::NodeEnv;

/// The deadline of a dump, longer than any dump takes. The call's timeout ends a dump that stalls.
pub(crate) const DUMP_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Size limit for the status message, which is longer than any error message.
const STATUS_BYTES_MAX: usize = 4096;

/// Terminates the status message.
const STATUS_END: u8 = 0;

pub(crate) enum Source<'a> {
    Local(DumpReader),
    Stream(&'a mut BulkStream, Option<Bytes>),
}

pub(crate) enum Sink<'a> {
    Local(DumpWriter),
    Stream(&'a mut BulkStream),
}

/// The total is unknown if an OS script produces or consumes the dump.
pub(crate) fn progress(call: &InstanceDump, n_bytes: u64) -> Progress {
    Progress {
        activity: Activity::Dump { disk: call.disk.index },
        done: n_bytes,
        total: call.script.is_none().then(|| call.size.bytes()),
        remaining: None,
        seconds_left: None,
    }
}

/// The deadline of a transfer, and the call for which it reports progress.
pub(crate) struct TransferControl<'a>(ShutdownDeadline, Option<&'a InstanceDump>);

impl From<ShutdownDeadline> for TransferControl<'_> {
    fn from(deadline: ShutdownDeadline) -> Self {
        Self(deadline, None)
    }
}

impl<'a> TransferControl<'a> {
    /// Creates the control for the serving node, which has no call. Its transfer ends with the
    /// stream.
    pub(crate) fn without_call() -> Self {
        Self(DUMP_TIMEOUT.into(), None)
    }

    pub(crate) fn for_call(call: &'a InstanceDump) -> Self {
        Self(call_deadline(DUMP_TIMEOUT), Some(call))
    }
}

/// Copies a dump from `source` to `sink`, and finishes the sink.
pub(crate) async fn copy_dump(
    env: &NodeEnv,
    mut source: Source<'_>,
    mut sink: Sink<'_>,
    TransferControl(mut deadline, call): TransferControl<'_>,
) -> Result<(), Failure> {
    let mut reporter = call.map(|call| (call, Reporter::new(&env.call_output, call.disk.instance)));
    let mut has_ended = false;
    while !has_ended {
        if deadline.state() == DeadlineState::Canceled {
            return Err(Canceled.into());
        }
        let mut batch = Vec::new();
        source = match source {
            Source::Local(mut reader) => {
                let read = move || reader.next_frame().map(|frame| (reader, frame));
                let (reader, frame) = run_disk_io(env, read).await?;
                has_ended = frame.is_none();
                batch.extend(frame);
                Source::Local(reader)
            }
            Source::Stream(stream, first) => {
                batch.extend(first);
                has_ended = read_batch(stream, &mut batch).await?;
                Source::Stream(stream, None)
            }
        };
        sink = match sink {
            Sink::Local(mut writer) => {
                let write =
                    move || batch.iter().try_for_each(|bytes| writer.write(bytes)).map(|()| writer);
                Sink::Local(run_disk_io(env, write).await?)
            }
            Sink::Stream(stream) => {
                for bytes in batch {
                    stream.writer.write(bytes).await?;
                }
                Sink::Stream(stream)
            }
        };
        let n_bytes = match (&source, &sink) {
            (Source::Local(reader), _) => reader.n_bytes(),
            (_, Sink::Local(writer)) => writer.n_bytes(),
            _ => 0,
        };
        if let Some((call, reporter)) = &mut reporter {
            reporter.report(progress(call, n_bytes));
        }
    }
    match sink {
        Sink::Local(writer) => run_disk_io(env, move || writer.finish().map(drop)).await,
        Sink::Stream(stream) => Ok(stream.writer.finish().await?),
    }
}

/// Sends the status message: the text of `failure`, or nothing for success.
pub(crate) async fn send_status(
    stream: &mut BulkStream,
    failure: Option<&Failure>,
) -> Result<(), Failure> {
    let reason = failure.map(|error| ErrorChain(&**error).to_string()).unwrap_or_default();
    let text = reason
        .bytes()
        .filter(|byte| *byte != STATUS_END)
        .take(STATUS_BYTES_MAX)
        .chain([STATUS_END]);
    Ok(stream.writer.write(text.collect()).await?)
}

/// Reads the status message. The inner result has the bytes that followed it, or the failure that
/// the other node reported.
pub(crate) async fn read_status(
    stream: &mut BulkStream,
) -> Result<Result<Bytes, Failure>, Failure> {
    let mut reason = Vec::new();
    while reason.len() <= STATUS_BYTES_MAX {
        let Some(bytes) = stream.reader.read().await? else { break };
        let end = bytes.iter().position(|byte| *byte == STATUS_END);
        reason.extend_from_slice(&bytes[..end.unwrap_or(bytes.len())]);
        match end {
            Some(end) if reason.is_empty() => return Ok(Ok(bytes.slice(end + 1..))),
            Some(_) => return Ok(Err(String::from_utf8_lossy(&reason).into())),
            None => {}
        }
    }
    Err("the other node did not answer".into())
}
