//! OP_CLUSTER_RENEW_CRYPTO: renews the node certificates, and optionally replaces the certificate
//! authority (CA).
//!
//! Nothing is stopped. Replacing the CA has five phases:
//!
//! 1. The new CA is created and trusted alongside the old one.
//! 2. Every node trusts both CAs.
//! 3. The new CA starts signing, and every node gets a certificate from it.
//! 4. The old CA stays trusted only for unreachable nodes, and only to renew their certificates.
//! 5. The renewed nodes stop trusting the old CA.
//!
//! Without a new CA, only the certificates are renewed. An unreachable node does not fail the job,
//! because it renews automatically when it returns. A failure on the master does, because the
//! other nodes need the master to renew.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::config::trust::{CaRecord, SealedSecret, TrustChange};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::names::NodeName;
use gantry_model::opcodes::ClusterRenewCrypto;
use gantry_model::rpc::calls::{NodeCall, NodeRenewCertificate, NodeTrust};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{LogicalUnit, one_stage, require_answer};

const NEW_KEY_NOTICE: &str =
    "* cluster.key was replaced; save the new one with `gantry state export --cluster-key`";

/// The nodes and certificate authorities that take part in a renewal.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    /// The master, on which every step must succeed.
    master: Member,
    /// The other online nodes.
    nodes: Vec<Member>,
    /// The offline nodes, which are not contacted.
    offline: Vec<Member>,
    /// The CA that currently signs certificates.
    signing: CaRecord,
    /// The new CA and its private key, if the CA is replaced.
    successor: Option<(CaRecord, SealedSecret)>,
    /// Certificates issued before this time do not count as renewed.
    issued_from: Timestamp,
    /// Whether every step writes a line to the job log.
    verbose: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct Member {
    uuid: NodeUuid,
    name: NodeName,
}

impl LogicalUnit for ClusterRenewCrypto {
    type Plan = Plan;
    const ON_MASTER_ONLY: bool = true;

