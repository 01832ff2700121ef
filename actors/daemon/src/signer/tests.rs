//! Tests of the keyring: sealing, key rotation and key distribution.

use std::path::Path;

use gantry_engine::state::{Applied, Command, Entry};
use gantry_link::identity::{Credentials, NodeKey};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{ClusterUuid, NodeUuid};
use gantry_model::units::Timestamp;
use gantry_runtime::simulate;

use super::*;

const CLUSTER: LinkCluster = LinkCluster(Uuid::from_u128(7));
const NODE: Uuid = Uuid::from_u128(9);

/// A master candidate's state directory and replicated state.
struct Fixture {
    dir: tempfile::TempDir,
    platform: Platform,
    state: ClusterState,
}

impl Fixture {
    /// Starts with the CA in a file, as after `init`.
    fn new() -> Self {
        let platform = Platform::simulated(5);
        let fixture = Self {
            dir: tempfile::tempdir().expect("a directory"),
            platform,
            state: cluster_of_one(),
        };
        let now = fixture.platform.clock().wall().as_secs();
        let authority = CertificateAuthority::create(CLUSTER, now).expect("a CA");
        fixture.identity().save_authority(&authority).expect("stored");
        fixture
    }

    fn identity(&self) -> IdentityDir {
        IdentityDir::open(self.dir.path().join("state")).expect("a directory of ours")
    }

    fn keyring(&self) -> Keyring {
        Keyring::open(CLUSTER, self.identity(), self.platform.clone()).expect("its file")
    }

    /// Starts with the CA sealed in the log, as after the first master term has begun.
    fn with_ca_in_log() -> Self {
        let mut fixture = Self::new();
        let keyring = fixture.keyring();
        let changes = keyring.bootstrap_changes(&fixture.state).expect("a CA");
        fixture.apply_changes(changes);
        keyring.remove_obsolete_keys(&fixture.state).expect("it can be opened");
        fixture
    }

    fn apply_changes(&mut self, changes: Vec<TrustChange>) {
        let deltas = changes.into_iter().map(|change| ConfigDelta::Trust(Box::new(change)));
        let command = Command::Config { term: self.state.term, deltas: deltas.collect() };
        let applied = apply(&mut self.state, command);
        assert_eq!(applied, Applied::Done);
    }

    fn certify(&self, keyring: &Keyring) -> Result<Credentials, SignError> {
        let key = NodeKey::generate().expect("a key");
        let csr = key.certificate_request().expect("a request");
        let chain = keyring.sign(&self.state, Role::Node, NODE, &csr)?;
        Ok(key.with_chain(chain).expect("for this key"))
    }
}

fn apply(state: &mut ClusterState, command: Command) -> Applied {
    let entry = Entry { at: Timestamp(1), command };
    state.apply(state.revision.next(), &entry)
}

fn cluster_of_one() -> ClusterState {
    let mut state = ClusterState::default();
    let options = crate::init::test_options();
    let cluster = ClusterUuid(CLUSTER.0);
    let node = NodeUuid(NODE);
    let platform = Platform::simulated(1);
    let first =
        crate::init::first_entry(&options, cluster, node, String::new(), Timestamp(1), &platform);
    assert_eq!(apply(&mut state, Command::Init(Box::new(first))), Applied::Done);
    apply(&mut state, Command::TakeOver { node });
    state
}

fn key_file(fixture: &Fixture) -> std::path::PathBuf {
    fixture.identity().path().join("cluster.key")
}

fn mode(path: &Path) -> u32 {
    use std::os::unix::fs::PermissionsExt;
    std::fs::metadata(path).expect("there").permissions().mode() & 0o777
}

#[test]
fn the_ca_moves_from_its_file_into_the_log() {
    simulate(async {
        let fixture = Fixture::with_ca_in_log();
        assert!(fixture.identity().load_authority(CLUSTER).expect("readable").is_none());
        assert_eq!(mode(&key_file(&fixture)), 0o600);
        assert!(fixture.state.trust.signing.is_some());
        // After a restart, the node signs with the CA from the log.
        let keyring = fixture.keyring();
        assert_eq!(keyring.bootstrap_changes(&fixture.state).expect("nothing to do"), []);
        let credentials = fixture.certify(&keyring).expect("a certificate");
        let issuer = credentials.chain().last().map(|der| Fingerprint::from_der(der).to_string());
        assert_eq!(
            issuer,
            fixture.state.trust.signing.as_ref().map(|signing| signing.fingerprint.clone())
        );
    });
}

#[test]
fn the_ca_file_is_kept_until_the_ca_is_in_the_log() {
    simulate(async {
        let fixture = Fixture::new();
        let keyring = fixture.keyring();
        keyring.bootstrap_changes(&fixture.state).expect("a CA");
        keyring.remove_obsolete_keys(&fixture.state).expect_err("the log has none");
        assert!(fixture.identity().load_authority(CLUSTER).expect("readable").is_some());
    });
}

#[test]
fn an_interrupted_ca_import_is_repeated_with_the_same_key() {
    simulate(async {
        let mut fixture = Fixture::new();
        let lost = fixture.keyring().bootstrap_changes(&fixture.state).expect("a CA");
        // The daemon crashes here. Either this entry or the one after the restart may be committed.
        let again = fixture.keyring().bootstrap_changes(&fixture.state).expect("a CA");
        for changes in [lost, again] {
            let before = fixture.state.clone();
            fixture.apply_changes(changes);
            fixture.certify(&fixture.keyring()).expect("either can be opened");
            fixture.state = before;
        }
    });
}

