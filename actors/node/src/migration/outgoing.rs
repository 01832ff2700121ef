//! Sends the memory of a migrating guest to its target node.
//!
//! A migration may take hours, so its call returns periodically to report progress. The
//! hypervisor actor runs the future, and parks it between two calls. Dropping the future closes
//! the connection and ends the migration, and the guest stays here unless the signal of a direct
//! switchover has been sent. Only a post-copy connection outlives the future, because the guest
//! needs it between calls too.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{HvError, Hypervisor, MigrationChannel, OutgoingMigration};
use gantry_link::{BulkError, BulkReader, BulkStream, BulkWriter};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{InstanceMigrate, MigrationStage};
use gantry_wire::ErrorChain;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::sync::oneshot;

use super::incoming::{GuestMemory, GuestPages};
use super::replies::ReplyDecoder;
use super::switchover::{open_signal_stream, send_signal};
use super::tunnel::{Tunnels, require_post_copy};
use crate::env::NodeEnv;
use crate::faults::{guest_fault, migration_unsupported};
use crate::hypervisor::{HypervisorHandle, IncomingGuest, MigrationFuture, SendOutcome};
use crate::streams::connect;

/// How many bytes are read from a hypervisor at once. A lower value costs more system calls; a
/// higher one costs more memory per migration.
const CHUNK_BYTES: usize = 64 * 1024;

/// How long the target node may take to report why it rejects a guest; its hypervisor has to exit
/// first. A higher value delays the report of a failure when the node sends no reason.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts or continues a migration.
pub(crate) async fn send(
    env: &NodeEnv,
    call: &InstanceMigrate,
    handle: &HypervisorHandle,
) -> SendOutcome {
    let tunnels = Tunnels::new(env, handle);
    let hypervisor = Arc::clone(&handle.hypervisor);
    let (opened, connection) = oneshot::channel();
    let opened = Mutex::new(Some(opened));
    let channel =
        LinkChannel { tunnels, call: call.clone(), opened, signal_stream: Mutex::new(None) };
    let stage = call.stage;
    let start = move |request: OutgoingMigration| -> MigrationFuture {
        match stage {
            MigrationStage::Send => send_guest(hypervisor, request, channel, connection).boxed(),
            _ => finish_post_copy(hypervisor, request, channel).boxed(),
        }
    };
    handle.send_guest(call, start).await
}

/// The migration channel to the target node: a socket for the hypervisor, and a bulk stream.
struct LinkChannel {
    tunnels: Tunnels,
    call: InstanceMigrate,
    opened: Mutex<Option<oneshot::Sender<(UnixStream, BulkStream)>>>,
    /// The stream for the signal of a direct switchover, until that is sent.
    signal_stream: Mutex<Option<BulkStream>>,
}

impl MigrationChannel for LinkChannel {
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>> {
        async move {
            let instance = self.call.instance;
            let not_sent = |error: &(dyn std::error::Error + 'static)| HvError::NotSent {
                instance,
                reason: ErrorChain(error).to_string(),
            };
            let node = self.call.target;
            let address = &*self.call.target_address;
            let guest = IncomingGuest { instance, epoch: self.call.epoch };
            if self.call.limits.post_copy {
                let opened = self.tunnels.open::<GuestPages>(node, address, guest).await;
                return opened.map_err(|error| not_sent(&*error));
            }
            let link = self.tunnels.link.as_ref();
            let stream = connect::<GuestMemory>(link, node, address, &guest).await;
            let stream = stream.map_err(|error| not_sent(&error))?;
            let (ours, theirs) = UnixStream::pair().map_err(|error| not_sent(&error))?;
            let opened = self.opened.lock().take();
            if let Some(opened) = opened {
                // The receiver lives as long as this channel, so sending cannot fail.
                let _sent = opened.send((ours, stream));
            }
            Ok(theirs)
        }
        .boxed()
    }

    fn announce_completion(&self) -> BoxFuture<'_, ()> {
        async move {
            let stream = self.signal_stream.lock().take();
            if let Some(stream) = stream {
                send_signal(&self.tunnels, stream).await;
            }
        }
        .boxed()
    }
}

/// Runs the last stage of post-copy, which sends the remaining memory.
async fn finish_post_copy(
    hypervisor: Arc<dyn Hypervisor>,
    request: OutgoingMigration,
    channel: LinkChannel,
) -> Result<(), Fault> {
    let attempted = format!("move instance {} to another node", request.instance);
    let sent = async { require_post_copy(&*hypervisor)?.send_rest(request, &channel).await };
    sent.await.map_err(|error| guest_fault(&error, &attempted))
}

