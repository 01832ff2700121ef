//! Tests of the client over real QUIC on loopback.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gantry_client::{ADMIN_FILE, Client, ClientConfig, ClientError, ENDPOINT_FILE};
use gantry_link::identity::{
    CertificateAuthority, ClusterUuid, Credentials, EndpointKeys, IdentityDir,
};
use gantry_link::quic::{LinkIdentity, PeerLimits, QuicConfig, QuicLink};
use gantry_link::{Inbound, Link, Peer, Responder};
use gantry_model::config::trust::RevocationList;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{HolderUuid, JobId, Revision};
use gantry_model::messages::{ArchiveJobs, QueryCluster, QueryRevocationList};
use gantry_wire::{AskError, BootId, Envelope, ErrorChain, Message, NotDelivered, Role, encode};
use parking_lot::Mutex;
use uuid::Uuid;

/// A fake daemon that records the requests. It serves its revocation list, and rejects every other
/// request with a fault that names the sender's role.
#[derive(Default)]
struct FakeDaemon {
    revocations: RevocationList,
    received: Mutex<Vec<String>>,
}

impl Inbound for FakeDaemon {
    fn tell(&self, _from: &Peer, envelope: Envelope) -> Result<(), NotDelivered> {
        Err(NotDelivered::NoSuchActor(envelope.to.to_string()))
    }

    fn ask(&self, from: &Peer, envelope: Envelope, answer: Responder) {
        self.received.lock().push(envelope.message.to_string());
        if &*envelope.message == QueryRevocationList::WIRE_NAME {
            let reply: <QueryRevocationList as Message>::Reply = Ok(self.revocations.clone());
            return answer.send(Ok(encode(&reply).expect("encodes").into()));
        }
        type Reply = <QueryCluster as gantry_wire::Message>::Reply;
        let reply: Reply = Err(Fault::new(FaultCode::WrongState, from.role.as_str()));
        answer.send(Ok(encode(&reply).expect("encodes").into()));
    }
}

/// The certificate authority of one cluster.
struct Identities(CertificateAuthority);

impl Identities {
    fn new() -> Self {
        let cluster = ClusterUuid(Uuid::new_v4());
        Self(CertificateAuthority::create(cluster, now_unix_s()).expect("created"))
    }

    fn issue(&self, role: Role, id: u128) -> Credentials {
        self.0.issue_new(role, Uuid::from_u128(id), now_unix_s()).expect("issued")
    }
}

#[expect(clippy::disallowed_methods, reason = "TLS compares certificates with the real time")]
fn now_unix_s() -> u64 {
    let now = std::time::SystemTime::now();
    now.duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_secs()
}

fn serve(cluster: &Identities, bind: SocketAddr) -> QuicLink {
    serve_as(cluster.issue(Role::Candidate, 1), bind, Arc::default())
}

fn serve_as(credentials: Credentials, bind: SocketAddr, inbound: Arc<FakeDaemon>) -> QuicLink {
    QuicLink::start(QuicConfig {
        bind,
        identity: LinkIdentity::certified(credentials),
        boot: BootId(Uuid::new_v4()),
        keys: EndpointKeys::generate().expect("randomness"),
        control_kinds: Vec::new(),
        inbound,
        runtime: None,
        limits: PeerLimits::default(),
    })
    .expect("starts")
}

fn loopback() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 0).into()
}

fn state_dir(cluster: &Identities, endpoint: SocketAddr) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("temporary directory");
    let path = state_path(&dir);
    IdentityDir::open(&path)
        .and_then(|identities| identities.save_credentials(&cluster.issue(Role::Admin, 2)))
        .expect("saved");
    assert!(path.join(ADMIN_FILE).exists());
    std::fs::write(path.join(ENDPOINT_FILE), format!("{endpoint}\n")).expect("written");
    dir
}

