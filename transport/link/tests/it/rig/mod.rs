//! A test fixture that runs the QUIC links of one cluster on loopback.

pub(crate) mod raw;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_link::conformance::LinkFixture;
use gantry_link::identity::{CertificateAuthority, ClusterUuid, Credentials, EndpointKeys};
use gantry_link::quic::{LinkIdentity, PEER_IDLE_TIMEOUT, PeerLimits, QuicConfig, QuicLink};
use gantry_link::{Inbound, Link};
use gantry_wire::{BootId, NodeId, Role};
use uuid::Uuid;

/// A generous timeout for things that should be quick. Only a failing test waits this long.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The deadline of asks that are meant to succeed.
pub(crate) const ASK_DEADLINE_MS: u32 = 60_000;

/// Kinds whose messages take the control lane in these tests.
pub(crate) const CONTROL_KINDS: [&str; 1] = ["locks"];

pub(crate) fn now_unix_s() -> u64 {
    #[expect(clippy::disallowed_methods, reason = "certificates are checked against this clock")]
    let now = std::time::SystemTime::now();
    now.duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_secs()
}

pub(crate) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

pub(crate) fn new_boot() -> BootId {
    static LAST: AtomicU64 = AtomicU64::new(0);
    BootId(Uuid::from_u128(0xb007_0000 + u128::from(LAST.fetch_add(1, Ordering::Relaxed))))
}

/// A cluster whose nodes keep their id, address, certificate and keys across restarts.
pub(crate) struct QuicFixture {
    pub(crate) authority: CertificateAuthority,
    nodes: Mutex<BTreeMap<usize, NodeState>>,
}

struct NodeState {
    credentials: Credentials,
    keys: EndpointKeys,
    port: u16,
    link: Option<Arc<QuicLink>>,
}

impl QuicFixture {
    pub(crate) fn new() -> Self {
        let cluster = ClusterUuid(Uuid::from_u128(0xc1));
        let authority = CertificateAuthority::create(cluster, now_unix_s()).expect("authority");
        Self { authority, nodes: Mutex::new(BTreeMap::new()) }
    }

    pub(crate) fn issue(&self, role: Role, id: NodeId) -> Credentials {
        self.authority.issue_new(role, id.0, now_unix_s()).expect("issues")
    }

    pub(crate) fn node_id(n: usize) -> NodeId {
        NodeId(Uuid::from_u128(0x1000 + n as u128))
    }

    pub(crate) fn config(&self, credentials: Credentials, inbound: Arc<dyn Inbound>) -> QuicConfig {
        QuicConfig {
            bind: loopback(0),
            identity: LinkIdentity::certified(credentials),
            boot: new_boot(),
            keys: EndpointKeys::generate().expect("keys"),
            control_kinds: CONTROL_KINDS.map(str::to_owned).to_vec(),
            inbound,
            runtime: None,
            limits: PeerLimits::default(),
        }
    }

    pub(crate) fn start_node(&self, n: usize, inbound: Arc<dyn Inbound>) -> Arc<QuicLink> {
        let mut nodes = self.nodes.lock().expect("lock");
        let node = nodes.entry(n).or_insert_with(|| NodeState {
            credentials: self.issue(Role::Node, Self::node_id(n)),
            keys: EndpointKeys::generate().expect("keys"),
            port: 0,
            link: None,
        });
        let mut config = self.config(node.credentials.clone(), inbound);
        config.bind = loopback(node.port);
        config.keys = node.keys.clone();
        let link = Arc::new(QuicLink::start(config).expect("starts"));
        node.port = link.local_addr().port();
        node.link = Some(link.clone());
        link
    }
}

impl LinkFixture for QuicFixture {
    fn start(&self, node: usize, inbound: Arc<dyn Inbound>) -> BoxFuture<'_, Arc<dyn Link>> {
        let link: Arc<dyn Link> = self.start_node(node, inbound);
        std::future::ready(link).boxed()
    }

    fn crash(&self, node: usize) -> BoxFuture<'_, ()> {
        let link =
            self.nodes.lock().expect("lock").get_mut(&node).and_then(|state| state.link.take());
        async move { link.expect("it runs").abort().await }.boxed()
    }

    fn id(&self, node: usize) -> NodeId {
        Self::node_id(node)
    }

    fn addr(&self, node: usize) -> SocketAddr {
        loopback(self.nodes.lock().expect("lock")[&node].port)
    }

    fn dead_addr(&self) -> SocketAddr {
        loopback(9)
    }

    fn silence_timeout(&self) -> Duration {
        PEER_IDLE_TIMEOUT
    }

    fn has_simulated_time(&self) -> bool {
        false
    }
}
