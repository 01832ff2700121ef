//! Issues join tokens and admits the nodes that present them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_engine::state::{ClusterState, Command};
use gantry_link::identity::{Fingerprint, JoinEndpoint, JoinToken};
use gantry_model::config::{JoinTokenRecord, Node, NodeRole, TOKEN_VALIDITY_MAX};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{ClusterUuid, JobId, NodeUuid};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::Origin;
use gantry_model::messages::{CancelJob, Join, JoinReply, TokenIssue, TokenIssued, cluster_path};
use gantry_model::names::{NAME_BYTES_MAX, NodeName};
use gantry_model::opcodes::{
    JobStatus, NewJob, NodeAdd, OpCode, OpCommon, OpRequest, PRIORITIES_SUBMITTED,
};
use gantry_model::units::Timestamp;
use gantry_ops::{check_join_options, check_readd};
use gantry_runtime::{Context, Handler, Reply};
use gantry_wire::{RequestId, Role, hex};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::ClusterActor;
use super::level::check_joining_level;
use super::submit::invalid_priority_fault;
use crate::context::{CertificateSigner, MasterContext};

/// Maximum number of master candidates in a token. With fewer, one dead machine makes the token
/// useless. With more, the token is longer and more often becomes invalid, which happens when any
/// of its candidates is removed or demoted.
const TOKEN_CANDIDATES_MAX: usize = 3;

/// Maximum number of addresses per candidate in a token: one for each IP version.
const ADDRESSES_PER_CANDIDATE_MAX: usize = 2;

/// Timeout for resolving a candidate's name. A lower value omits candidates behind a slow resolver;
/// a higher one delays `node add` when a resolver does not answer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Length of a token's secret.
const SECRET_BYTES: usize = 32;

/// Maximum length of a certificate request, which normally has 250 bytes. A lower value would rule
/// out other key types; a higher one lets unauthenticated peers make the master hash more data.
const CSR_BYTES_MAX: usize = 2_048;

/// Maximum length of a node's address (name, colon and port). The address is stored in the log.
const ADDRESS_BYTES_MAX: usize = NAME_BYTES_MAX + ":65535".len();

/// Maximum number of requests that wait for one token's job. A node tries each address in turn, so
/// a lower value would reject its last attempt; a higher one lets a token holder fill the memory.
const WAITING_REQUESTS_MAX: usize = 8;

/// The join job is canceled this long before the node stops waiting, because canceling takes a log
/// entry. A higher value gives the running jobs less time to finish.
const CANCEL_MARGIN: Duration = Duration::from_secs(10);

impl Handler<TokenIssue> for ClusterActor {
    fn handle(
        &mut self,
        message: TokenIssue,
        reply: Reply<Result<TokenIssued, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let TokenIssue { node_name, valid, join_options, readd, priority, origin, reason } =
            message;
        if valid.0 == 0 || valid > TOKEN_VALIDITY_MAX {
            let text = format!("validity must be 1 ms to {} s", TOKEN_VALIDITY_MAX.0 / 1000);
            reply.send(Err(Fault::new(FaultCode::WrongInput, text)));
            return;
        }
        if !PRIORITIES_SUBMITTED.contains(&priority) {
            reply.send(Err(invalid_priority_fault(priority)));
            return;
        }
        let state = self.context.state();
        let platform = ctx.system().platform();
        let checked = match &readd {
            Some(change) => {
                check_readd(&state, &node_name, &join_options, change).map(|node| node.uuid)
            }
            None => check_join_options(&state, &join_options)
                .map(|_group| NodeUuid(platform.random_uuid())),
        };
        let node = match checked {
            Ok(node) => node,
            Err(fault) => return reply.send(Err(fault)),
        };
        let mut secret = [0; 32];
        platform.fill_random(&mut secret);
        let expires = Timestamp(self.context.now().0 + valid.0 * 1000);
        let record = JoinTokenRecord {
            secret_hash: hex(&Sha256::digest(secret)),
            node_name,
            node,
            expires,
            shown_to: BTreeSet::new(),
            redeemed_by: None,
            join_options,
            readd,
            priority,
            origin,
            reason,
        };
        let issuing = issue_token(self.context.clone(), record, secret);
        ctx.spawn_then(issuing, move |_, issued, _| reply.send(issued));
    }
}

/// Selects the nodes that a token names: the master, then connected candidates, which forward the
/// request to the current master. A rejoining node is excluded because it is about to be demoted.
fn select_token_candidates(context: &MasterContext, joining: NodeUuid) -> Vec<Arc<Node>> {
    let state = context.state();
    let local_node = context.config.node;
    let peers = context.system.link().map(|link| link.peers()).unwrap_or_default();
    let is_reachable = |node: NodeUuid| {
        node == local_node || peers.iter().any(|peer| NodeUuid::from(peer.node) == node)
    };
    let candidates = state.nodes.values().filter(|node| {
        node.role() == NodeRole::Candidate && node.uuid != joining && is_reachable(node.uuid)
    });
    let mut candidates: Vec<Arc<Node>> = candidates.cloned().collect();
    candidates.sort_by_key(|node| node.uuid != local_node);
    candidates.truncate(TOKEN_CANDIDATES_MAX);
    candidates
}

