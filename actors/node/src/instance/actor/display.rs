//! Connects viewers to a guest's VNC server.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use gantry_hv::Hypervisor;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{ConnectDisplay, DisplayConnection, OpenedDisplay};
use gantry_model::names::InstanceName;
use gantry_model::params::ParamRef;
use gantry_runtime::{Context, Handler, Reply};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::InstanceActor;
use super::guest_requests::with_running_guest;
use crate::instance::tunnels::{Server, Socket};

/// Timeout for connecting to the VNC server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

fn wrong_state(text: impl Into<String>) -> Fault {
    Fault::new(FaultCode::WrongState, text)
}

fn vnc_fault(error: impl std::error::Error + 'static) -> Fault {
    Fault::from_error(FaultCode::EnvironmentError, "talk to the VNC server", &error)
}

async fn connect(opened: &OpenedDisplay, name: &InstanceName) -> Result<Socket, Fault> {
    if let Some(path) = &opened.private_socket {
        return UnixStream::connect(path).await.map(Socket::new).map_err(vnc_fault);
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
            .map(Socket::new)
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
    Ok(Socket::new(stream))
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

impl Handler<ConnectDisplay> for InstanceActor {
    fn handle(
        &mut self,
        _: ConnectDisplay,
        reply: Reply<Result<DisplayConnection, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let host = Arc::clone(&self.registry.host);
        let instance = self.instance;
        let connecting = async move {
            let guest = host.env.find_guest(instance).await?;
            let name = guest.ok_or_else(|| wrong_state("the guest is not running"))?.name;
            let request = async move |hypervisor: Arc<dyn Hypervisor>| {
                hypervisor.display()?.open(instance).await
            };
            let opened =
                with_running_guest(Arc::clone(&host.env), instance, "open the display", request)
                    .await?;
            let socket =
                timeout(SERVER_TIMEOUT, connect(&opened, &name)).await.map_err(vnc_fault)??;
            let tunnel = host.tunnels.open(instance, Server::Display, socket).await?;
            Ok(DisplayConnection { tunnel, ticket: opened.ticket })
        };
        ctx.spawn_then(connecting, |_, connected, _| reply.send(connected));
    }
}
