//! The metadata service: DHCP and HTTP on a guest's communication interface.
//!
//! Each guest has its own sockets, which are bound to its tap device. A guest therefore gets only
//! its own parameters, whichever address it claims. The sockets serve one request at a time, with a
//! delay in between.

mod dhcp;
mod guest;
mod http;
mod service;

use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use gantry_host::Command;
use gantry_model::config::GuestSpec;
use gantry_model::config::metadata::SERVICE_ADDRESS;
use gantry_model::params::HypervisorKind;
use gantry_wire::ErrorChain;
use nix::net::if_::if_nametoindex;
use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, sockopt};

pub(crate) use self::guest::GuestMetadata;
use self::service::Service;
use super::NodeNetwork;
use crate::env::NodeEnv;

type Failure = Box<dyn Error + Send + Sync>;

/// The delay after each request. With less, a guest could keep a thread of the daemon busy.
const REQUEST_DELAY: Duration = Duration::from_millis(20);

fn bind(tap: &str, kind: SockType, address: SocketAddrV4) -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let fd = socket::socket(AddressFamily::Inet, kind, flags, None)?;
    socket::setsockopt(&fd, sockopt::BindToDevice, &tap.into())?;
    socket::setsockopt(&fd, sockopt::ReuseAddr, &true)?;
    socket::setsockopt(&fd, sockopt::Broadcast, &true)?;
    socket::bind(fd.as_raw_fd(), &SockaddrIn::from(address))?;
    if kind == SockType::Stream {
        socket::listen(&fd, socket::Backlog::new(8)?)?;
    }
    Ok(fd)
}

/// Adds the service's address to the tap device, and binds the DHCP and HTTP sockets.
async fn set_up(env: &NodeEnv, tap: &str) -> Result<[OwnedFd; 2], Failure> {
    let ip = Command::new("/sbin/ip").args(["address", "replace"]);
    let ip = ip.args([&format!("{SERVICE_ADDRESS}/32"), "scope", "link", "dev", tap]);
    env.programs.run(ip.timeout(Duration::from_secs(30))).await?;
    Ok([
        bind(tap, SockType::Datagram, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 67))?,
        bind(tap, SockType::Stream, SocketAddrV4::new(SERVICE_ADDRESS, 80))?,
    ])
}

/// Serves a guest until its tap is gone.
pub(crate) async fn serve(
    network: &NodeNetwork,
    spec: &GuestSpec,
    guest_data: Arc<GuestMetadata>,
) -> Result<(), Failure> {
    let env = &network.env;
    let nic = spec.nics.iter().find(|nic| nic.is_for_communication());
    let nic = nic.ok_or("the guest has no communication interface")?;
    let Some(IpAddr::V4(address)) = nic.ip else {
        return Err("its communication interface has no IPv4 address".into());
    };
    let tap = gantry_hv::kvm::tap_name(nic);
    let tap_index = if_nametoindex(tap.as_str()).map_err(|_| "the guest has no tap")?;
    // Linux does not reuse an index, so a service of an earlier guest has another name.
    let name = format!("{}.{tap_index}", spec.instance);
    if network.metadata.has_child(name.clone()).await? {
        return Ok(());
    }
    let [dhcp, http] = set_up(env, &tap).await?;
    let server =
        http::Server::new(guest_data, Arc::clone(&env.scripts), env.content.images().clone());
    let service = Service { tap, tap_index, address, dhcp, http, server };
    Ok(network.metadata.start_child(name, service).await?)
}

/// Serves a guest if it has a communication interface. A failure is returned as a warning, because
/// the guest runs anyway.
pub(crate) async fn offer(network: &NodeNetwork, spec: &GuestSpec) -> Vec<String> {
    if spec.metadata.is_none() || spec.hvparams.kind() != HypervisorKind::Kvm {
        return Vec::new();
    }
    match serve(network, spec, Arc::new(GuestMetadata::new(spec))).await {
        Ok(()) => Vec::new(),
        Err(error) => vec![format!("There is no metadata service: {}", ErrorChain(&*error))],
    }
}

/// Serves the guests that an earlier run of the daemon started.
pub(crate) async fn resume(network: &NodeNetwork) {
    let env = &network.env;
    let starts =
        env.run_with_journal("read the last starts", |journal| journal.last_starts()).await;
    let starts = starts.inspect_err(|error| {
        tracing::warn!(
            error = error.to_fault("read the last starts").one_line(),
            "running guests get no metadata service"
        );
    });
    let specs = starts.into_iter().flatten().map(|start| start.spec);
    for spec in specs.filter(|spec| spec.metadata.is_some()) {
        let guest = env.find_guest(spec.instance).await;
        if guest.is_ok_and(|guest| guest.is_some_and(|report| report.epoch == spec.epoch)) {
            for warning in offer(network, &spec).await {
                tracing::warn!(instance = %spec.name, "{warning}");
            }
        }
    }
}