    fn check_arguments(&self) -> Result<(), Fault> {
        let refuse = |text: &str| Err(Fault::new(FaultCode::WrongInput, text));
        if self.renew_ssh_keys || self.ssh_key_type.is_some() || self.ssh_key_bits.is_some() {
            return refuse(
                "ssh keys cannot be renewed: nodes use certificates and have no ssh keys",
            );
        }
        if !self.node_certificates && !self.cluster_certificate {
            return refuse("nothing to renew: ask for node or cluster certificates");
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let nodes = state.nodes.keys();
        Ok(one_stage(nodes.map(|node| (LockName::node(*node), LockMode::Exclusive))))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let master = crate::master(state)?.uuid;
        let query = self.cluster_certificate.then_some((master, FactQuery::NewAuthority));
        Ok(query.into_iter().collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let master = crate::master(state)?;
        let Some(signing) = state.trust.signing.clone() else {
            return Err(Fault::new(FaultCode::WrongState, "the cluster has no CA"));
        };
        let mut successor = None;
        if self.cluster_certificate {
            check_can_replace_ca(state)?;
            successor = Some(require_answer(facts, master, &TypedQuery::new_authority())?.clone());
        }
        let others = state.nodes.values().filter(|node| node.uuid != master.uuid);
        let (offline, online): (Vec<_>, Vec<_>) = others.partition(|node| node.offline);
        Ok(Plan {
            master: member(master),
            nodes: online.into_iter().map(member).collect(),
            offline: offline.into_iter().map(member).collect(),
            signing,
            successor,
            issued_from: facts.now,
            verbose: self.verbose,
        })
    }

    /// The pending nodes are known only after all renewal steps have run.
    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let Some((successor, secret)) = &plan.successor else {
            return renewal_steps(plan, &plan.signing);
        };
        let mut steps = vec![add_ca_step(plan, successor, secret)];
        let both = format!("{}{}", plan.signing.certificate, successor.certificate);
        let online_nodes = std::iter::once(&plan.master).chain(&plan.nodes);
        steps.extend(online_nodes.map(|node| trust_step(plan, node, &both, "both CAs")));
        steps.push(switch_ca_step(plan, successor));
        steps.extend(renewal_steps(plan, successor));
        let pending = pending_nodes(plan, done);
        steps.push(retire_ca_step(plan, &pending));
        let renewed = std::iter::once(&plan.master)
            .chain(&plan.nodes)
            .filter(|node| !pending.contains(&node.uuid));
        let new_only = &successor.certificate;
        steps.extend(renewed.map(|node| {
            // The old CA is retired, so nothing can be rolled back any more.
            let step = trust_step(plan, node, new_only, "only the new CA");
            step.may_fail().undone_by(None)
        }));
        steps
    }
}

fn trust_step(plan: &Plan, node: &Member, bundle: &str, what: &str) -> Step {
    let call = |bundle: &str| StepAction::call(node.uuid, NodeTrust { bundle: bundle.to_owned() });
    let name = format!("node {} trusts {what}", node.name);
    let line = plan.verbose.then(|| format!("  {name}"));
    Step::new(name, call(bundle))
        .undone_by(call(&plan.signing.certificate))
        .may_fail_if(node.uuid != plan.master.uuid)
        .with_optional_message(line)
}

fn member(node: &Arc<Node>) -> Member {
    Member { uuid: node.uuid, name: node.name.clone() }
}

/// Checks that no earlier CA rotation is unfinished. A third CA would lock out the nodes that still
/// have certificates from the first.
///
/// # Errors
/// `WrongState` if a rotation is running, or nodes still have certificates from the previous CA.
pub fn check_can_replace_ca(state: &ClusterState) -> Result<(), Fault> {
    if state.trust.other.is_some() {
        let text = "the CA is already being replaced";
        return Err(Fault::new(FaultCode::WrongState, text).into_retryable());
    }
    let Some(retiring) = &state.trust.retiring else { return Ok(()) };
    let names: Vec<String> =
        retiring.pending.iter().map(|node| state.name_of_node(*node)).collect();
    let text = format!(
        "nodes still have certificates from the previous CA; start or remove them first: {}",
        names.join(", ")
    );
    Err(Fault::new(FaultCode::WrongState, text))
}

fn trust_action(change: TrustChange) -> StepAction {
    StepAction::change(ConfigDelta::Trust(Box::new(change)))
}

fn add_ca_step(plan: &Plan, successor: &CaRecord, secret: &SealedSecret) -> Step {
    let authority = successor.clone();
    let secret = secret.clone();
    let fingerprint = successor.fingerprint.clone();
    let offline: Vec<&str> = plan.offline.iter().map(|node| node.name.as_str()).collect();
    let offline_note = match offline.as_slice() {
        [] => String::new(),
        names => format!(" (offline, will renew when they are back: {})", names.join(", ")),
    };
    Step::new("add the new CA", trust_action(TrustChange::AuthorityAdd { authority, secret }))
        .undone_by(trust_action(TrustChange::AuthorityDrop { fingerprint }))
        .with_message(format!("* replacing the cluster's CA{offline_note}\n{NEW_KEY_NOTICE}"))
}

fn switch_ca_step(plan: &Plan, successor: &CaRecord) -> Step {
    let to = |authority: &CaRecord| {
        trust_action(TrustChange::AuthoritySwitch { fingerprint: authority.fingerprint.clone() })
    };
    Step::new("sign with the new CA", to(successor)).undone_by(to(&plan.signing))
}

/// The master renews last: while it has its old certificate, nodes that missed the new trust bundle
/// can still reach it.
fn renewal_steps(plan: &Plan, authority: &CaRecord) -> Vec<Step> {
    let order = plan.nodes.iter().chain(std::iter::once(&plan.master));
    // There is no undo: a newer certificate does a node no harm.
    let step = |node: &Member| {
        let authority = authority.fingerprint.clone();
        let call = NodeRenewCertificate { authority, issued_from: plan.issued_from };
        Step::new(
            format!("renew the certificate of node {}", node.name),
            StepAction::call(node.uuid, call),
        )
        .may_fail_if(node.uuid != plan.master.uuid)
        .with_message(format!("* new certificate for node {}", node.name))
    };
    order.map(step).collect()
}

/// Returns the nodes that are not known to have a new certificate.
fn pending_nodes(plan: &Plan, done: &[StepRecord]) -> BTreeSet<NodeUuid> {
    let has_renewed = |node: &&Member| {
        done.iter().any(|record| {
            let StepAction::Call { node: called, call } = &record.step.action else { return false };
            *called == node.uuid
                && matches!(**call, NodeCall::NodeRenewCertificate(_))
                && matches!(record.result, Some(StepResult::Done(_)))
        })
    };
    let unconfirmed = plan.nodes.iter().filter(|node| !has_renewed(node));
    unconfirmed.chain(&plan.offline).map(|node| node.uuid).collect()
}

fn retire_ca_step(plan: &Plan, pending: &BTreeSet<NodeUuid>) -> Step {
    let fingerprint = plan.signing.fingerprint.clone();
    let names: Vec<&str> = plan
        .nodes
        .iter()
        .chain(&plan.offline)
        .filter(|node| pending.contains(&node.uuid))
        .map(|node| node.name.as_str())
        .collect();
    let line = match names.as_slice() {
        [] => "* the old CA is no longer trusted".to_owned(),
        names => format!(
            "* the old CA is only trusted for nodes that must still renew: {}",
            names.join(", ")
        ),
    };
    let action =
        trust_action(TrustChange::AuthorityRetire { fingerprint, pending: pending.clone() });
    Step::new("retire the old CA", action).settles().with_message(line)
}

#[cfg(test)]
mod tests;