#[test]
fn the_log_contains_no_plaintext_key() {
    simulate(async {
        let mut fixture = Fixture::new();
        let pem =
            fixture.identity().load_authority(CLUSTER).expect("readable").expect("there").to_pem();
        let secret = pem.split("PRIVATE KEY-----\n").nth(1).expect("a key").lines().next();
        let secret = secret.expect("a line").to_owned();
        let changes = fixture.keyring().bootstrap_changes(&fixture.state).expect("a CA");
        fixture.apply_changes(changes);
        let state = serde_json::to_string(&fixture.state).expect("encodes");
        assert!(!state.contains(&secret) && !state.contains("PRIVATE"), "sealed");
    });
}

#[test]
fn after_a_key_rotation_only_the_new_key_opens_secrets() {
    simulate(async {
        let mut fixture = Fixture::with_ca_in_log();
        let demoted = fixture.keyring();
        let keyring = fixture.keyring();
        let first = keyring.create_next_cluster_key(&fixture.state).expect("resealed");
        let again =
            fixture.keyring().create_next_cluster_key(&fixture.state).expect("with the same key");
        fixture.certify(&keyring).expect("the old key is good until the new one is in the log");
        for change in [first, again] {
            let before = fixture.state.clone();
            fixture.apply_changes(vec![change]);
            fixture.certify(&fixture.keyring()).expect("the new one opens it");
            let error = fixture.certify(&demoted).expect_err("it was not told");
            assert!(error.reason.contains("generation 2"), "{error}");
            fixture.state = before;
        }
        let change = keyring.create_next_cluster_key(&fixture.state).expect("resealed");
        fixture.apply_changes(vec![change]);
        keyring.remove_obsolete_keys(&fixture.state).expect("it can be opened");
        let contents = std::fs::read_to_string(key_file(&fixture)).expect("the file");
        assert_eq!(contents.lines().count(), 1, "the old key is forgotten");
    });
}

#[test]
fn an_operation_that_began_before_a_key_rotation_succeeds_after_it() {
    simulate(async {
        let mut fixture = Fixture::with_ca_in_log();
        let master = fixture.keyring();
        let other = Fixture::new();
        let candidate = other.keyring();
        let before = fixture.state.clone();
        candidate.accept_key(&master.cluster_key(&before).expect("it has it")).expect("stored");

        fixture.apply_changes(vec![master.create_next_cluster_key(&before).expect("resealed")]);
        master.remove_obsolete_keys(&fixture.state).expect("it can be opened");
        let new_key = master.cluster_key(&fixture.state).expect("it has it");
        candidate.accept_key(&new_key).expect("stored");

        fixture.state = before;
        fixture.certify(&master).expect("the master still has the replaced key");
        fixture.certify(&candidate).expect("so has a candidate");
        fixture.certify(&fixture.keyring()).expect_err("it is not on disk any more");
    });
}

#[test]
fn a_candidate_that_received_the_key_can_sign() {
    simulate(async {
        let fixture = Fixture::with_ca_in_log();
        let received = fixture.keyring().cluster_key(&fixture.state).expect("it has it");
        let other = Fixture::new();
        let candidate = other.keyring();
        fixture.certify(&candidate).expect_err("it has no key");
        candidate.accept_key(&received).expect("stored");
        fixture.certify(&candidate).expect("a certificate");
        fixture.certify(&other.keyring()).expect("also after a restart");
        let wrong = ClusterKeyReply { key: vec![0; 31], ..received };
        candidate.accept_key(&wrong).expect_err("not a key");
    });
}

#[test]
fn a_secret_is_bound_to_its_name() {
    simulate(async {
        let mut fixture = Fixture::with_ca_in_log();
        let keyring = fixture.keyring();
        let (name, secret) = fixture.state.secrets.get_min().cloned().expect("one");
        let secret = secret.as_ref().clone();
        let other = SecretName("another".into());
        fixture.apply_changes(vec![TrustChange::SecretSet { name: other.clone(), secret }]);
        keyring.open_secret(&fixture.state, &name).expect("its own");
        keyring.open_secret(&fixture.state, &other).expect_err("passed off as another");
    });
}

#[test]
fn certificates_of_a_new_ca_include_the_cross_certificate() {
    simulate(async {
        let mut fixture = Fixture::with_ca_in_log();
        let keyring = fixture.keyring();
        let (authority, secret) = keyring.create_authority(&fixture.state).expect("a CA");
        let fingerprint = authority.fingerprint.clone();
        fixture.apply_changes(vec![
            TrustChange::AuthorityAdd { authority, secret },
            TrustChange::AuthoritySwitch { fingerprint: fingerprint.clone() },
        ]);
        let credentials = fixture.certify(&keyring).expect("a certificate");
        assert_eq!(credentials.chain().len(), 3, "own, cross, CA");
        let issuer = credentials.chain().last().map(|der| Fingerprint::from_der(der).to_string());
        assert_eq!(issuer, Some(fingerprint));
    });
}

// covers: Q13
#[test]
fn sealed_job_parameters_survive_a_key_rotation() {
    simulate(async {
        let mut fixture = Fixture::with_ca_in_log();
        let keyring = fixture.keyring();
        let name = SecretName::parameters(gantry_wire::RequestId(Uuid::from_u128(3)), 0, 1);
        let secret = keyring.seal(&fixture.state, &name, b"hunter2").expect("sealed");
        assert!(!secret.sealed.windows(7).any(|part| part == b"hunter2"));
        fixture.apply_changes(vec![TrustChange::SecretSet { name: name.clone(), secret }]);
        assert_eq!(keyring.open_secret(&fixture.state, &name).expect("opened"), b"hunter2");
        let change = keyring.create_next_cluster_key(&fixture.state).expect("another key");
        fixture.apply_changes(vec![change]);
        keyring.remove_obsolete_keys(&fixture.state).expect("all can be opened");
        assert_eq!(keyring.open_secret(&fixture.state, &name).expect("opened"), b"hunter2");
    });
}