async fn resolve_endpoints(node: &Node) -> Result<Vec<JoinEndpoint>, Fault> {
    let name = &node.name;
    let address = &node.address;
    let attempted = || format!("look up the address {address} of node {name}");
    let addrs = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(address)).await;
    let addrs = addrs
        .map_err(|error| Fault::from_error(FaultCode::ResolverError, attempted(), &error))?
        .map_err(|error| Fault::from_error(FaultCode::ResolverError, attempted(), &error))?;
    let endpoints = addrs.map(|addr| JoinEndpoint { node: node.uuid.into(), addr });
    Ok(endpoints.take(ADDRESSES_PER_CANDIDATE_MAX).collect())
}

/// Commits the token record, then returns the token text, which contains the secret.
async fn issue_token(
    context: MasterContext,
    record: JoinTokenRecord,
    secret: [u8; SECRET_BYTES],
) -> Result<TokenIssued, Fault> {
    let mut endpoints = Vec::new();
    let candidates = select_token_candidates(&context, record.node);
    let resolved = join_all(candidates.iter().map(|node| resolve_endpoints(node))).await;
    for (node, resolved) in candidates.iter().zip(resolved) {
        match resolved {
            Ok(resolved) => endpoints.extend(resolved),
            Err(fault) if node.uuid == context.config.node => return Err(fault),
            Err(fault) => {
                let fault = fault.one_line();
                tracing::warn!(node = %node.name, fault, "the join token does not name it");
            }
        }
    }
    let shown_to = endpoints.iter().map(|endpoint| endpoint.node.into()).collect();
    let record = JoinTokenRecord { shown_to, ..record };
    let state = context.state();
    let Some(signing) = &state.trust.signing else {
        return Err(Fault::new(FaultCode::WrongState, "the cluster has no CA"));
    };
    let fingerprint: Fingerprint = signing.fingerprint.parse().map_err(|error| {
        Fault::from_error(FaultCode::InternalError, "read the CA's fingerprint", &error)
    })?;
    let token = JoinToken::new(fingerprint, secret, endpoints).map_err(|error| {
        Fault::from_error(FaultCode::EnvironmentError, "make a join token", &error)
    })?;
    let expires = record.expires;
    let address = state.nodes.get(&record.node).map(|node| node.address.clone());
    let mut same_node = state.tokens.values().filter(|old| old.node_name == record.node_name);
    let replaces =
        same_node.any(|old| old.redeemed_by.is_none() && !old.has_expired(context.now()));
    let deltas = vec![ConfigDelta::TokenIssue(Box::new(record))];
    context.commit_for_client(Command::Config { term: context.term, deltas }).await?;
    Ok(TokenIssued { token: token.to_string(), expires, address, replaces })
}

/// How a join request is handled.
enum Admission {
    /// The job has succeeded, but the reply was lost.
    AlreadyJoined,
    /// The job has not finished yet.
    JobPending(JobId),
    /// A job must be submitted.
    NeedsJob,
}

impl Handler<Join> for ClusterActor {
    fn handle(
        &mut self,
        message: Join,
        reply: Reply<Result<JoinReply, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = check_lengths(&message) {
            return reply.send(Err(fault));
        }
        let cpu_level = message.cpu_level;
        let Join { secret, csr, address, is_address_guessed, levels, existing_identity, .. } =
            message;
        let state = self.context.state();
        let secret_hash = hex(&Sha256::digest(&secret));
        let Some(token) = state.tokens.get(&secret_hash) else {
            let text = "the join token is not known to this cluster, or no longer valid: create a \
                        new one with `gantry node add`";
            return reply.send(Err(Fault::new(FaultCode::Forbidden, text)));
        };
        // An identical request comes from the same node, whose reply may have been lost.
        let key_hash = hex(&Sha256::digest(&csr));
        let decision = check_joining_level(&token.node_name, levels, state.level)
            .and_then(|()| check_existing_state(&state, token, existing_identity))
            .and_then(|()| decide_admission(&state, token, &key_hash, self.context.now()));
        let deadline = ctx.delivery().deadline - CANCEL_MARGIN;
        let request = JoinRequest { node: token.node, csr, deadline, reply };
        match decision {
            Err(fault) => request.reply.send(Err(fault)),
            Ok(Admission::AlreadyJoined) => self.reply_to_join(request, None, ctx),
            Ok(Admission::JobPending(job)) if self.n_end_callbacks(job) >= WAITING_REQUESTS_MAX => {
                request
                    .reply
                    .send(Err(token_in_use_fault(&format!("job {job}"), &token.node_name)));
            }
            Ok(Admission::JobPending(job)) => self.reply_to_join_after(job, request, ctx),
            Ok(Admission::NeedsJob) => {
                let existing = state.nodes.get(&token.node).filter(|_| is_address_guessed);
                let address = existing.map_or(address, |node| node.address.clone());
                let op = NodeAdd {
                    node_name: token.node_name.clone(),
                    node_uuid: token.node,
                    address,
                    secret_hash,
                    key_hash,
                    join_options: token.join_options.clone(),
                    readd: token.readd.clone(),
                    cpu_level,
                };
                let priority = token.priority;
                let reason = token.reason.clone();
                let origin = Origin::from_user(token.origin.user());
                let common = OpCommon { priority, origin, reason, ..OpCommon::default() };
                self.submit_node_add(op, common, request, ctx);
            }
        }
    }
}

