//! The QUIC transport, which commands and gateways use to reach a daemon over the network.
//!
//! Queries without secrets may go to any node. Changes and hidden parameters are only sent to
//! master candidates, because the peer could also be an ordinary node or one that was removed.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_link::identity::{Credentials, PeerName, Trust};
use gantry_link::quic::{DialError, LinkIdentity, QuicLink, RefuseInbound};
use gantry_link::{Link, Peer};
use gantry_model::config::trust::RevocationList;
use gantry_model::errors::Fault;
use gantry_model::ids::Revision;
use gantry_model::messages::{QueryRevocationList, cluster_path};
use gantry_wire::{
    Access, AskError, BootId, CodecError, Envelope, ErrorChain, Message, NodeId, NotDelivered, Role,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use crate::endpoint::read_credentials;
use crate::{ClientConfig, ClientError, Transport, revocations};

/// The timeout for fetching the revocation list. A shorter one fails on a slow link; a longer one
/// delays requests that work without a master, such as those for a guest's console.
const REVOCATIONS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the revocation list is cached. Most commands end sooner. A longer time lets a
/// long-running program send more requests to a node that has since been removed.
const REVOCATIONS_AGE_MAX: Duration = Duration::from_secs(60);

/// Why the revocation list could not be fetched.
#[derive(Debug, thiserror::Error)]
enum RevocationQueryError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error("{}", .0.one_line())]
    Refused(Fault),
}

/// A connection to one node at a time. If that node becomes unreachable, the caller's next attempt
/// goes to whichever of the known addresses replies.
pub struct QuicTransport {
    shared: Arc<Shared>,
}

struct Shared {
    /// Replaced when the credentials are renewed, because a link's identity is fixed.
    link: Mutex<Arc<QuicLink>>,
    /// The credentials of the current link.
    credentials: Mutex<Credentials>,
    state_dir: Option<PathBuf>,
    addrs: Vec<SocketAddr>,
    node: Mutex<Peer>,
    connect_timeout: Duration,
    revocation_cache: tokio::sync::Mutex<RevocationCache>,
}

/// The cached revocation list, which says which certificates no longer prove a master candidate.
struct RevocationCache {
    /// The list from the last candidate that was accepted.
    revocations: RevocationList,
    /// The node that was last asked for the list, and when.
    last_query: Option<(NodeId, Instant)>,
}

impl QuicTransport {
    /// Connects to whichever of the addresses replies first.
    ///
    /// # Errors
    /// [`ClientError::NoDaemon`] if none replies in time, [`ClientError::Refused`] if the handshake
    /// is rejected, and [`ClientError::Setup`] if no socket can be opened.
    pub async fn connect(config: ClientConfig) -> Result<Self, ClientError> {
        let ClientConfig { addrs, credentials, trust, state_dir, connect_timeout } = config;
        let revocations = match &state_dir {
            Some(dir) => revocations::load(dir, credentials.name().cluster)
                .map_err(|source| ClientError::Credentials { state_dir: dir.clone(), source })?,
            None => RevocationList::default(),
        };
        let link = start_link(credentials.clone(), trust)?;
        let node = dial(&link, &addrs, connect_timeout).await?;
        let shared = Shared {
            link: Mutex::new(Arc::new(link)),
            credentials: Mutex::new(credentials),
            state_dir,
            addrs,
            node: Mutex::new(node),
            connect_timeout,
            revocation_cache: tokio::sync::Mutex::new(RevocationCache {
                revocations,
                last_query: None,
            }),
        };
        Ok(Self { shared: Arc::new(shared) })
    }
}

fn start_link(credentials: Credentials, trust: Trust) -> Result<QuicLink, ClientError> {
    let identity = LinkIdentity::Certified { credentials, trust };
    QuicLink::client(identity, BootId(Uuid::new_v4()), Arc::new(RefuseInbound))
        .map_err(|error| ClientError::Setup(Box::new(error)))
}

async fn dial(
    link: &QuicLink,
    addrs: &[SocketAddr],
    timeout: Duration,
) -> Result<Peer, ClientError> {
    let no_daemon = |reason| ClientError::NoDaemon { address: format_addrs(addrs), reason };
    match tokio::time::timeout(timeout, link.connect(addrs.to_vec())).await {
        Ok(Ok(peer)) => Ok(peer),
        Ok(Err(DialError::Hello { addr, reason })) => {
            Err(ClientError::Refused { address: addr.to_string(), reason })
        }
        Ok(Err(error)) if error.is_tls() => {
            let reason = format!(
                "your certificate is no longer valid, or is for another cluster; get a new one \
                 with `gantry cluster issue-certificate` on a master candidate ({})",
                ErrorChain(&error)
            );
            Err(ClientError::Refused { address: format_addrs(addrs), reason })
        }
        Ok(Err(error)) => Err(no_daemon(ErrorChain(&error).to_string())),
        Err(_) => Err(no_daemon(format!("no hello within {} ms", timeout.as_millis()))),
    }
}

fn format_addrs(addrs: &[SocketAddr]) -> String {
    let texts: Vec<String> = addrs.iter().map(ToString::to_string).collect();
    texts.join(", ")
}

impl Shared {
    /// The peer as of its latest handshake. Its role may have changed since the first one.
    fn node(&self) -> Peer {
        let current = self.node.lock().clone();
        let mut connected = self.link().peers().into_iter();
        connected.find(|peer| peer.node == current.node).unwrap_or(current)
    }

