//! Guests that are being sent to other nodes.
//!
//! A migration may take hours, and its call returns now and then to say how far it is. Between two
//! calls the work waits in [`crate::tables::departures`]. If it is dropped, the connection to the
//! other node ends, and with it the migration: the guest stays. Only the connection of post-copy
//! outlasts it, because the guest needs that between the calls too. Deliberately absent: what
//! happens on the other node.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{Departure, HvError, Hypervisor, Passage, Progress};
use gantry_link::{BulkError, BulkStream};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{InstanceMigrate, MigrationStage};
use gantry_wire::ErrorChain;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::sync::oneshot;

use crate::bulk::connect;
use crate::env::NodeEnv;
use crate::faults::{cannot_move, guest_fault};
use crate::tables::arrivals::Coming;
use crate::tables::departures::Work;
use crate::transfer::incoming::{GuestMemory, GuestPages};
use crate::transfer::tunnel::{Tunnels, post_copy};

/// Bytes taken from a hypervisor at once. Lower costs a system call more often; higher is memory
/// for each guest that moves.
const PIECE_BYTES: usize = 64 * 1024;

/// How long the other node may take to say why it does not take a guest. Its hypervisor has to end
/// first; higher delays the report of a failure where it says nothing.
const REASON_TIME_MAX: Duration = Duration::from_secs(2);

/// Most that is read of that reason.
const REASON_BYTES_MAX: usize = 4096;

/// Sends a guest, or continues with that. Returns its progress if it is still under way.
pub(crate) async fn send(
    env: &NodeEnv,
    call: &InstanceMigrate,
    hypervisor: Arc<dyn Hypervisor>,
) -> Result<Option<Progress>, Fault> {
    let tunnels = Tunnels::of(env);
    let start = move |departure: Departure| -> Work {
        let (opened, way) = oneshot::channel();
        let passage = LinkPassage { tunnels, call: call.clone(), opened: Mutex::new(Some(opened)) };
        match call.stage {
            MigrationStage::Send => depart(hypervisor, departure, passage, way).boxed(),
            _ => finish(hypervisor, departure, passage).boxed(),
        }
    };
    env.departures.advance(call, start).await
}

/// The way to the node that has accepted a guest: a socket for the hypervisor, and a bulk stream.
struct LinkPassage {
    tunnels: Tunnels,
    call: InstanceMigrate,
    opened: Mutex<Option<oneshot::Sender<(UnixStream, BulkStream)>>>,
}

impl Passage for LinkPassage {
    fn open(&self) -> BoxFuture<'_, Result<UnixStream, HvError>> {
        async move {
            let instance = self.call.instance;
            let not_sent = |error: &(dyn std::error::Error + 'static)| HvError::NotSent {
                instance,
                why: ErrorChain(error).to_string(),
            };
            let node = self.call.target;
            let address = &*self.call.target_address;
            let coming = Coming { instance, epoch: self.call.epoch };
            if self.call.limits.post_copy {
                let opened = self.tunnels.open::<GuestPages>(node, address, coming).await;
                return opened.map_err(|error| not_sent(&*error));
            }
            let link = self.tunnels.link.as_ref();
            let stream = connect::<GuestMemory>(link, node, address, &coming).await;
            let stream = stream.map_err(|error| not_sent(&error))?;
            let (ours, theirs) = UnixStream::pair().map_err(|error| not_sent(&error))?;
            let opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(opened) = opened {
                // Whoever carries lives as long as this does.
                let _carried = opened.send((ours, stream));
            }
            Ok(theirs)
        }
        .boxed()
    }
}

/// The last stage of post-copy.
async fn finish(
    hypervisor: Arc<dyn Hypervisor>,
    departure: Departure,
    passage: LinkPassage,
) -> Result<(), Fault> {
    let attempted = format!("move instance {} to another node", departure.instance);
    let sent = async { post_copy(&*hypervisor)?.send_rest(departure, &passage).await };
    sent.await.map_err(|error| guest_fault(&error, &attempted))
}

