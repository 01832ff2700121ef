//! Sends the memory of a migrating guest to its target node.
//!
//! A migration may take hours, so its call returns periodically to report progress. The
//! hypervisor actor runs the future, and parks it between two calls. Dropping the future closes
//! the connection and ends the migration, and the guest stays here. Only a post-copy connection
//! outlives the future, because the guest needs it between calls too.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{HvError, Hypervisor, MigrationChannel, OutgoingMigration};
use gantry_link::{BulkError, BulkStream};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{InstanceMigrate, MigrationStage};
use gantry_wire::ErrorChain;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::sync::oneshot;

use crate::actors::hypervisor::{HypervisorHandle, IncomingGuest, MigrationFuture, SendOutcome};
use crate::bulk::connect;
use crate::env::NodeEnv;
use crate::faults::{guest_fault, migration_unsupported};
use crate::transfer::incoming::{GuestMemory, GuestPages};
use crate::transfer::tunnel::{Tunnels, require_post_copy};

/// How many bytes are read from a hypervisor at once. A lower value costs more system calls; a
/// higher one costs more memory per migration.
const CHUNK_BYTES: usize = 64 * 1024;

/// How long the target node may take to report why it rejects a guest; its hypervisor has to exit
/// first. A higher value delays the report of a failure when the node sends no reason.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of bytes that are read of the target node's reason for a rejection.
const REASON_BYTES_MAX: usize = 4096;

/// Starts or continues a migration.
pub(crate) async fn send(
    env: &NodeEnv,
    call: &InstanceMigrate,
    handle: &HypervisorHandle,
) -> SendOutcome {
    let tunnels = Tunnels::new(env, handle);
    let hypervisor = Arc::clone(&handle.hypervisor);
    let (opened, connection) = oneshot::channel();
    let channel = LinkChannel { tunnels, call: call.clone(), opened: Mutex::new(Some(opened)) };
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
    let (failed, has_failed) = oneshot::channel();
    let migrate = async move {
        let sent = migration.migrate(request, &channel).await;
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
        (Ok(()), Ok(stream)) => {
            // Finish in the background: the guest is paused, and the acknowledgement may be
            // delayed. The target node waits for the data anyway.
            if let Some(mut stream) = stream {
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
            fault.chain.extend(forwarded.err().map(|error| error.to_string()));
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

/// Forwards the hypervisor's output to the other node until the hypervisor closes its socket.
async fn forward(
    connection: oneshot::Receiver<(UnixStream, BulkStream)>,
) -> Result<Option<BulkStream>, ForwardError> {
    let Ok((mut socket, mut stream)) = connection.await else { return Ok(None) };
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        match socket.read_buf(&mut chunk).await {
            Ok(0) => return Ok(Some(stream)),
            Ok(_) => {}
            Err(error) => return Err(ForwardError::Read(error)),
        }
        if let Err(error) = stream.writer.write(chunk.into()).await {
            // Close the socket first, so that the hypervisor notices the failure at once.
            drop(socket);
            let reason = tokio::time::timeout(REASON_TIMEOUT, read_reason(stream)).await;
            let reason = reason.unwrap_or_default();
            return Err(if reason.is_empty() {
                ForwardError::Write(error)
            } else {
                ForwardError::RefusedByPeer { reason }
            });
        }
    }
}

/// Reads the other node's reason for closing the stream.
async fn read_reason(mut stream: BulkStream) -> String {
    let mut message = Vec::new();
    while let Ok(Some(bytes)) = stream.reader.read().await
        && message.len() < REASON_BYTES_MAX
    {
        message.extend_from_slice(&bytes);
    }
    message.truncate(REASON_BYTES_MAX);
    String::from_utf8_lossy(&message).into_owned()
}
