//! The firewall of guests: anti-spoofing and rule sets, in nftables tables of this node's own.
//!
//! `docs/design/firewall.md` explains the design.

mod actor;
mod call;
mod ruleset;
mod tables;

use std::path::Path;

use gantry_host::{check_tap_support, may_execute};
use gantry_hv::kvm::NETWORK_SCRIPTS;
use gantry_model::config::Nic;
use gantry_model::config::firewall::Unenforceable;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::NodeFirewall;
use gantry_model::verify::{Code, Problem};

pub(crate) use self::actor::FirewallActor;
pub use self::ruleset::Ruleset;
use self::tables::{CONNTRACK, NFT, Request};
use super::NodeNetwork;
use crate::env::NodeEnv;

/// Whether the node has a firewall actor. Without KVM it has no guests that could be filtered.
pub(crate) fn is_needed(env: &NodeEnv) -> bool {
    env.hypervisor_actors.get(HypervisorKind::Kvm).is_ok()
}

/// Checks that this node can enforce the firewall settings of these NICs.
pub(crate) fn check(env: &NodeEnv, kind: HypervisorKind, nics: &[Nic]) -> Result<(), Fault> {
    for nic in nics {
        check_nic(env, kind, nic).map_err(|error| {
            Fault::new(FaultCode::WrongState, format!("interface {}: {error}", nic.mac))
        })?;
    }
    Ok(())
}

fn check_nic(env: &NodeEnv, kind: HypervisorKind, nic: &Nic) -> Result<(), Unenforceable> {
    nic.check_firewall(kind)?;
    if kind != HypervisorKind::Kvm || !nic.firewall.filters() {
        return Ok(());
    }
    let has_rules = nic.firewall.rules.is_some();
    if check_tap_support().is_err() {
        // With user mode networking, no address of the guest appears on the network.
        let reason = "need a daemon that may create taps";
        return if has_rules { Err(Unenforceable(reason.into())) } else { Ok(()) };
    }
    if let Some(obstacle) = find_obstacle(env) {
        return Err(Unenforceable(obstacle));
    }
    if has_rules && !env.programs.has_program(Path::new(CONNTRACK)) {
        return Err(Unenforceable("need the package conntrack on the node".into()));
    }
    Ok(())
}

/// Why the node cannot filter the taps of its KVM guests, as the text of an [`Unenforceable`].
pub(crate) fn find_obstacle(env: &NodeEnv) -> Option<String> {
    if !is_needed(env) {
        return None;
    }
    // A script may connect the tap to something that nftables does not see.
    let obstacle = match NETWORK_SCRIPTS.iter().find(|script| may_execute(Path::new(script))) {
        Some(script) => format!("do not work with the script {script}"),
        None if env.programs.has_program(Path::new(NFT)) => return None,
        None => "need the package nftables on the node".to_owned(),
    };
    // This check comes last, because it is the slowest, and most jobs measure their node.
    check_tap_support().is_ok().then_some(obstacle)
}

/// Puts the rules of these NICs in place. This must succeed before their taps are created.
pub(crate) async fn protect(
    network: &NodeNetwork,
    kind: HypervisorKind,
    instance: InstanceUuid,
    nics: &[Nic],
) -> Result<(), Fault> {
    check(&network.env, kind, nics)?;
    if kind != HypervisorKind::Kvm || check_tap_support().is_err() {
        return Ok(());
    }
    let nics: Vec<Nic> = nics.iter().filter(|nic| nic.nicparams.mode.is_some()).cloned().collect();
    if nics.is_empty() {
        return Ok(());
    }
    network.firewall.request(Request::Add { instance, nics }).await
}

/// Changes the settings of running guests. Returns warnings for the job's log.
pub(crate) async fn update(
    network: &NodeNetwork,
    call: &NodeFirewall,
) -> Result<Vec<String>, Fault> {
    let Ok(kvm) = network.env.hypervisor_actors.get(HypervisorKind::Kvm) else {
        return Ok(Vec::new());
    };
    if check_tap_support().is_err() && !kvm.last_known_guests().is_empty() {
        return Ok(vec!["The firewall does not filter guests with user mode networking".into()]);
    }
    network.firewall.request(Request::Update(call.clone())).await?;
    Ok(Vec::new())
}

/// Removes the rules of a guest that has been stopped, without waiting for that.
pub(crate) fn release(network: &NodeNetwork, kind: HypervisorKind, instance: InstanceUuid) {
    if kind == HypervisorKind::Kvm {
        network.firewall.tell(move |actor, ctx| actor.run(Request::Release(instance), None, ctx));
    }
}

/// The finding for `verify` if the rules are not in the kernel and cannot be loaded again.
pub(crate) async fn find_problem(network: &NodeNetwork) -> Option<Problem> {
    if !is_needed(&network.env) {
        return None;
    }
    let (text, reason) = match network.firewall.ask(|actor, _ctx| actor.failure.clone()).await {
        Ok(failure) => {
            ("its firewall rules cannot be loaded, so guests may be unfiltered", failure?)
        }
        Err(error) => ("its firewall rules could not be checked", error.to_string()),
    };
    // The reason names a temporary file, and a changing text would count as a new problem.
    let fix = format!("run `gantry doctor` there; the error was: {reason}");
    Some(Problem::new(Code::NodeNet, text.to_owned(), fix))
}
