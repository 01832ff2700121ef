//! Streams disk dumps for export and import.
//!
//! A dump flows between the disk's device (or the OS script) and the export file, which may be on
//! another node. Nothing is stored in between.
//!
//! The node that has the export sends a status: an empty message for success, or the reason for the
//! failure. It sends the status after a dump that it receives, and before a dump that it sends.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_backup::BackupError;
use gantry_hv::{DeadlineState, ShutdownDeadline};
use gantry_link::{BulkError, BulkStream};
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::calls::{
    CallOutcome, DumpDirection, InstanceDump, InstanceRunOsScript, Recovery,
};
use gantry_model::rpc::progress::{Activity, Progress};
use gantry_model::units::MiB;
use gantry_storage::{DumpReader, DumpTarget, DumpWriter};
use gantry_wire::ErrorChain;

use super::open;
use crate::bulk::connect;
use crate::call_output::Reporter;
use crate::calls::CallHandler;
use crate::calls::deadline::call_deadline;
use crate::disk::transfer::{Failure, attach_as_device, read_batch, run_disk_io};
use crate::disk::{await_closed, disk_label, ensure_not_in_use, recover_by_repeating, storage_of};
use crate::env::NodeEnv;
use crate::faults::disk_fault;
use crate::instance::detach_all;
use crate::os_script;
use crate::transfers::DumpFile;

/// The deadline of a dump, longer than any dump takes. The call's timeout ends a dump that stalls.
pub(crate) const DUMP_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// How long the other node may take to report why it stopped reading.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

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

#[derive(Debug, thiserror::Error)]
#[error("it was canceled")]
pub(crate) struct Canceled;

