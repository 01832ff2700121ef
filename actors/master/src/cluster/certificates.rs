//! Handles requests for certificates, the trusted CAs and the cluster key.
//!
//! Only the connection identifies the requester. Requests that depend on this identity are
//! therefore rejected if they were forwarded.

use gantry_engine::state::ClusterState;
use gantry_model::config::NodeRole;
use gantry_model::config::trust::{IssuedCertificateRecord, RevocationList, TrustChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{HolderUuid, NodeUuid};
use gantry_model::messages::{
    CertificateIssue, CertificateIssued, CertificateKind, CertificateRenew, CertificateRevoke,
    CertificateRow, ClusterKeyFetch, ClusterKeyReply, OperatorCertificate, QueryCertificates,
    QueryRevocationList, QueryTrust, TrustView,
};
use gantry_runtime::{Context, Handler, Reply, Sender};
use gantry_wire::Role;

use super::ClusterActor;
use crate::context::{CertificateSigner, SignError};

/// The node that sent a request, and the effective role of its connection.
struct Requester {
    node: NodeUuid,
    role: Role,
}

impl ClusterActor {
    fn identify_requester(&self, ctx: &Context<Self>) -> Result<Requester, Fault> {
        let delivery = ctx.delivery();
        let requester = match &delivery.from {
            _ if delivery.is_forwarded => {
                let text = "this request must be sent directly; it cannot be forwarded";
                return Err(Fault::new(FaultCode::Forbidden, text));
            }
            Sender::Local => Requester { node: self.context.config.node, role: Role::Candidate },
            Sender::Peer(peer) => Requester { node: peer.node.into(), role: delivery.role() },
        };
        if self.is_member(requester.node) {
            return Ok(requester);
        }
        let text = format!("{} is not a node of this cluster", requester.node);
        Err(Fault::new(FaultCode::Forbidden, text))
    }

    /// The trusted CAs and the holder's revocation status, as sent to a certificate holder.
    fn trust_view(&self, holder: HolderUuid) -> Result<TrustView, Fault> {
        let trust = &self.context.state().trust;
        match &trust.signing {
            Some(signing) => Ok(TrustView {
                bundle: trust.bundle(),
                signing: signing.fingerprint.clone(),
                revoked_before: trust.revoked.get(&holder).copied().unwrap_or_default(),
            }),
            None => Err(Fault::new(FaultCode::WrongState, "the cluster has no CA")),
        }
    }

    /// The role to put into the requester's certificate.
    fn role_for(&self, requester: &Requester, kind: CertificateKind) -> Result<Role, Fault> {
        let state = self.context.state();
        let may_have = |role| may_have_role(&state, requester.node, role);
        match kind.operator_role() {
            None if may_have(Role::Candidate) => Ok(Role::Candidate),
            None => Ok(Role::Node),
            Some(role) if requester.role == Role::Candidate && may_have(role) => Ok(role),
            Some(_) => {
                let text = "only a full candidate may request an operator certificate";
                Err(Fault::new(FaultCode::Forbidden, text))
            }
        }
    }
}

/// Whether a node may have a certificate with this role in `state`. The certificate records the
/// revision of `state`, so no earlier revocation applies to it.
fn may_have_role(state: &ClusterState, node: NodeUuid, role: Role) -> bool {
    state.nodes.get(&node).is_some_and(|node| match role {
        Role::Node => true,
        Role::Candidate => node.should_be_raft_member(),
        _ => node.role() == NodeRole::Candidate,
    })
}

impl Handler<CertificateRenew> for ClusterActor {
    fn handle(
        &mut self,
        message: CertificateRenew,
        reply: Reply<Result<CertificateIssued, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let checked = self.identify_requester(ctx).and_then(|requester| {
            let role = self.role_for(&requester, message.kind)?;
            Ok((requester.node, role, self.trust_view(requester.node.into())?))
        });
        let (node, role, trust) = match checked {
            Ok(checked) => checked,
            Err(fault) => return reply.send(Err(fault)),
        };
        let context = self.context.clone();
        let signing = async move {
            let sign = move |keys: &dyn CertificateSigner, state: &ClusterState| {
                if !may_have_role(state, node, role) {
                    let reason = "the node was removed or demoted meanwhile".to_owned();
                    return Err(SignError { reason });
                }
                keys.sign(state, role, node.0, &message.csr)
            };
            let chain = context.with_signer("sign a certificate", sign).await?;
            tracing::info!(%node, %role, "a certificate was issued");
            Ok(CertificateIssued { chain, trust })
        };
        ctx.spawn_then(signing, move |_, issued, _| reply.send(issued));
    }
}

/// Maximum length of a holder's name, which must fit into a log line.
const HOLDER_CHARS_MAX: usize = 200;

impl Handler<CertificateIssue> for ClusterActor {
    fn handle(
        &mut self,
        message: CertificateIssue,
        reply: Reply<Result<OperatorCertificate, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let CertificateIssue { kind, holder, csr } = message;
        let requester_role = ctx.delivery().role();
        // A plain node must not be able to make itself an operator.
        if !matches!(requester_role, Role::Admin | Role::Candidate) {
            let text = format!("role {requester_role} may not request certificates");
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        }
        let Some(role) = kind.operator_role() else {
            let text = "a certificate is issued to an admin or a reader";
            return reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
        };
        if holder.is_empty() || holder.chars().count() > HOLDER_CHARS_MAX {
            let text = format!("the holder's name must have 1 to {HOLDER_CHARS_MAX} characters");
            return reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
        }
        let endpoint = {
            let state = self.context.state();
            state.nodes.get(&self.context.config.node).map(|node| node.address.clone())
        };
        let id = ctx.system().platform().random_uuid();
        let (trust, endpoint) = match (self.trust_view(HolderUuid(id)), endpoint) {
            (Ok(trust), Some(endpoint)) => (trust, endpoint),
            (Err(fault), _) => return reply.send(Err(fault)),
            (Ok(_), None) => {
                let text = "there is no cluster";
                return reply.send(Err(Fault::new(FaultCode::WrongState, text)));
            }
        };
        let context = self.context.clone();
        let signing = async move {
            let record = IssuedCertificateRecord {
                role: role.to_string(),
                holder: holder.clone(),
                at: context.now(),
            };
            // Record the certificate before signing it: an unrecorded one could not be revoked.
            let change = TrustChange::Issue { holder: HolderUuid(id), record };
            context.change_trust(vec![change]).await?;
            let sign = move |keys: &dyn CertificateSigner, state: &ClusterState| {
                keys.sign(state, role, id, &csr)
            };
            let chain = context.with_signer("sign a certificate", sign).await?;
            tracing::info!(%role, %id, holder, by = %requester_role,
                "an operator's certificate was issued");
            let certificate = CertificateIssued { chain, trust };
            let revocations = context.state().revocation_list();
            Ok(OperatorCertificate { certificate, endpoint, revocations })
        };
        ctx.spawn_then(signing, move |_, issued, _| reply.send(issued));
    }
}

impl Handler<CertificateRevoke> for ClusterActor {
    fn handle(
        &mut self,
        message: CertificateRevoke,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let holder = message.id;
        if let Some(node) = self.context.state().nodes.get(&NodeUuid(holder.0)) {
            let text = format!(
                "{holder} is node {}: gnt-cluster renew-crypto --new-node-certificates replaces \
                 the certificates of nodes",
                node.name
            );
            return reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
        }
        if !self.context.state().trust.issued.contains_key(&holder) {
            let text = format!(
                "this cluster has issued no certificate with id {holder}; gantry cluster \
                 list-certificates lists the operator certificates"
            );
            return reply.send(Err(Fault::new(FaultCode::UnknownEntity, text)));
        }
        let context = self.context.clone();
        let by = ctx.delivery().role();
        let revoked = vec![TrustChange::Revoke { holder }];
        ctx.spawn_then(async move { context.change_trust(revoked).await }, move |_, result, _| {
            if result.is_ok() {
                tracing::info!(%holder, %by, "an operator's certificate was revoked");
            }
            reply.send(result);
        });
    }
}

impl Handler<QueryCertificates> for ClusterActor {
    fn handle(
        &mut self,
        _: QueryCertificates,
        reply: Reply<Result<Vec<CertificateRow>, Fault>>,
        _: &mut Context<Self>,
    ) {
        let state = match self.context.verified_state() {
            Ok(state) => state,
            Err(fault) => return reply.send(Err(fault)),
        };
        let row = |(id, record): (&HolderUuid, &IssuedCertificateRecord)| CertificateRow {
            id: *id,
            record: record.clone(),
            revoked: state.trust.revoked.contains_key(id),
        };
        let mut rows: Vec<CertificateRow> = state.trust.issued.iter().map(row).collect();
        rows.sort_by_key(|row| row.record.at);
        reply.send(Ok(rows));
    }
}

impl Handler<QueryRevocationList> for ClusterActor {
    fn handle(
        &mut self,
        _: QueryRevocationList,
        reply: Reply<Result<RevocationList, Fault>>,
        _ctx: &mut Context<Self>,
    ) {
        reply.send(self.context.verified_state().map(|state| state.revocation_list()));
    }
}

impl Handler<QueryTrust> for ClusterActor {
    fn handle(
        &mut self,
        _: QueryTrust,
        reply: Reply<Result<TrustView, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let requester = match self.identify_requester(ctx) {
            Ok(requester) => requester,
            Err(fault) => return reply.send(Err(fault)),
        };
        let view = self.trust_view(requester.node.into());
        // A connection that is not renewal-only uses a certificate from a fully trusted CA, so the
        // node has completed its renewal.
        let state = self.context.state();
        let pending = state.trust.retiring.as_ref().map(|retiring| &retiring.pending);
        let was_pending = pending.is_some_and(|pending| pending.contains(&requester.node));
        if requester.role == Role::RenewalOnly || !was_pending {
            return reply.send(view);
        }
        let context = self.context.clone();
        let node = requester.node;
        let renewed = vec![TrustChange::NodeRenewed { node }];
        ctx.spawn_then(async move { context.change_trust(renewed).await }, move |_, result, _| {
            match result {
                Ok(()) => tracing::info!(%node, "a node has renewed its certificate"),
                Err(fault) => tracing::warn!(%node, fault = fault.one_line(),
                    "could not record that a node has renewed its certificate"),
            }
            reply.send(view);
        });
    }
}

impl Handler<ClusterKeyFetch> for ClusterActor {
    fn handle(
        &mut self,
        _: ClusterKeyFetch,
        reply: Reply<Result<ClusterKeyReply, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        // The certificate's role has been checked. Also check that the node is still a candidate.
        let state = self.context.state();
        let allowed = self.identify_requester(ctx).and_then(|requester| {
            let is_candidate =
                state.nodes.get(&requester.node).is_some_and(|node| node.master_candidate);
            if is_candidate && requester.role == Role::Candidate {
                return Ok(requester.node);
            }
            Err(Fault::new(FaultCode::Forbidden, "the cluster key is for full candidates only"))
        });
        let node = match allowed {
            Ok(node) => node,
            Err(fault) => return reply.send(Err(fault)),
        };
        let context = self.context.clone();
        let fetching = async move {
            context
                .with_signer("hand over the cluster key", |keys, state| keys.cluster_key(state))
                .await
        };
        ctx.spawn_then(fetching, move |_, result, _| {
            tracing::info!(%node, done = result.is_ok(), "the cluster key was requested");
            reply.send(result);
        });
    }
}
