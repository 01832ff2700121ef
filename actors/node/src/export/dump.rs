//! Streams disk dumps for export and import.
//!
//! A dump flows between the disk's device (or the OS script) and the export file, which may be on
//! another node. Nothing is stored in between.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_link::BulkStream;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::calls::{
    CallOutcome, DumpDirection, InstanceDump, InstanceRunOsScript, Recovery,
};
use gantry_model::units::MiB;
use gantry_storage::{DumpReader, DumpTarget, DumpWriter};
use gantry_wire::ErrorChain;

use super::open;
use crate::calls::CallHandler;
use crate::disk::attach::detach_all;
use crate::disk::dump_stream::{
    Sink, Source, TransferControl, copy_dump, read_status, send_status,
};
use crate::disk::io::{Canceled, Failure, attach_as_device, run_disk_io, transfer_fault};
use crate::disk::{await_closed, disk_label, ensure_not_in_use, recover_by_repeating, storage_of};
use crate::env::NodeEnv;
use crate::faults::disk_fault;
use crate::os_script;
use crate::streams::connect;
use crate::transfers::DumpFile;

/// How long the other node may take to report why it stopped reading.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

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

/// Makes the dump itself the disk, if the call allows that and the storage can do it.
async fn take_file(env: &NodeEnv, call: &InstanceDump, attempted: &str) -> Result<bool, Fault> {
    let storage = storage_of(env, &call.disk, attempted)?;
    let is_allowed = matches!(call.direction, DumpDirection::Import { may_take_file: true, .. })
        && call.export_node == env.node;
    let Some(backend) = storage.capabilities().take_file.filter(|_| is_allowed) else {
        return Ok(false);
    };
    let dump = open(env, env.node, &dump_file(call, false)).await;
    let dump = Arc::new(dump.map_err(|error| transfer_fault(&error, attempted))?);
    backend.take_file(&call.disk, &dump).await.map_err(|error| disk_fault(&error, attempted))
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
            DumpDirection::Import { is_blank, .. } => {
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
    type Env = NodeEnv;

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
                None if take_file(env, self, &attempted).await? => Ok(CallOutcome::default()),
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