/// Sends a guest. The stream is finished cleanly only if the hypervisor reports success.
async fn send_guest(
    hypervisor: Arc<dyn Hypervisor>,
    request: OutgoingMigration,
    channel: LinkChannel,
    connection: oneshot::Receiver<(UnixStream, BulkStream)>,
) -> Result<(), Fault> {
    let instance = request.instance;
    let attempted = format!("move instance {instance} to another node");
    let Some(migration) = hypervisor.capabilities().live_migration else {
        return Err(migration_unsupported(hypervisor.kind(), &attempted));
    };
    let tunnels = channel.tunnels.clone();
    let signal_stream = open_signal_stream(&tunnels, &channel.call).await;
    *channel.signal_stream.lock() = signal_stream;
    let (failed, has_failed) = oneshot::channel();
    let migrate = async move {
        let sent = migration.migrate(request, &channel).await;
        if sent.is_ok() {
            channel.announce_completion().await;
        }
        // If the hypervisor never opened the channel, dropping it ends the forwarding.
        drop(channel);
        if sent.is_err() {
            let _notified = failed.send(());
        }
        sent
    };
    // A hung hypervisor never closes its socket, so stop forwarding soon after a failure.
    let forwarding = async move {
        let timed_out = async {
            match has_failed.await {
                Ok(()) => tokio::time::sleep(REASON_TIMEOUT).await,
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            forwarded = forward(connection) => forwarded,
            () = timed_out => Ok(None),
        }
    };
    let (sent, forwarded) = tokio::join!(migrate, forwarding);
    match (sent, forwarded) {
        (Ok(()), Ok(forwarded)) => {
            // Finish in the background: the guest is paused, and the acknowledgement may be
            // delayed. The target node waits for the data anyway.
            if let Some(Forwarded { mut stream, .. }) = forwarded {
                tunnels.keep_open(async move { Ok(stream.writer.finish().await?) });
            }
            Ok(())
        }
        (Ok(()), Err(error)) => {
            // The master asks the target node, which will report that the guest has not arrived.
            tracing::warn!(%instance, %error, "not all of a guest's memory was sent");
            Ok(())
        }
        (Err(error), _) if error.code() == FaultCode::Canceled => {
            Err(Fault::new(error.code(), error.to_string()))
        }
        (Err(error), forwarded) => {
            let mut fault = guest_fault(&error, &attempted);
            let reason = match forwarded {
                // With a return path, the hypervisor notices a rejection before the stream fails.
                Ok(Some(Forwarded { mut stream, replies })) => {
                    read_reason(&mut stream.reader, replies).await
                }
                Ok(None) => None,
                Err(error) => Some(error.to_string()),
            };
            fault.chain.extend(reason);
            Err(fault)
        }
    }
}

/// Why the memory of a guest did not reach the other node.
#[derive(Debug, thiserror::Error)]
enum ForwardError {
    /// Reading from the hypervisor failed.
    #[error(transparent)]
    Read(std::io::Error),
    /// The stream was closed, and the other node gave no reason.
    #[error(transparent)]
    Write(BulkError),
    /// The other node closed the stream with this reason.
    #[error("{reason}")]
    RefusedByPeer { reason: String },
}

/// A stream on which all output of the hypervisor has been sent.
struct Forwarded {
    stream: BulkStream,
    replies: ReplyDecoder,
}

/// Forwards the hypervisor's output to the other node, and the replies to the hypervisor, until the
/// hypervisor closes its socket.
async fn forward(
    connection: oneshot::Receiver<(UnixStream, BulkStream)>,
) -> Result<Option<Forwarded>, ForwardError> {
    let Ok((mut socket, mut stream)) = connection.await else { return Ok(None) };
    let mut replies = ReplyDecoder::default();
    let sent = {
        let (output, input) = socket.split();
        let mut memory = std::pin::pin!(send_memory(output, &mut stream.writer));
        tokio::select! {
            biased;
            // The replies come first, because the guest is paused until the last one arrives.
            () = pass_replies(&mut stream.reader, &mut replies, input) => memory.await,
            sent = &mut memory => sent,
        }
    };
    // Close the socket first, so that the hypervisor notices a failure at once.
    drop(socket);
    match sent {
        Ok(()) => Ok(Some(Forwarded { stream, replies })),
        Err(ForwardError::Write(error)) => {
            Err(match read_reason(&mut stream.reader, replies).await {
                Some(reason) => ForwardError::RefusedByPeer { reason },
                None => ForwardError::Write(error),
            })
        }
        Err(error) => Err(error),
    }
}

async fn send_memory(
    mut output: ReadHalf<'_>,
    writer: &mut BulkWriter,
) -> Result<(), ForwardError> {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        if output.read_buf(&mut chunk).await.map_err(ForwardError::Read)? == 0 {
            return Ok(());
        }
        writer.write(chunk.into()).await.map_err(ForwardError::Write)?;
    }
}

/// Passes on the replies of the other hypervisor. When they end, a hypervisor that still waits for
/// its acknowledgement fails the migration, and resumes the guest.
async fn pass_replies(
    reader: &mut BulkReader,
    replies: &mut ReplyDecoder,
    mut input: WriteHalf<'_>,
) {
    while !replies.has_output_ended() {
        let Ok(Some(bytes)) = reader.read_without_timeout().await else { break };
        let output = replies.decode(&bytes);
        if input.write_all(&output).await.is_err() {
            break;
        }
    }
    let _already_closed = input.shutdown().await;
}

/// Reads the other node's reason for rejecting the guest.
async fn read_reason(reader: &mut BulkReader, mut replies: ReplyDecoder) -> Option<String> {
    let reading = async {
        while !replies.is_reason_full() {
            let Ok(Some(bytes)) = reader.read().await else { break };
            replies.decode(&bytes);
        }
    };
    let _timed_out = tokio::time::timeout(REASON_TIMEOUT, reading).await;
    replies.reason()
}
