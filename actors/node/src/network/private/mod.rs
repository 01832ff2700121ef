//! The private networks of this node. `gantry_hv::network::private` does the work on the machine.
//!
//! `docs/design/networks.md` explains the design.

mod actor;
mod record;

use std::time::Duration;

use gantry_hv::network::private;
use gantry_model::config::{Nic, NicMode};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NetworkUuid;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::facts::Fact;
use gantry_model::verify::{Code, HealthCheck, Problem};
use gantry_wire::ErrorChain;
use tokio::time::Instant;

pub(crate) use self::actor::NetworksActor;
use super::NodeNetwork;
use crate::env::NodeEnv;

/// How long a guest waits for a network that this node has not got yet. It must exceed the interval
/// at which the master asks a node what it has.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// How often it looks for the network meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the private networks of these NICs are set up. Returns warnings about those that
/// only lack DHCP and DNS, because a guest is better off running without them.
pub(crate) async fn require(
    handles: &NodeNetwork,
    kind: HypervisorKind,
    nics: &[Nic],
) -> Result<Vec<String>, Fault> {
    let mut warnings = Vec::new();
    if kind == HypervisorKind::Fake || !handles.env.machine.has_network() {
        return Ok(warnings);
    }
    for nic in nics.iter().filter(|nic| nic.nicparams.mode == Some(NicMode::Private)) {
        let Some(network) = nic.network else { continue };
        let Some(failure) = await_network(handles, network).await? else { continue };
        let bridge = nic.nicparams.link.as_deref().unwrap_or_default();
        if nix::net::if_::if_nametoindex(bridge).is_err() {
            return Err(Fault::new(FaultCode::EnvironmentError, failure));
        }
        warnings.push(failure);
    }
    Ok(warnings)
}

/// Returns why the network does not work, if it does not.
async fn await_network(
    handles: &NodeNetwork,
    network: NetworkUuid,
) -> Result<Option<String>, Fault> {
    let deadline = Instant::now() + ARRIVAL_TIMEOUT;
    loop {
        let outcome = handles.private.ask(move |actor, _| actor.outcome(network)).await;
        match outcome.map_err(|error| error.to_fault("look for a private network"))? {
            Some(outcome) => return Ok(outcome.err()),
            None if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            None => {
                let text = "the master has not sent this node the guest's private network yet";
                return Err(Fault::new(FaultCode::TempInsufficientResources, text));
            }
        }
    }
}

/// Answers `FactQuery::NetworkSurvey`.
pub(crate) async fn survey(env: &NodeEnv, host: &str) -> Result<Fact, Fault> {
    if !env.machine.has_network() {
        return Ok(Fact::NetworkSurvey(Box::default()));
    }
    Ok(match private::survey(&*env.programs, host).await {
        Ok(survey) => Fact::NetworkSurvey(Box::new(survey)),
        Err(error) => Fact::No { reason: ErrorChain(&error).to_string() },
    })
}

/// The findings for `verify`.
pub(crate) async fn find_problems(handles: &NodeNetwork, check: &HealthCheck) -> Vec<Problem> {
    let env = &handles.env;
    let mut problems = Vec::new();
    if check.private_networks.is_empty() || !env.machine.has_network() {
        return problems;
    }
    let mut report = |text, fix| problems.push(Problem::new(Code::NodeNet, text, fix));
    for (network, name) in &check.private_networks {
        let reason = match await_network(handles, *network).await {
            Ok(None) => continue,
            Ok(Some(reason)) => reason,
            Err(fault) => {
                report(format!("it does not have network {name}"), fault.one_line());
                break;
            }
        };
        // The reason may change from one attempt to the next, and would count as a new problem.
        report(format!("network {name} does not work"), format!("it is retried; {reason}"));
    }
    if let Ok(topology) = handles.private.ask(|actor, _| actor.topology()).await {
        let is_neighbor = |node| check.neighbors.iter().any(|(neighbor, _)| *neighbor == node);
        problems.extend(private::diagnose(&*env.programs, &topology, &is_neighbor).await);
    }
    problems
}

/// Removes all networks from a node that leaves its cluster. A failure does not keep it there.
pub(crate) async fn remove_all(handles: &NodeNetwork) {
    if !handles.env.machine.has_network() {
        return;
    }
    // The actor answers the second request only when it has finished the first.
    handles.private.tell(NetworksActor::leave);
    if let Err(error) = handles.private.ask(|_, _| ()).await {
        tracing::warn!(error = %ErrorChain(&error), "private networks may be left");
    }
}
