//! Tunnels connections to a guest's VNC server through messages, without interpreting the data.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use gantry_hv::Hypervisor;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{
    ConnectDisplay, ConsoleChunk, DisplayConnection, JOB_WAIT_MAX, OpenedDisplay, ReadDisplay,
    WriteDisplay,
};
use gantry_model::names::InstanceName;
use gantry_model::params::ParamRef;
use gantry_runtime::{Context, Handler, Reply, TimerHandle};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::InstanceActor;
use super::guest_requests::with_running_guest;

/// Maximum number of viewers per guest. The hypervisor encodes the screen separately for each.
const CONNECTIONS_MAX: usize = 8;

/// A connection that is not read for this long has lost its viewer. Must exceed [`JOB_WAIT_MAX`].
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for connecting or writing to the VNC server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of one reply. A smaller one needs more round trips per screen; a larger one delays
/// other messages on the same link.
const CHUNK_BYTES: usize = 256 * 1024;

struct Socket {
    reader: Mutex<Box<dyn AsyncRead + Send + Unpin>>,
    writer: Mutex<Box<dyn AsyncWrite + Send + Unpin>>,
}

/// The open connections, each with the timer that closes it.
#[derive(Default)]
pub(crate) struct Connections(BTreeMap<u64, (Arc<Socket>, TimerHandle)>);

fn wrong_state(text: impl Into<String>) -> Fault {
    Fault::new(FaultCode::WrongState, text)
}

fn vnc_fault(error: impl std::error::Error + 'static) -> Fault {
    Fault::from_error(FaultCode::EnvironmentError, "talk to the VNC server", &error)
}

async fn connect(opened: &OpenedDisplay, name: &InstanceName) -> Result<Socket, Fault> {
    fn socket<S: AsyncRead + AsyncWrite + Send + 'static>(stream: S) -> Socket {
        let (reader, writer) = tokio::io::split(stream);
        Socket { reader: Mutex::new(Box::new(reader)), writer: Mutex::new(Box::new(writer)) }
    }
    if let Some(path) = &opened.private_socket {
        return UnixStream::connect(path).await.map(socket).map_err(vnc_fault);
    }
    let bind = match opened.hvparams.get("vnc_bind_address") {
        Some(ParamRef::Text(bind)) if !bind.is_empty() => bind,
        _ => {
            return Err(wrong_state(
                "the guest has no VNC display; set vnc_bind_address, and reboot",
            ));
        }
    };
    if opened.hvparams.get("vnc_tls") == Some(ParamRef::Flag(true)) {
        return Err(wrong_state("the guest's display needs a viewer with TLS, because of vnc_tls"));
    }
    if bind.starts_with('/') {
        return UnixStream::connect(format!("{bind}/{name}.vnc"))
            .await
            .map(socket)
            .map_err(vnc_fault);
    }
    let address = match bind.parse().ok().or_else(|| address_of_interface(bind)) {
        Some(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Ipv4Addr::LOCALHOST.into(),
        Some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Ipv6Addr::LOCALHOST.into(),
        Some(address) => address,
        None => return Err(wrong_state(format!("interface {bind} has no address"))),
    };
    let port = opened.port.ok_or_else(|| wrong_state("the guest's display has no port"))?;
    let stream = TcpStream::connect((address, port)).await.map_err(vnc_fault)?;
    stream.set_nodelay(true).map_err(vnc_fault)?;
    Ok(socket(stream))
}

/// The first address of a network interface, preferring IPv4.
fn address_of_interface(name: &str) -> Option<IpAddr> {
    let entries = nix::ifaddrs::getifaddrs().ok()?.filter(|entry| entry.interface_name == name);
    let to_ip = |address: nix::sys::socket::SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or(address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    };
    entries.filter_map(|entry| to_ip(entry.address?)).min_by_key(IpAddr::is_ipv6)
}

impl InstanceActor {
    fn keep_connection_alive(&mut self, id: u64, socket: Arc<Socket>, ctx: &mut Context<Self>) {
        let timer =
            ctx.after(IDLE_TIMEOUT, move |actor, _| drop(actor.display_connections.0.remove(&id)));
        self.display_connections.0.insert(id, (socket, timer));
    }

    fn connection(&self, id: u64) -> Result<Arc<Socket>, Fault> {
        let socket = self.display_connections.0.get(&id).map(|(socket, _)| Arc::clone(socket));
        socket.ok_or_else(|| wrong_state("the connection to the display was closed"))
    }
}

impl Handler<ConnectDisplay> for InstanceActor {
    fn handle(
        &mut self,
        _: ConnectDisplay,
        reply: Reply<Result<DisplayConnection, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let instance = self.instance;
        let connecting = async move {
            let guest = env.find_guest(instance).await?;
            let name = guest.ok_or_else(|| wrong_state("the guest is not running"))?.name;
            let request = async move |hypervisor: Arc<dyn Hypervisor>| {
                hypervisor.display()?.open(instance).await
            };
            let opened = with_running_guest(env, instance, "open the display", request).await?;
            let socket =
                timeout(SERVER_TIMEOUT, connect(&opened, &name)).await.map_err(vnc_fault)??;
            Ok((socket, opened.ticket))
        };
        ctx.spawn_then(connecting, |actor, connected: Result<_, Fault>, ctx| {
            reply.send(connected.and_then(|(socket, ticket)| {
                if actor.display_connections.0.len() >= CONNECTIONS_MAX {
                    return Err(wrong_state(format!(
                        "the display already has {CONNECTIONS_MAX} viewers"
                    )));
                }
                let connection = ctx.system().platform().random_u64();
                actor.keep_connection_alive(connection, Arc::new(socket), ctx);
                Ok(DisplayConnection { connection, ticket })
            }));
        });
    }
}

impl Handler<ReadDisplay> for InstanceActor {
    fn handle(
        &mut self,
        ReadDisplay { connection, wait }: ReadDisplay,
        reply: Reply<Result<ConsoleChunk, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let socket = match self.connection(connection) {
            Ok(socket) => socket,
            Err(fault) => return reply.send(Err(fault)),
        };
        self.keep_connection_alive(connection, Arc::clone(&socket), ctx);
        let reading = async move {
            let mut bytes = Vec::with_capacity(CHUNK_BYTES);
            let read = async { socket.reader.lock().await.read_buf(&mut bytes).await };
            let n_read = timeout(JOB_WAIT_MAX.min(wait.into()), read).await.ok().transpose();
            Ok(ConsoleChunk { offset: 0, closed: n_read.map_err(vnc_fault)? == Some(0), bytes })
        };
        ctx.spawn_then(reading, |_, chunk, _| reply.send(chunk));
    }
}

impl Handler<WriteDisplay> for InstanceActor {
    fn handle(
        &mut self,
        WriteDisplay { connection, bytes }: WriteDisplay,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let socket = self.connection(connection);
        if bytes.is_empty() {
            self.display_connections.0.remove(&connection);
        }
        let writing = async move {
            let socket = socket?;
            let mut writer = socket.writer.lock().await;
            // A pending read keeps the socket open until the server closes it too.
            if bytes.is_empty() { writer.shutdown().await } else { writer.write_all(&bytes).await }
                .map_err(vnc_fault)
        };
        let writing = async { timeout(SERVER_TIMEOUT, writing).await.map_err(vnc_fault)? };
        ctx.spawn_then(writing, |_, written, _| reply.send(written));
    }
}