/// A join request that waits for its reply.
struct JoinRequest {
    node: NodeUuid,
    csr: Vec<u8>,
    /// The job is canceled if it has not started by then.
    deadline: Instant,
    reply: Reply<Result<JoinReply, Fault>>,
}

impl ClusterActor {
    /// Submits the job that adds a node.
    fn submit_node_add(
        &mut self,
        op: NodeAdd,
        common: OpCommon,
        request: JoinRequest,
        ctx: &mut Context<Self>,
    ) {
        if let Err(fault) = gantry_ops::check_arguments(&op.clone().into()) {
            return request.reply.send(Err(fault));
        }
        let secret_hash = op.secret_hash.clone();
        if !self.joining_tokens.insert(secret_hash.clone()) {
            return request.reply.send(Err(token_in_use_fault("another request", &op.node_name)));
        }
        let request_id = RequestId(ctx.system().platform().random_uuid());
        let job = NewJob { ops: vec![OpRequest { op: op.into(), common }] };
        self.submit(request_id, vec![job], ctx, move |actor, submitted, ctx| {
            actor.joining_tokens.remove(&secret_hash);
            match submitted.map(|ids| ids.first().copied()) {
                Ok(Some(job)) => actor.reply_to_join_after(job, request, ctx),
                Ok(None) => {
                    let text = "the job got no id";
                    request.reply.send(Err(Fault::new(FaultCode::InternalError, text)));
                }
                Err(fault) => request.reply.send(Err(fault)),
            }
        });
    }

    fn reply_to_join_after(&mut self, job: JobId, request: JoinRequest, ctx: &mut Context<Self>) {
        cancel_unless_started(job, request.deadline, ctx);
        self.add_job_end_callback(
            job,
            Box::new(move |actor, record, ctx| {
                actor.reply_to_join(request, job_failure(record), ctx);
            }),
        );
    }

    fn reply_to_join(&self, request: JoinRequest, failure: Option<Fault>, ctx: &mut Context<Self>) {
        let JoinRequest { node, csr, reply, .. } = request;
        let building = build_join_reply(self.context.clone(), node, csr, failure);
        ctx.spawn_then(building, move |_, joined, _| reply.send(joined));
    }
}

/// Rejects oversized fields before they are hashed or stored, because the sender is not
/// authenticated yet.
fn check_lengths(request: &Join) -> Result<(), Fault> {
    let Join { secret, csr, address, .. } = request;
    let invalid = |text| Err(Fault::new(FaultCode::WrongInput, text));
    if secret.len() != SECRET_BYTES {
        return invalid(format!("secret must have {SECRET_BYTES} bytes, not {}", secret.len()));
    }
    let limits = [("csr", csr.len(), CSR_BYTES_MAX), ("address", address.len(), ADDRESS_BYTES_MAX)];
    match limits.into_iter().find(|(_, bytes, max)| bytes > max) {
        Some((field, bytes, max)) => {
            invalid(format!("{field} must have at most {max} bytes, not {bytes}"))
        }
        None => Ok(()),
    }
}

/// Checks the token before a job is submitted, because each join job locks the whole cluster.
fn decide_admission(
    state: &ClusterState,
    token: &JoinTokenRecord,
    key_hash: &str,
    now: Timestamp,
) -> Result<Admission, Fault> {
    let refuse = |text| Err(Fault::new(FaultCode::Forbidden, text));
    if token.has_expired(now) {
        return refuse("the join token has expired");
    }
    if token.redeemed_by.as_deref().is_some_and(|used_by| used_by != key_hash) {
        return refuse("the join token has already been used");
    }
    match find_join_job(state, &token.secret_hash) {
        Some((job, add)) if add.key_hash == key_hash => Ok(Admission::JobPending(job)),
        Some((job, _)) => Err(token_in_use_fault(&format!("job {job}"), &token.node_name)),
        None if token.redeemed_by.is_some() => Ok(Admission::AlreadyJoined),
        None => Ok(Admission::NeedsJob),
    }
}

