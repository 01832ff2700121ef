//! One-call setup of a node for examples and tests: real threads, a QUIC link and a new identity.
//!
//! All nodes started from one directory form one cluster, and anyone who can read the directory can
//! impersonate any node. A real cluster instead gives each node its own key and certificate in
//! exchange for a join token, and keeps the CA key sealed.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_link::Inbound;
use gantry_link::identity::{CertificateAuthority, ClusterUuid, IdentityDir, IdentityError};
use gantry_link::quic::{LinkIdentity, PeerLimits, QuicConfig, QuicLink, StartError};
use gantry_wire::{BootId, NodeId, Role};
use uuid::Uuid;

use crate::platform::{Platform, PlatformError, RealConfig};
use crate::system::{System, SystemConfig};

/// The UUID of every quick-start cluster. Such clusters differ only in their directories.
const CLUSTER: ClusterUuid = ClusterUuid(Uuid::from_u128(0x67616e74_7279_4000_8000_717569636b00));

/// A running node.
#[derive(Debug)]
pub struct QuickNode {
    /// The actor system of the node.
    pub system: System,
    /// The address that the node listens on.
    pub addr: SocketAddr,
}

/// Why a quick start failed.
#[derive(Debug, thiserror::Error)]
pub enum QuickError {
    /// The threads could not be started.
    #[error("cannot start the platform")]
    Platform(#[source] PlatformError),
    /// The node's identity could not be loaded or created.
    #[error("cannot make an identity in {dir}")]
    Identity {
        /// The directory of the cluster.
        dir: PathBuf,
        /// The underlying error.
        #[source]
        source: IdentityError,
    },
    /// The QUIC link could not be started.
    #[error("cannot start the link")]
    Link(#[source] StartError),
}

impl QuickNode {
    /// Starts node `n` of the cluster in `dir` on a free loopback port. The first start creates the
    /// cluster. Starting the same `n` again restarts that node with a new boot id.
    ///
    /// # Errors
    /// [`QuickError::Platform`], [`QuickError::Identity`] or [`QuickError::Link`] if the threads,
    /// the identity files or the socket cannot be created.
    pub fn start(dir: &Path, n: u64) -> Result<Self, QuickError> {
        let platform = Platform::real(RealConfig::default()).map_err(QuickError::Platform)?;
        let node = Self::node_id(n);
        let boot = BootId(platform.random_uuid());
        let system = System::new(platform.clone(), SystemConfig { node, boot });
        let now_unix_s = platform.clock().wall().as_secs();
        let identity_error = |source| QuickError::Identity { dir: dir.to_owned(), source };
        let (identity, keys) = load_identity(dir, n, now_unix_s).map_err(identity_error)?;
        let link = QuicLink::start(QuicConfig {
            bind: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            identity,
            boot,
            keys,
            control_kinds: Vec::new(),
            inbound: system.inbound() as Arc<dyn Inbound>,
            runtime: platform.network_runtime(),
            limits: PeerLimits::default(),
        })
        .map_err(QuickError::Link)?;
        let addr = link.local_addr();
        system.attach(Arc::new(link));
        Ok(Self { system, addr })
    }

    /// Returns the id of node `n`.
    #[must_use]
    pub fn node_id(n: u64) -> NodeId {
        NodeId(Uuid::from_u128(u128::from(n)))
    }

    /// Tells this node that node `n` listens on `addr`.
    pub fn add_peer(&self, n: u64, addr: SocketAddr) {
        if let Some(link) = self.system.link() {
            link.add_peer(Self::node_id(n), vec![addr]);
        }
    }
}

fn load_identity(
    dir: &Path,
    n: u64,
    now_unix_s: u64,
) -> Result<(LinkIdentity, gantry_link::identity::EndpointKeys), IdentityError> {
    let cluster_dir = IdentityDir::open(dir)?;
    let ca = match cluster_dir.load_authority(CLUSTER)? {
        Some(ca) => ca,
        None => {
            let ca = CertificateAuthority::create(CLUSTER, now_unix_s)?;
            cluster_dir.save_authority(&ca)?;
            ca
        }
    };
    let node_dir = IdentityDir::open(dir.join(format!("node-{n}")))?;
    let id = QuickNode::node_id(n).0;
    let credentials = ca.issue_new(Role::Candidate, id, now_unix_s)?;
    Ok((LinkIdentity::certified(credentials), node_dir.load_or_create_endpoint_keys()?))
}
