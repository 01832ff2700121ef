//! Connects clients to the ssh server of a guest, and tells them how to log in.

use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::sync::Arc;
use std::time::Duration;

use gantry_hv::kvm::HostKey;
use gantry_model::config::{GuestSpec, Nic};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{ConnectGuest, Login, QueryLogin, TunnelId};
use gantry_runtime::{Context, Handler, Reply};
use tokio::net::TcpStream;

use super::InstanceActor;
use crate::env::NodeEnv;
use crate::faults::guest_fault;
use crate::instance::GuestHost;
use crate::instance::tunnels::{Server, Socket};

/// The longest that one address is tried. A guest on this node answers at once, or not at all.
const ADDRESS_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// The most addresses that are tried, so that the client gets an answer within its timeout.
const ADDRESSES_MAX: usize = 4;

/// Returns the spec that the guest runs with. With a `port`, it also returns a connection through
/// the hypervisor, if the guest has no interface on the node.
async fn find_guest(
    env: &NodeEnv,
    instance: InstanceUuid,
    port: Option<u16>,
) -> Result<(GuestSpec, Option<TcpStream>), Fault> {
    let not_running = || Fault::new(FaultCode::WrongState, "the guest is not running");
    let to_fault = |error| guest_fault(&error, "look for the guest's address");
    let guest = env.find_guest(instance).await?.filter(|guest| !guest.state.has_ended());
    let hypervisor =
        env.hypervisors.get(guest.ok_or_else(not_running)?.hypervisor).map_err(to_fault)?;
    if let Some(ports) = hypervisor.capabilities().ports {
        let stream = match port {
            Some(port) => ports.connect(instance, port).await.map_err(to_fault)?,
            None => None,
        };
        return Ok((ports.running_spec(instance).await.map_err(to_fault)?, stream));
    }
    let attempted = "read the last starts";
    let starts = env.run_with_journal(attempted, |journal| journal.last_starts()).await;
    let mut starts = starts.map_err(|error| error.to_fault(attempted))?.into_iter();
    Ok((starts.find(|start| start.spec.instance == instance).ok_or_else(not_running)?.spec, None))
}

/// The configured addresses come first. What the guest's agent reports is never used, because a
/// guest could then direct the node to any machine.
fn list_addresses(nics: &[Nic], port: u16) -> Vec<SocketAddr> {
    let nics = || nics.iter().filter(|nic| !nic.is_for_communication());
    let configured = nics().flat_map(Nic::addresses).map(|ip| SocketAddr::new(ip, port));
    let link_local = nics().filter(|nic| nic.is_on_linux_bridge()).filter_map(|nic| {
        let bridge = nix::net::if_::if_nametoindex(nic.nicparams.link.as_deref()?).ok()?;
        Some(SocketAddrV6::new(nic.link_local_address(), port, 0, bridge).into())
    });
    let is_elsewhere = |ip: IpAddr| !ip.is_loopback() && !ip.is_unspecified();
    configured
        .filter(|address| is_elsewhere(address.ip()))
        .chain(link_local)
        .take(ADDRESSES_MAX)
        .collect()
}

async fn connect(
    host: &GuestHost,
    instance: InstanceUuid,
    request: ConnectGuest,
) -> Result<TunnelId, Fault> {
    let env = &host.env;
    let stream = match find_guest(env, instance, Some(request.port)).await? {
        (_, Some(stream)) => stream,
        (spec, None) => connect_directly(env, &spec.nics, &request).await?,
    };
    // Without it, only the echo of single keys would be slower.
    let _optional = stream.set_nodelay(true);
    host.tunnels.open(instance, Server::Guest, Socket::new(stream)).await
}

async fn connect_directly(
    env: &NodeEnv,
    nics: &[Nic],
    request: &ConnectGuest,
) -> Result<TcpStream, Fault> {
    let timeout = ADDRESS_TIMEOUT_MAX.min(request.timeout.into());
    let mut first_failure = None;
    for address in list_addresses(nics, request.port) {
        let error = match tokio::time::timeout(timeout, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
        let is_refused = error.kind() == std::io::ErrorKind::ConnectionRefused;
        first_failure.get_or_insert(format!(
            "node {} cannot connect to {address}: {}",
            env.name,
            error.kind()
        ));
        // The guest has answered, and would say the same at its other addresses.
        if is_refused {
            break;
        }
    }
    Err(match first_failure {
        Some(text) => Fault::new(FaultCode::EnvironmentError, text),
        None => {
            Fault::new(FaultCode::WrongState, "none of the guest's interfaces has a known address")
        }
    })
}

impl Handler<ConnectGuest> for InstanceActor {
    fn handle(
        &mut self,
        request: ConnectGuest,
        reply: Reply<Result<TunnelId, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let host = Arc::clone(&self.registry.host);
        let instance = self.instance;
        let connecting = async move { connect(&host, instance, request).await };
        ctx.spawn_then(connecting, |_, connected, _| reply.send(connected));
    }
}

impl Handler<QueryLogin> for InstanceActor {
    fn handle(
        &mut self,
        _: QueryLogin,
        reply: Reply<Result<Login, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let instance = self.instance;
        let querying = async move {
            let (spec, _) = find_guest(&env, instance, None).await?;
            Ok(Login {
                user: spec.cloud_init.as_ref().and_then(|cloud_init| cloud_init.user.clone()),
                host_key: HostKey::derive(&spec).map(|key| key.public_line()),
                installation: spec.machine.identity.effective_cloud_init_id(instance).to_string(),
            })
        };
        ctx.spawn_then(querying, |_, login, _| reply.send(login));
    }
}