/// Returns the unfinished job that adds a node with this token, if there is one.
fn find_join_job<'a>(state: &'a ClusterState, secret_hash: &str) -> Option<(JobId, &'a NodeAdd)> {
    let unfinished = state.unfinished.iter().filter_map(|id| state.jobs.get(id));
    unfinished.flat_map(|job| job.ops.iter().map(|op| (job.id, &op.input.op))).find_map(
        |(job, op)| match op {
            OpCode::NodeAdd(add) if add.secret_hash == secret_hash => Some((job, add)),
            _ => None,
        },
    )
}

fn token_in_use_fault(by: &str, node: &NodeName) -> Fault {
    let text = format!(
        "{by} is already adding node {node} with this join token: try again when it has finished"
    );
    Fault::new(FaultCode::TempInsufficientResources, text).into_retryable()
}

/// Cancels the join job if it has not started by `deadline`. A job that waits for the big lock
/// blocks all others. If the node has stopped waiting, the job is useless, and it would use up the
/// token for a key that no longer exists.
fn cancel_unless_started(job: JobId, deadline: Instant, ctx: &mut Context<ClusterActor>) {
    ctx.spawn_then(tokio::time::sleep_until(deadline), move |actor, (), ctx| {
        if actor.context.state().unfinished.contains(&job) {
            let cluster = ctx.system().actor_ref::<CancelJob>(cluster_path());
            // A job that has started finishes soon, and the node then gets its result.
            let canceling = cluster.ask(CancelJob { job, kill: false }, CANCEL_MARGIN);
            ctx.spawn_then(canceling, |_, _, _| ());
        }
    });
}

/// Checks the state directory that the joining node already has. Only the same node may reuse it,
/// and only to rejoin. The directory of a node that was removed from this cluster, perhaps while it
/// was powered off, is free for any node.
fn check_existing_state(
    state: &ClusterState,
    token: &JoinTokenRecord,
    existing: Option<(ClusterUuid, NodeUuid)>,
) -> Result<(), Fault> {
    let Some((cluster, previous_node)) = existing else { return Ok(()) };
    let is_ours = state.cluster.as_ref().is_some_and(|ours| ours.uuid == cluster);
    if is_ours && previous_node != token.node && !state.nodes.contains_key(&previous_node) {
        return Ok(());
    }
    let name = &token.node_name;
    let text = match (previous_node == token.node, &token.readd) {
        (true, Some(_)) => return Ok(()),
        (true, None) => format!("node {name} has already joined with this token"),
        (false, _) => format!("the join token is for a different node, {name}"),
    };
    Err(Fault::new(FaultCode::Forbidden, text))
}

/// Returns why a join job failed, or `None` if it succeeded.
fn job_failure(job: &JobRecord) -> Option<Fault> {
    if job.status() == JobStatus::Success {
        return None;
    }
    if job.status() == JobStatus::Canceled {
        let text = "other jobs were running, or somebody canceled the job that adds the node: run \
                    the same command again when they have ended";
        return Some(Fault::new(FaultCode::TempInsufficientResources, text));
    }
    let text = format!("job {} did not succeed", job.id);
    let fault = job.ops.iter().find_map(|op| op.fault.clone());
    Some(fault.unwrap_or_else(|| Fault::new(FaultCode::InternalError, text)))
}

/// Signs the node's certificate and builds the reply, unless the join job has failed.
async fn build_join_reply(
    context: MasterContext,
    node: NodeUuid,
    csr: Vec<u8>,
    failure: Option<Fault>,
) -> Result<JoinReply, Fault> {
    if let Some(fault) = failure {
        return Err(fault);
    }
    let candidate = context.state().nodes.get(&node).is_some_and(|node| node.master_candidate);
    let role = if candidate { Role::Candidate } else { Role::Node };
    let sign = move |keys: &dyn CertificateSigner, state: &ClusterState| {
        keys.sign(state, role, node.0, &csr)
    };
    let chain = context.with_signer("sign the node's certificate", sign).await?;
    let state = context.state();
    let member = state.nodes.get(&node);
    let master = state.nodes.get(&context.config.node);
    let (Some(cluster), Some(member), Some(master)) = (&state.cluster, member, master) else {
        let text = "the node was removed while it joined";
        return Err(Fault::new(FaultCode::WrongState, text));
    };
    Ok(JoinReply {
        cluster: cluster.as_ref().clone(),
        node,
        node_name: member.name.clone(),
        address: member.address.clone(),
        chain,
        is_raft_member: candidate,
        revocations: state.revocation_list(),
        master: master.as_ref().clone(),
    })
}
