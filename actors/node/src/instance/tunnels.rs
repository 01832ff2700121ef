//! The actor at `/node/<uuid>/tunnels`, which carries connections to guests in messages, without
//! interpreting the data. It is not the instance's actor, so that they outlive a migration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{
    ConsoleChunk, JOB_WAIT_MAX, ReadTunnel, TUNNEL_WRITE_TIMEOUT, TunnelId, WriteTunnel,
};
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply, TimerHandle};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::services::handle::ActorHandle;

/// A connection that is not read for this long has lost its client. Must exceed [`JOB_WAIT_MAX`].
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of one reply. A smaller one needs more round trips; a larger one delays other
/// messages on the same link.
const CHUNK_BYTES: usize = 256 * 1024;

/// What a connection leads to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Server {
    Display,
    /// A TCP port of the guest itself.
    Guest,
}

impl Server {
    /// The most connections for one instance. The hypervisor encodes the screen separately for each
    /// viewer; the other limit keeps one instance from using up the daemon's files.
    fn connections_max(self) -> usize {
        match self {
            Self::Display => 8,
            Self::Guest => 64,
        }
    }
}

/// A stream that can be read and written at the same time.
pub(crate) struct Socket {
    reader: Mutex<Box<dyn AsyncRead + Send + Unpin>>,
    writer: Mutex<Box<dyn AsyncWrite + Send + Unpin>>,
}

impl Socket {
    pub(crate) fn new<S: AsyncRead + AsyncWrite + Send + 'static>(stream: S) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self { reader: Mutex::new(Box::new(reader)), writer: Mutex::new(Box::new(writer)) }
    }
}

struct Connection {
    instance: InstanceUuid,
    server: Server,
    socket: Arc<Socket>,
    /// Closes the connection when it is idle.
    timer: TimerHandle,
}

#[derive(Default)]
pub(crate) struct TunnelsActor {
    connections: BTreeMap<u64, Connection>,
}

fn closed_fault() -> Fault {
    Fault::new(FaultCode::WrongState, "the connection to the guest was closed")
}

fn io_fault(error: impl std::error::Error + 'static) -> Fault {
    Fault::from_error(FaultCode::EnvironmentError, "talk to the guest", &error)
}

fn close_when_idle(id: u64, ctx: &mut Context<TunnelsActor>) -> TimerHandle {
    ctx.after(IDLE_TIMEOUT, move |actor, _| drop(actor.connections.remove(&id)))
}

impl ActorHandle<TunnelsActor> {
    /// Hands a socket to the actor. Fails if the instance has too many connections of this kind.
    pub(crate) async fn open(
        &self,
        instance: InstanceUuid,
        server: Server,
        socket: Socket,
    ) -> Result<TunnelId, Fault> {
        let add = move |actor: &mut TunnelsActor, ctx: &mut Context<TunnelsActor>| {
            let others = actor.connections.values();
            let n_others =
                others.filter(|other| other.instance == instance && other.server == server).count();
            if n_others >= server.connections_max() {
                let text = format!("the instance already has {n_others} connections of this kind");
                return Err(Fault::new(FaultCode::WrongState, text));
            }
            let id = ctx.system().platform().random_u64();
            let timer = close_when_idle(id, ctx);
            actor
                .connections
                .insert(id, Connection { instance, server, socket: Arc::new(socket), timer });
            Ok(TunnelId { node: ctx.system().node().into(), connection: id })
        };
        self.ask(add).await.map_err(|error| error.to_fault("open a tunnel"))?
    }
}

impl Actor for TunnelsActor {
    const KIND: &'static str = "tunnels";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<ReadTunnel>().on::<WriteTunnel>()
    }
}

impl Handler<ReadTunnel> for TunnelsActor {
    fn handle(
        &mut self,
        ReadTunnel { connection: id, wait }: ReadTunnel,
        reply: Reply<Result<ConsoleChunk, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return reply.send(Err(closed_fault()));
        };
        connection.timer = close_when_idle(id, ctx);
        let socket = Arc::clone(&connection.socket);
        let reading = async move {
            let mut bytes = Vec::with_capacity(CHUNK_BYTES);
            let read = async { socket.reader.lock().await.read_buf(&mut bytes).await };
            let n_read = timeout(JOB_WAIT_MAX.min(wait.into()), read).await.ok().transpose();
            Ok(ConsoleChunk { offset: 0, closed: n_read.map_err(io_fault)? == Some(0), bytes })
        };
        ctx.spawn_then(reading, |_, chunk, _| reply.send(chunk));
    }
}

impl Handler<WriteTunnel> for TunnelsActor {
    fn handle(
        &mut self,
        WriteTunnel { connection: id, bytes }: WriteTunnel,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return reply.send(Err(closed_fault()));
        };
        connection.timer = close_when_idle(id, ctx);
        let socket = Arc::clone(&connection.socket);
        if bytes.is_empty() {
            self.connections.remove(&id);
        }
        let writing = async move {
            let mut writer = socket.writer.lock().await;
            // A pending read keeps the socket open until the server closes it too.
            if bytes.is_empty() { writer.shutdown().await } else { writer.write_all(&bytes).await }
                .map_err(io_fault)
        };
        let writing = async { timeout(TUNNEL_WRITE_TIMEOUT, writing).await.map_err(io_fault)? };
        ctx.spawn_then(writing, |_, written, _| reply.send(written));
    }
}