/// The total is unknown if an OS script produces or consumes the dump.
fn progress(call: &InstanceDump, n_bytes: u64) -> Progress {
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

    fn for_call(call: &'a InstanceDump) -> Self {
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

/// Receives or sends a dump on the node that stores the export.
pub(crate) async fn serve(
    env: Arc<NodeEnv>,
    peer: NodeUuid,
    dump: DumpFile,
    mut stream: BulkStream,
) {
    let env = &*env;
    let stream = &mut stream;
    let served = async {
        let outcome = match open(env, peer, &dump).await {
            Ok(file) if dump.is_written => {
                let sink = Sink::Local(DumpWriter::new(file, DumpTarget::File));
                copy_dump(env, Source::Stream(stream, None), sink, TransferControl::without_call())
                    .await
            }
            Ok(file) => {
                send_status(stream, None).await?;
                let source = Source::Local(DumpReader::new(file, u64::MAX, dump.compression));
                return copy_dump(
                    env,
                    source,
                    Sink::Stream(stream),
                    TransferControl::without_call(),
                )
                .await;
            }
            Err(error) => Err(error),
        };
        send_status(stream, outcome.as_ref().err()).await?;
        Ok(stream.writer.finish().await?)
    };
    if let Err(error) = served.await {
        tracing::info!(file = dump.file, error = %ErrorChain(&*error), "a dump was interrupted");
    }
}

fn dump_file(call: &InstanceDump, is_written: bool) -> DumpFile {
    let instance = call.disk.instance;
    let file = call.file.clone();
    DumpFile { instance, file, is_written, compression: call.compression }
}

async fn export(
    env: &NodeEnv,
    call: &InstanceDump,
    from: File,
    bytes_max: u64,
) -> Result<(), Failure> {
    let dump = dump_file(call, true);
    let control = TransferControl::for_call(call);
    if call.export_node == env.node {
        let sink =
            Sink::Local(DumpWriter::new(open(env, env.node, &dump).await?, DumpTarget::File));
        return copy_dump(env, Source::Local(DumpReader::new(from, bytes_max, 0)), sink, control)
            .await;
    }
    let mut stream =
        connect::<DumpFile>(env.link.get(), call.export_node, &call.export_node_address, &dump)
            .await?;
    let source = Source::Local(DumpReader::new(from, bytes_max, call.compression));
    match copy_dump(env, source, Sink::Stream(&mut stream), control).await {
        Ok(()) => tokio::select! {
            biased;
            status = read_status(&mut stream) => status?.map(drop),
            () = wait_for_read_back(call.size) => Err("the other node did not finish".into()),
        },
        Err(error) if error.is::<Canceled>() || error.is::<io::Error>() => Err(error),
        Err(error) => match tokio::time::timeout(STATUS_TIMEOUT, read_status(&mut stream)).await {
            Ok(Ok(Err(reported))) => Err(reported),
            _ => Err(error),
        },
    }
}

/// Waits while the other node reads the dump back, during which it sends nothing. Allows one second
/// per MiB, plus ten minutes.
async fn wait_for_read_back(size: MiB) {
    for _ in 0..size.0.div_ceil(60) + 10 {
        gantry_host::stall::report_progress();
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

async fn import(env: &NodeEnv, call: &InstanceDump, to: DumpWriter) -> Result<(), Failure> {
    let dump = dump_file(call, false);
    let control = TransferControl::for_call(call);
    if let Some(handshake) = &call.foreign {
        let (_link, mut stream) =
            super::cross_cluster::connect(handshake, Some(dump.file), call.compression).await?;
        let first = read_status(&mut stream).await??;
        return copy_dump(env, Source::Stream(&mut stream, Some(first)), Sink::Local(to), control)
            .await;
    }
    if call.export_node == env.node {
        let source = Source::Local(DumpReader::new(open(env, env.node, &dump).await?, u64::MAX, 0));
        return copy_dump(env, source, Sink::Local(to), control).await;
    }
    let mut stream =
        connect::<DumpFile>(env.link.get(), call.export_node, &call.export_node_address, &dump)
            .await?;
    let first = read_status(&mut stream).await??;
    copy_dump(env, Source::Stream(&mut stream, Some(first)), Sink::Local(to), control).await
}

pub(crate) fn transfer_fault(error: &Failure, attempted: &str) -> Fault {
    let code =
        if error.is::<Canceled>() { FaultCode::Canceled } else { FaultCode::EnvironmentError };
    let fault = Fault::new(code, ErrorChain(&**error).to_string()).context(attempted);
    match error.downcast_ref() {
        Some(BackupError::WrongKey(_)) => fault.with_detail(FaultDetail::WrongRepositoryKey),
        Some(BackupError::VerificationFailed(_, damaged)) => {
            fault.with_detail(FaultDetail::DamagedBackups(damaged.clone()))
        }
        _ if is_interruption(error) => fault.into_retryable(),
        _ => fault,
    }
}

/// Whether the other node was unreachable or has gone away, as during a restart of its daemon.
pub(crate) fn is_interruption(error: &Failure) -> bool {
    matches!(
        error.downcast_ref(),
        Some(BulkError::Unreachable { .. } | BulkError::Interrupted { .. })
    )
}

async fn dump_raw(
    env: &NodeEnv,
    call: &InstanceDump,
    attempted: &str,
) -> Result<CallOutcome, Fault> {
    let storage = storage_of(env, &call.disk, attempted)?;
    let bytes = call.size.bytes();
    let device = attach_as_device(&*storage, &call.disk)
        .await
        .map_err(|error| disk_fault(&error, attempted))?;
    let transfer = async {
        let writes = matches!(call.direction, DumpDirection::Import { .. });
        let file = run_disk_io(env, move || File::options().read(true).write(writes).open(device));
        match call.direction {
            DumpDirection::Import { is_blank } => {
                let target = DumpTarget::Disk { bytes, is_blank };
                import(env, call, DumpWriter::new(file.await?, target)).await
            }
            _ => export(env, call, file.await?, bytes).await,
        }
    };
    let transferred = transfer.await;
    // If the device stays open, detaching it produces a warning.
    let _open = await_closed(&*storage, &call.disk).await;
    let warnings = detach_all(env, std::slice::from_ref(&call.disk)).await;
    transferred.map_err(|error| transfer_fault(&error, attempted))?;
    Ok(CallOutcome { warnings, ..CallOutcome::default() })
}

async fn dump_with_script(
    env: &NodeEnv,
    call: &InstanceDump,
    script: &InstanceRunOsScript,
    attempted: &str,
) -> Result<CallOutcome, Fault> {
    let (reader, writer) = io::pipe().map_err(|error| transfer_fault(&error.into(), attempted))?;
    let [reader, writer] = [OwnedFd::from(reader), writer.into()].map(File::from);
    let imports = matches!(call.direction, DumpDirection::Import { .. });
    let (ours, theirs) = if imports { (writer, reader) } else { (reader, writer) };
    let transfer = async {
        if imports {
            import(env, call, DumpWriter::new(ours, DumpTarget::Pipe)).await
        } else {
            export(env, call, ours, u64::MAX).await
        }
    };
    let pipe = os_script::Pipe { end: theirs, disk: call.disk.uuid };
    let (script_result, transferred) =
        tokio::join!(os_script::run_on_disks(script, env, Some(pipe)), transfer);
    let Err(error) = transferred else { return script_result };
    // Whichever side fails first makes the other side fail too.
    match error.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::BrokenPipe) => script_result
            .and(Err(transfer_fault(&"the script did not read the whole dump".into(), attempted))),
        _ => Err(transfer_fault(&error, attempted)),
    }
}

impl CallHandler for InstanceDump {
    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let imports = matches!(self.direction, DumpDirection::Import { .. });
            let verb = if imports { "import" } else { "export" };
            let attempted = format!("{verb} {}", disk_label(&self.disk));
            if self.direction != DumpDirection::ExportSnapshot {
                ensure_not_in_use(env, &self.disk, &attempted).await?;
            }
            match &self.script {
                Some(script) => dump_with_script(env, self, script, &attempted).await,
                None => dump_raw(env, self, &attempted).await,
            }
        }
        .boxed()
    }

    fn recover<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        match &self.script {
            Some(script) => script.recover(env),
            None => recover_by_repeating(),
        }
    }
}
