//! QUIC to a daemon: the transport of commands and gateways.
//!
//! Any node may be asked what is no secret. Changes and hidden parameters are sent to master
//! candidates only: an ordinary node, or one that was removed, could be at the address as well.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_link::identity::{Credentials, PeerName, Trust};
use gantry_link::quic::{DialError, LinkIdentity, QuicLink, RefuseInbound};
use gantry_link::{Link, Peer};
use gantry_model::config::trust::Distrust;
use gantry_model::errors::Fault;
use gantry_model::ids::Revision;
use gantry_model::messages::{QueryDistrust, cluster_path};
use gantry_wire::{
    Access, AskError, BootId, CodecError, Envelope, ErrorChain, Message, NodeId, NotDelivered, Role,
};
use tokio::time::Instant;
use uuid::Uuid;

use crate::endpoint::credentials_in;
use crate::{ClientConfig, ClientError, Transport, distrust};

/// How long the master may take to say whom to distrust. Lower gives up on a slow line, higher
/// delays what works without a master, such as the console of a guest.
const DISTRUST_TIME_MAX: Duration = Duration::from_secs(2);

/// How old that may be. Commands end before. Lower makes a program that runs for long ask more
/// often, higher lets it send more to a node that was removed meanwhile.
const DISTRUST_AGE_MAX: Duration = Duration::from_secs(60);

/// Why the master did not say which certificates are revoked.
#[derive(Debug, thiserror::Error)]
enum DistrustQueryError {
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error("{}", .0.one_line())]
    Refused(Fault),
}

/// A link to one node at a time. When that node cannot be reached, the next attempt of the caller
/// finds whichever of the known addresses answers.
pub struct QuicTransport {
    shared: Arc<Shared>,
}

struct Shared {
    /// Another one when the credentials were renewed: a link stays who it is.
    link: Mutex<Arc<QuicLink>>,
    /// Of the present link.
    credentials: Mutex<Credentials>,
    state_dir: Option<PathBuf>,
    addrs: Vec<SocketAddr>,
    node: Mutex<Peer>,
    connect_timeout: Duration,
    distrust: tokio::sync::Mutex<Heard>,
}

/// Whom not to take for a master candidate.
struct Heard {
    /// As the last accepted candidate has said.
    distrust: Distrust,
    /// The node that was asked last, and when.
    asked: Option<(NodeId, Instant)>,
}

impl QuicTransport {
    /// Connects to whichever of the addresses answers first.
    ///
    /// # Errors
    /// When none answers in time as a node of the cluster, or no socket can be had.
    pub async fn connect(config: ClientConfig) -> Result<Self, ClientError> {
        let ClientConfig { addrs, credentials, trust, state_dir, connect_timeout } = config;
        let distrust = match &state_dir {
            Some(dir) => distrust::load(dir, credentials.name().cluster)
                .map_err(|source| ClientError::Credentials { state_dir: dir.clone(), source })?,
            None => Distrust::default(),
        };
        let link = start(credentials.clone(), trust)?;
        let node = dial(&link, &addrs, connect_timeout).await?;
        let shared = Shared {
            link: Mutex::new(Arc::new(link)),
            credentials: Mutex::new(credentials),
            state_dir,
            addrs,
            node: Mutex::new(node),
            connect_timeout,
            distrust: tokio::sync::Mutex::new(Heard { distrust, asked: None }),
        };
        Ok(Self { shared: Arc::new(shared) })
    }
}

fn start(credentials: Credentials, trust: Trust) -> Result<QuicLink, ClientError> {
    let identity = LinkIdentity::Certified { credentials, trust };
    QuicLink::client(identity, BootId(Uuid::new_v4()), Arc::new(RefuseInbound))
        .map_err(|error| ClientError::Setup(Box::new(error)))
}

async fn dial(
    link: &QuicLink,
    addrs: &[SocketAddr],
    timeout: Duration,
) -> Result<Peer, ClientError> {
    let fail = |reason| ClientError::NoDaemon { address: join(addrs), reason };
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
            Err(ClientError::Refused { address: join(addrs), reason })
        }
        Ok(Err(error)) => Err(fail(ErrorChain(&error).to_string())),
        Err(_) => Err(fail(format!("no hello within {} ms", timeout.as_millis()))),
    }
}

fn join(addrs: &[SocketAddr]) -> String {
    let texts: Vec<String> = addrs.iter().map(ToString::to_string).collect();
    texts.join(", ")
}

impl Shared {
    /// The node that is asked, as it has shown itself last: it may have another role since.
    fn node(&self) -> Peer {
        let found = self.node.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut connected = self.link().peers().into_iter();
        connected.find(|peer| peer.node == found.node).unwrap_or(found)
    }