    fn name(&self) -> PeerName {
        self.credentials.lock().name()
    }

    fn link(&self) -> Arc<QuicLink> {
        self.link.lock().clone()
    }

    fn revoked_error(&self, envelope: &Envelope) -> NotDelivered {
        let role = self.credentials.lock().name().role;
        let role = format!("{role} with a revoked certificate");
        let message = envelope.message.to_string();
        NotDelivered::Forbidden { role, message }
    }

    /// Dials all addresses again, so that the caller's next attempt goes to a reachable node.
    async fn switch_node(&self, lost: NodeId) {
        match dial(&self.link(), &self.addrs, self.connect_timeout).await {
            Ok(found) => {
                tracing::debug!(from = %lost, to = %found.node, "asking another node");
                *self.node.lock() = found;
            }
            Err(error) => tracing::debug!(from = %lost, %error, "no other node answers"),
        }
    }

    /// Checks that `node` is a master candidate, according to its certificate, the cached
    /// revocation list and the master's current list.
    async fn check_candidate(&self, node: &Peer, message: &str) -> Result<(), NotDelivered> {
        let mut cache = self.revocation_cache.lock().await;
        let issued = Revision(node.certificate.revision);
        let permits = |revocations: &RevocationList| revocations.permits(node.node.into(), issued);
        let mut is_candidate = node.role == Role::Candidate && permits(&cache.revocations);
        let is_recent = |(asked, at): (NodeId, Instant)| {
            asked == node.node && at.elapsed() < REVOCATIONS_AGE_MAX
        };
        if is_candidate && !cache.last_query.is_some_and(is_recent) {
            cache.last_query = Some((node.node, Instant::now()));
            match self.fetch_revocations(node.node).await {
                Ok(latest) => {
                    is_candidate = permits(&latest);
                    self.store_revocations(&mut cache.revocations, latest);
                }
                Err(reason) => {
                    tracing::debug!(%reason, "could not refresh the list of revoked certificates");
                }
            }
        }
        if is_candidate {
            return Ok(());
        }
        let role = format!(
            "{} on a node that is not a master candidate (`gantry node list` shows who is)",
            self.name().role
        );
        Err(NotDelivered::Forbidden { role, message: message.to_owned() })
    }

    async fn fetch_revocations(
        &self,
        node: NodeId,
    ) -> Result<RevocationList, RevocationQueryError> {
        let body = QueryRevocationList {}.to_wire()?;
        let deadline_ms = u32::try_from(REVOCATIONS_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
        let name = QueryRevocationList::WIRE_NAME.into();
        let envelope = Envelope::new(cluster_path(), name, body, deadline_ms);
        let answer = self.link().ask(node, envelope).await?;
        let answer = QueryRevocationList::reply_from_wire(&answer)?;
        answer.map_err(RevocationQueryError::Refused)
    }

    fn store_revocations(&self, cached: &mut RevocationList, latest: RevocationList) {
        if *cached == latest {
            return;
        }
        if let Some(dir) = &self.state_dir
            && let Err(error) = revocations::save(dir, self.name().cluster, &latest)
        {
            tracing::warn!(%error, "could not save the list of revoked certificates");
        }
        *cached = latest;
    }

    /// After a lost connection, reconnects with renewed credentials if the state directory has any.
    async fn reload_credentials(&self) {
        let Some(state_dir) = &self.state_dir else { return };
        let (credentials, trust) = match read_credentials(state_dir) {
            Ok(found) => found,
            Err(error) => return tracing::debug!(%error, "could not reload the credentials"),
        };
        let used = self.credentials.lock().clone();
        if credentials.chain() == used.chain() {
            return;
        }
        let dialed = match start_link(credentials.clone(), trust) {
            Ok(link) => {
                dial(&link, &self.addrs, self.connect_timeout).await.map(|node| (link, node))
            }
            Err(error) => Err(error),
        };
        match dialed {
            Ok((link, node)) => {
                *self.node.lock() = node;
                *self.link.lock() = Arc::new(link);
                let mut used = self.credentials.lock();
                *used = credentials;
                tracing::debug!("connected with renewed credentials");
            }
            Err(error) => tracing::debug!(%error, "renewed credentials do not connect yet"),
        }
    }
}

impl Transport for QuicTransport {
    fn ask(
        &self,
        envelope: Envelope,
        access: Access,
    ) -> BoxFuture<'static, Result<Bytes, AskError>> {
        let shared = self.shared.clone();
        async move {
            if shared.link().peers().is_empty() {
                shared.reload_credentials().await;
            }
            if shared.link().is_refused_as_revoked() {
                return Err(shared.revoked_error(&envelope).into());
            }
            let peer = shared.node();
            if !access.is_for_any_node() {
                shared.check_candidate(&peer, &envelope.message).await?;
            }
            let node = peer.node;
            let answer = shared.link().ask(node, envelope).await;
            // With a single address, the link keeps redialing it.
            if matches!(answer, Err(AskError::NotDelivered(NotDelivered::Unreachable { .. })))
                && shared.addrs.len() > 1
            {
                shared.switch_node(node).await;
            }
            answer
        }
        .boxed()
    }

    fn describe(&self) -> String {
        format_addrs(&self.shared.addrs)
    }

    fn close(&self, grace: Duration) -> BoxFuture<'static, ()> {
        self.shared.link().close(grace)
    }
}
