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
use futures_util::future::{BoxFuture, try_join, try_join_all};
use gantry_hv::{HvError, Hypervisor, MigrationChannel, MigrationSockets, OutgoingMigration};
use gantry_link::{BulkReader, BulkStream};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{InstanceMigrate, MigrationStage};
use gantry_wire::ErrorChain;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::net::unix::WriteHalf;
use tokio::sync::oneshot;

use super::incoming::{GuestMemory, GuestPages};
use super::replies::ReplyDecoder;
use super::switchover::{open_signal_stream, send_signal};
use super::tunnel::{CopyError, Tunnels, copy_to_stream, require_post_copy};
use crate::env::NodeEnv;
use crate::faults::{guest_fault, migration_unsupported};
use crate::hypervisor::{HypervisorHandle, IncomingGuest, MigrationFuture, SendOutcome};
use crate::streams::connect;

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
    opened: Mutex<Option<oneshot::Sender<Connection>>>,
    /// The stream for the signal of a direct switchover, until that is sent.
    signal_stream: Mutex<Option<BulkStream>>,
}

/// The streams to the target node.
struct Streams {
    main: BulkStream,
    channels: Vec<BulkStream>,
}

/// Open streams, which wait for the hypervisor's sockets.
type Connection = (Streams, oneshot::Receiver<MigrationSockets>);

impl LinkChannel {
    fn guest(&self) -> IncomingGuest {
        IncomingGuest { instance: self.call.instance, epoch: self.call.epoch }
    }

    fn not_sent(&self, error: &(dyn std::error::Error + 'static)) -> HvError {
        HvError::NotSent { instance: self.call.instance, reason: ErrorChain(error).to_string() }
    }
}

impl MigrationChannel for LinkChannel {
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>> {
        async move {
            let InstanceMigrate { target, target_address, limits, .. } = &self.call;
            if limits.post_copy {
                let opened = self.tunnels.open::<GuestPages>(*target, target_address, self.guest());
                return opened.await.map_err(|error| self.not_sent(&*error));
            }
            let sockets = self.open_parallel(0).await?;
            let (main, theirs) = UnixStream::pair().map_err(|error| self.not_sent(&error))?;
            let _sent = sockets.send(MigrationSockets { main, channels: Vec::new() });
            Ok(theirs)
        }
        .boxed()
    }

    fn open_parallel(
        &self,
        n_channels: u8,
    ) -> BoxFuture<'_, Result<oneshot::Sender<MigrationSockets>, HvError>> {
        async move {
            let InstanceMigrate { target, target_address, .. } = &self.call;
            let open = async |index| {
                let header = GuestMemory { guest: self.guest(), index };
                connect::<GuestMemory>(self.tunnels.link.as_ref(), *target, target_address, &header)
                    .await
            };
            let opened = try_join(open(0), try_join_all((1..=n_channels).map(open))).await;
            let (main, channels) = opened.map_err(|error| self.not_sent(&error))?;
            let (sender, sockets) = oneshot::channel();
            let opened = self.opened.lock().take();
            if let Some(opened) = opened {
                // The receiver lives as long as this channel, so sending cannot fail.
                let _sent = opened.send((Streams { main, channels }, sockets));
            }
            Ok(sender)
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
) -> Result<Vec<String>, Fault> {
    let attempted = format!("move instance {} to another node", request.instance);
    let sent = async { require_post_copy(&*hypervisor)?.send_rest(request, &channel).await };
    sent.await.map(|()| Vec::new()).map_err(|error| guest_fault(&error, &attempted))
}

/// Sends a guest, and returns warnings. The streams are finished cleanly only if the hypervisor
/// reports success.
async fn send_guest(
    hypervisor: Arc<dyn Hypervisor>,
    request: OutgoingMigration,
    channel: LinkChannel,
    connection: oneshot::Receiver<Connection>,
) -> Result<Vec<String>, Fault> {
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
            let Some(Forwarded { streams, .. }) = forwarded else { return Ok(Vec::new()) };
            let Streams { mut main, channels } = streams;
            let warnings = Vec::from_iter(main.fallback_reason.take());
            for mut stream in channels.into_iter().chain([main]) {
                tunnels.keep_open(async move { Ok(stream.writer.finish().await?) });
            }
            Ok(warnings)
        }
        (Ok(()), Err(error)) => {
            // The master asks the target node, which will report that the guest has not arrived.
            tracing::warn!(%instance, %error, "not all of a guest's memory was sent");
            Ok(Vec::new())
        }
        (Err(error), _) if error.code() == FaultCode::Canceled => {
            Err(Fault::new(error.code(), error.to_string()))
        }
        (Err(error), forwarded) => {
            let mut fault = guest_fault(&error, &attempted);
            let reason = match forwarded {
                // With a return path, the hypervisor notices a rejection before the stream fails.
                Ok(Some(Forwarded { mut streams, replies })) => {
                    read_reason(&mut streams.main.reader, replies).await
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
    #[error(transparent)]
    Copy(CopyError),
    /// The other node closed the stream with this reason.
    #[error("{reason}")]
    RefusedByPeer { reason: String },
}

/// The streams on which all output of the hypervisor has been sent.
struct Forwarded {
    streams: Streams,
    replies: ReplyDecoder,
}

/// Forwards the hypervisor's output to the other node, and the replies to the hypervisor, until the
/// hypervisor closes its socket.
async fn forward(
    connection: oneshot::Receiver<Connection>,
) -> Result<Option<Forwarded>, ForwardError> {
    let Ok((mut streams, sockets)) = connection.await else { return Ok(None) };
    let Ok(mut sockets) = sockets.await else { return Ok(None) };
    let mut replies = ReplyDecoder::default();
    let sent = {
        let (output, input) = sockets.main.split();
        let channels = sockets.channels.iter_mut().zip(&mut streams.channels);
        let channels = channels.map(|(socket, stream)| copy_to_stream(socket, &mut stream.writer));
        let main = copy_to_stream(output, &mut streams.main.writer);
        let mut memory = std::pin::pin!(try_join(main, try_join_all(channels)));
        tokio::select! {
            biased;
            // The replies come first, because the guest is paused until the last one arrives.
            () = pass_replies(&mut streams.main.reader, &mut replies, input) => memory.await,
            sent = &mut memory => sent,
        }
    };
    // Close all sockets first, so that the hypervisor notices a failure of any stream at once.
    drop(sockets);
    match sent {
        Ok(_) => Ok(Some(Forwarded { streams, replies })),
        Err(error @ CopyError::Write(_)) => {
            Err(match read_reason(&mut streams.main.reader, replies).await {
                Some(reason) => ForwardError::RefusedByPeer { reason },
                None => ForwardError::Copy(error),
            })
        }
        Err(error) => Err(ForwardError::Copy(error)),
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