/// Sends a guest. The other node is told that this was all only if the hypervisor says so.
async fn depart(
    hypervisor: Arc<dyn Hypervisor>,
    departure: Departure,
    passage: LinkPassage,
    way: oneshot::Receiver<(UnixStream, BulkStream)>,
) -> Result<(), Fault> {
    let instance = departure.instance;
    let attempted = format!("move instance {instance} to another node");
    let Some(moves) = hypervisor.capabilities().live_migration else {
        return Err(cannot_move(hypervisor.kind(), &attempted));
    };
    let tunnels = passage.tunnels.clone();
    let (failed, has_failed) = oneshot::channel();
    let migrate = async move {
        let sent = moves.migrate(departure, &passage).await;
        // If it needed no way, nobody opens one any more.
        drop(passage);
        if sent.is_err() {
            let _carrying = failed.send(());
        }
        sent
    };
    // A hypervisor that hangs never closes its end.
    let carry = async move {
        let too_late = async {
            match has_failed.await {
                Ok(()) => tokio::time::sleep(REASON_TIME_MAX).await,
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            carried = carry(way) => carried,
            () = too_late => Ok(None),
        }
    };
    let (sent, carried) = tokio::join!(migrate, carry);
    match (sent, carried) {
        (Ok(()), Ok(stream)) => {
            // The guest stands still, and the acknowledgement may be delayed. The new node waits
            // for the data anyway.
            if let Some(mut stream) = stream {
                tunnels.keep_open(async move { Ok(stream.writer.finish().await?) });
            }
            Ok(())
        }
        (Ok(()), Err(why)) => {
            // The new node is asked, and will say that the guest has not arrived.
            tracing::warn!(%instance, %why, "not all of a guest's memory was sent");
            Ok(())
        }
        (Err(error), _) if error.code() == FaultCode::Canceled => {
            Err(Fault::new(error.code(), error.to_string()))
        }
        (Err(error), carried) => {
            let mut fault = guest_fault(&error, &attempted);
            fault.chain.extend(carried.err().map(|error| error.to_string()));
            Err(fault)
        }
    }
}

/// Why the memory of a guest did not reach the other node.
#[derive(Debug, thiserror::Error)]
enum CarryError {
    /// It could not be read from the hypervisor.
    #[error(transparent)]
    Read(std::io::Error),
    /// The transfer has ended, and the other node gave no reason.
    #[error(transparent)]
    Write(BulkError),
    /// The other node has ended the transfer with this text.
    #[error("{reason}")]
    RefusedByPeer { reason: String },
}

/// Carries what a hypervisor writes to the other node until it has closed its end.
async fn carry(
    way: oneshot::Receiver<(UnixStream, BulkStream)>,
) -> Result<Option<BulkStream>, CarryError> {
    let Ok((mut socket, mut stream)) = way.await else { return Ok(None) };
    loop {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        match socket.read_buf(&mut piece).await {
            Ok(0) => return Ok(Some(stream)),
            Ok(_) => {}
            Err(error) => return Err(CarryError::Read(error)),
        }
        if let Err(error) = stream.writer.write(piece.into()).await {
            // The hypervisor hears of it at once.
            drop(socket);
            let reason = tokio::time::timeout(REASON_TIME_MAX, reason(stream)).await;
            let reason = reason.unwrap_or_default();
            return Err(if reason.is_empty() {
                CarryError::Write(error)
            } else {
                CarryError::RefusedByPeer { reason }
            });
        }
    }
}

/// What the other node says.
async fn reason(mut stream: BulkStream) -> String {
    let mut said = Vec::new();
    while let Ok(Some(bytes)) = stream.reader.read().await
        && said.len() < REASON_BYTES_MAX
    {
        said.extend_from_slice(&bytes);
    }
    said.truncate(REASON_BYTES_MAX);
    String::from_utf8_lossy(&said).into_owned()
}