/// Returns a subdirectory, because the temporary directory itself may be readable by others.
fn state_path(dir: &tempfile::TempDir) -> PathBuf {
    dir.path().join("state")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_command_finds_its_daemon_by_the_state_directory() {
    let cluster = Identities::new();
    let server = serve(&cluster, loopback());
    let dir = state_dir(&cluster, server.local_addr());
    let config = ClientConfig::discover(&state_path(&dir), None).await.expect("found");
    let client = Client::connect(config).await.expect("connected");
    let error = client.query_cluster().await.expect_err("refused with the role");
    assert_eq!(error.fault().map(|fault| fault.message.as_str()), Some("admin"));
    client.close(Duration::from_secs(1)).await;
    server.close(Duration::from_secs(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_fails_at_once_when_its_certificate_is_revoked() {
    let cluster = Identities::new();
    let server = serve(&cluster, loopback());
    let dir = state_dir(&cluster, server.local_addr());
    let config = ClientConfig::discover(&state_path(&dir), None).await.expect("found");
    let client = Client::connect(config.clone()).await.expect("connected");
    server.refuse_revoked(BTreeMap::from([(Uuid::from_u128(2), 1)]));
    let error = client.query_cluster().await.expect_err("revoked");
    let forbidden = |error: &AskError| {
        matches!(error, AskError::NotDelivered(NotDelivered::Forbidden { role, .. })
            if role == "admin with a revoked certificate")
    };
    assert!(matches!(&error, ClientError::Ask { source, .. } if forbidden(source)), "{error:?}");
    let error = Client::connect(config).await.expect_err("revoked");
    assert!(matches!(error, ClientError::Refused { .. }), "{error:?}");
    server.close(Duration::from_secs(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_error_for_a_silent_port_names_the_address() {
    let cluster = Identities::new();
    // The socket is bound but never replies, so that no other process answers at its port.
    let silent = UdpSocket::bind(loopback()).expect("bound");
    let addr = silent.local_addr().expect("bound");
    let dir = state_dir(&cluster, addr);
    let config = ClientConfig::discover(&state_path(&dir), None).await.expect("found");
    let config = ClientConfig { connect_timeout: Duration::from_millis(100), ..config };
    let error = Client::connect(config).await.expect_err("silent");
    assert!(
        matches!(&error, ClientError::NoDaemon { address, .. } if *address == addr.to_string())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_daemon_of_another_cluster_is_rejected() {
    let ours = Identities::new();
    let theirs = Identities::new();
    let server = serve(&theirs, loopback());
    let dir = state_dir(&ours, server.local_addr());
    let config = ClientConfig::discover(&state_path(&dir), None).await.expect("found");
    let error = Client::connect(config).await.expect_err("another cluster");
    assert!(matches!(error, ClientError::Refused { .. }), "{error}");
    server.close(Duration::from_secs(1)).await;
}

/// Sends a query and then a change through a node with these credentials. Returns the error of the
/// change, and the names of the messages that the node received.
async fn send_change_through(
    credentials: Credentials,
    dir: &tempfile::TempDir,
    revocations: RevocationList,
) -> (String, Vec<String>) {
    let inbound = Arc::new(FakeDaemon { revocations, received: Mutex::default() });
    let server = serve_as(credentials, loopback(), inbound.clone());
    let address = server.local_addr().to_string();
    let config = ClientConfig::discover(&state_path(dir), Some(&address)).await.expect("found");
    let client = Client::connect(config).await.expect("connected");
    let query_error = client.query_cluster().await.expect_err("refused with the role");
    assert_eq!(query_error.fault().map(|fault| fault.message.as_str()), Some("admin"));
    let change_error = client.archive(vec![JobId(1)]).await.expect_err("refused");
    client.close(Duration::from_secs(1)).await;
    server.close(Duration::from_secs(1)).await;
    let received = std::mem::take(&mut *inbound.received.lock());
    (ErrorChain(&change_error).to_string(), received)
}

const QUERY: &str = QueryCluster::WIRE_NAME;
const CHANGE: &str = ArchiveJobs::WIRE_NAME;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_ordinary_node_receives_queries_but_no_changes() {
    let cluster = Identities::new();
    let dir = state_dir(&cluster, loopback());
    let node = cluster.issue(Role::Node, 5);
    let (change_error, received) = send_change_through(node, &dir, RevocationList::default()).await;
    assert!(
        change_error.contains("admin on a node that is not a master candidate"),
        "{change_error}"
    );
    assert_eq!(received, [QUERY]);
}

/// The removed node's certificate still says that it is a master candidate.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_that_knows_of_a_revocation_sends_that_node_no_changes() {
    let cluster = Identities::new();
    let dir = state_dir(&cluster, loopback());
    let [good, removed] = [1, 5].map(|id| cluster.issue(Role::Candidate, id));
    let mut revocations = RevocationList::default();
    revocations.revoked.insert(HolderUuid(removed.name().id), Revision(9));
    let (_, received) = send_change_through(good, &dir, revocations).await;
    assert_eq!(received, [QUERY, QueryRevocationList::WIRE_NAME, CHANGE]);
    // This client only shares the state directory with the first one, like a new process.
    let (change_error, received) =
        send_change_through(removed, &dir, RevocationList::default()).await;
    assert!(change_error.contains("not a master candidate"), "{change_error}");
    assert_eq!(received, [QUERY]);
}