    fn name(&self) -> PeerName {
        self.credentials.lock().unwrap_or_else(PoisonError::into_inner).name()
    }

    fn link(&self) -> Arc<QuicLink> {
        self.link.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn revoked(&self, envelope: &Envelope) -> NotDelivered {
        let role = self.credentials.lock().unwrap_or_else(PoisonError::into_inner).name().role;
        let role = format!("{role} with a revoked certificate");
        let message = envelope.message.to_string();
        NotDelivered::Forbidden { role, message }
    }

    /// Turns to another address, so that the caller's next attempt goes there.
    async fn turn_away_from(&self, lost: NodeId) {
        match dial(&self.link(), &self.addrs, self.connect_timeout).await {
            Ok(found) => {
                tracing::debug!(from = %lost, to = %found.node, "asking another node");
                *self.node.lock().unwrap_or_else(PoisonError::into_inner) = found;
            }
            Err(error) => tracing::debug!(from = %lost, %error, "no other node answers"),
        }
    }

    /// Refuses a message that is not for every node, unless this one is a master candidate: by its
    /// certificate, by what was heard before, and by what the master says now.
    async fn check_candidate(&self, node: &Peer, message: &str) -> Result<(), NotDelivered> {
        let mut heard = self.distrust.lock().await;
        let issued = Revision(node.certificate.revision);
        let permits = |distrust: &Distrust| distrust.permits(node.node.into(), issued);
        let mut is_candidate = node.role == Role::Candidate && permits(&heard.distrust);
        let is_recent =
            |(asked, at): (NodeId, Instant)| asked == node.node && at.elapsed() < DISTRUST_AGE_MAX;
        if is_candidate && !heard.asked.is_some_and(is_recent) {
            heard.asked = Some((node.node, Instant::now()));
            match self.ask_distrust(node.node).await {
                Ok(now) => {
                    is_candidate = permits(&now);
                    self.keep(&mut heard.distrust, now);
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

    async fn ask_distrust(&self, node: NodeId) -> Result<Distrust, DistrustQueryError> {
        let body = QueryDistrust {}.to_wire()?;
        let deadline_ms = u32::try_from(DISTRUST_TIME_MAX.as_millis()).unwrap_or(u32::MAX);
        let name = QueryDistrust::WIRE_NAME.into();
        let envelope = Envelope::new(cluster_path(), name, body, deadline_ms);
        let answer = self.link().ask(node, envelope).await?;
        let answer = QueryDistrust::reply_from_wire(&answer)?;
        answer.map_err(DistrustQueryError::Refused)
    }

    fn keep(&self, known: &mut Distrust, now: Distrust) {
        if *known == now {
            return;
        }
        if let Some(dir) = &self.state_dir
            && let Err(error) = distrust::save(dir, self.name().cluster, &now)
        {
            tracing::warn!(%error, "could not save the list of revoked certificates");
        }
        *known = now;
    }

    /// The connection is lost; if other credentials are in their place now, connects with these.
    async fn look_for_other_credentials(&self) {
        let Some(state_dir) = &self.state_dir else { return };
        let (credentials, trust) = match credentials_in(state_dir) {
            Ok(found) => found,
            Err(error) => return tracing::debug!(%error, "could not reload the credentials"),
        };
        let used = self.credentials.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if credentials.chain() == used.chain() {
            return;
        }
        let dialed = match start(credentials.clone(), trust) {
            Ok(link) => dial(&link, &self.addrs, self.connect_timeout).await.map(|n| (link, n)),
            Err(error) => Err(error),
        };
        match dialed {
            Ok((link, node)) => {
                *self.node.lock().unwrap_or_else(PoisonError::into_inner) = node;
                *self.link.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(link);
                let mut used = self.credentials.lock().unwrap_or_else(PoisonError::into_inner);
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
                shared.look_for_other_credentials().await;
            }
            if shared.link().is_refused_as_revoked() {
                return Err(shared.revoked(&envelope).into());
            }
            let peer = shared.node();
            if !access.is_for_any_node() {
                shared.check_candidate(&peer, &envelope.message).await?;
            }
            let node = peer.node;
            let answer = shared.link().ask(node, envelope).await;
            // With one address the link itself goes on dialing it.
            if matches!(answer, Err(AskError::NotDelivered(NotDelivered::Unreachable { .. })))
                && shared.addrs.len() > 1
            {
                shared.turn_away_from(node).await;
            }
            answer
        }
        .boxed()
    }

    fn describe(&self) -> String {
        join(&self.shared.addrs)
    }

    fn close(&self, grace: Duration) -> BoxFuture<'static, ()> {
        self.shared.link().close(grace)
    }
}
