//! Tests of private and secret OS parameters.
//!
//! Private parameters are stored with the instance and never shown. Secret parameters are stored
//! sealed until their job has ended, and are then deleted.

use gantry_client::ClientError;
use gantry_master::CertificateSigner;
use gantry_model::config::cloud_init::HOST_KEY_SEED;
use gantry_model::errors::FaultCode;
use gantry_model::names::SecretName;
use gantry_model::opcodes::{InstanceCreate, NewJob, OpCode, OpRequest};
use gantry_model::params::{PrivateParams, SecretParams};
use gantry_model::query::Resource;
use gantry_runtime::simulate;
use gantry_sim::SimAuthority;
use gantry_tests::{MachineNumber, SimCluster, ops};
use serde_json::json;

const AGENT: MachineNumber = MachineNumber(2);
const VALUE: &str = "hunter2";

fn create(name: &str) -> InstanceCreate {
    // The seed is also part of the call that starts the guest.
    let private = ["key", HOST_KEY_SEED].map(|name| (name.to_owned(), VALUE.to_owned()));
    let secret: PrivateParams = [("pass".to_owned(), VALUE.to_owned())].into_iter().collect();
    InstanceCreate {
        os_type: Some("debian".into()),
        osparams_private: private.into_iter().collect(),
        osparams_secret: secret.into(),
        ..ops::create(name, AGENT)
    }
}

fn assert_hidden(what: &str, text: &str) {
    assert!(!text.contains(VALUE), "{what} shows it: {text}");
}

// covers: P14 Q13 O31
#[test]
fn no_query_shows_a_private_parameter() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        let plan = client.plan(NewJob { ops: vec![create("web1").into()] }).await.expect("planned");
        let plan = serde_json::to_string(&plan).expect("encodes");
        assert!(plan.contains("osparams_private"), "{plan}");
        assert_hidden("the plan", &plan);
        let job = client.submit_one(create("web1")).await;
        let queued = client.query_jobs(vec![job]).await.expect("answered");
        assert_hidden("an unfinished job", &serde_json::to_string(&queued).expect("encodes"));
        client.wait(job).await.expect_success();
        let ended = client.query_jobs(vec![job]).await.expect("answered");
        assert_hidden("a job that has ended", &serde_json::to_string(&ended).expect("encodes"));
        for resource in [Resource::Instance, Resource::Job] {
            let table = client.query(resource, &[], &[]).await.expect("answered");
            assert_hidden(resource.as_str(), &serde_json::to_string(&table).expect("encodes"));
        }
        cluster.assert_invariants().await;
    });
}

// covers: P14 Q13
#[test]
fn a_private_parameter_stays_with_the_instance_and_not_with_the_job() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        let job = client.submit_one(create("web1")).await;
        client.wait(job).await.expect_success();
        let state = cluster.state();
        let instance = state.find_instance("web1").expect("it is there");
        assert!(instance.osparams_private.contains("key"));
        assert_hidden("the instance", &serde_json::to_string(&**instance).expect("encodes"));
        let record = state.jobs.get(&job).expect("submitted");
        assert_hidden("the record", &serde_json::to_string(&**record).expect("encodes"));
        assert_eq!(PrivateParams::default().reveal("key"), None);
        cluster.assert_invariants().await;
    });
}

// covers: P14 Q13
#[test]
fn a_secret_parameter_is_kept_sealed_until_its_job_ends() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let client = cluster.client();
        let ops = vec![ops::delay(60_000).into(), create("web1").into()];
        let job = client.submit(vec![NewJob { ops }]).await.expect("answered").remove(0);
        let job = job.expect("accepted");
        let waiting = cluster.state();
        let op = &waiting.jobs[&job].ops[1].input.op;
        let name = op.secret().expect("it is sealed");
        assert!(waiting.secrets.contains_key(name));
        let OpCode::InstanceCreate(op) = op else { panic!("another opcode") };
        assert_hidden("the queue", &serde_json::to_string(op).expect("encodes"));
        client.wait(job).await.expect_success();
        let state = cluster.state();
        assert!(!state.secrets.contains_key(name));
        let web1 = state.find_instance("web1").expect("it is there");
        assert!(!serde_json::to_string(&**web1).expect("encodes").contains("pass"));
        cluster.assert_invariants().await;
    });
}

#[test]
fn the_key_and_the_credentials_of_a_repository_are_sealed_separately() {
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let client = cluster.client();
        // The job fails, because a directory has no credentials.
        let add = json!({
            "OP_ID": "OP_REPOSITORY_SET", "name": "main", "place": "/srv/backups",
            "secrets": { "key": "5e".repeat(32), "access_key": "user", "secret_key": VALUE },
        });
        let add = OpRequest::from_ganeti(&add).expect("an opcode");
        let ops = vec![ops::delay(60_000).into(), add];
        let job = client.submit(vec![NewJob { ops }]).await.expect("answered").remove(0);
        let job = job.expect("accepted");
        let waiting = cluster.state();
        let names_in = |secret: &SecretName| {
            let bytes = SimAuthority.unseal(&waiting, secret).expect("it is stored");
            let params: PrivateParams = gantry_wire::decode(&bytes).expect("decodes");
            params.names().map(str::to_owned).collect::<Vec<_>>()
        };
        let key = waiting.jobs[&job].ops[1].input.op.secret().expect("it is sealed");
        assert_eq!(names_in(key), ["key"]);
        assert_eq!(names_in(&key.credentials()), ["access_key", "secret_key"]);
        assert!(client.wait(job).await.fault.is_some());
        let state = cluster.state();
        assert!(!state.secrets.contains_key(key));
        assert!(!state.secrets.contains_key(&key.credentials()));
    });
}

// covers: Q13
#[test]
fn a_job_that_names_a_secret_of_the_cluster_is_refused() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let secret = cluster.state().secrets.keys().next().cloned().expect("the CA's key");
        let names = PrivateParams::default();
        let theft = InstanceCreate {
            osparams_secret: SecretParams::Sealed { secret, names },
            ..ops::create("web1", AGENT)
        };
        let error = cluster.client().submit_ops([theft]).await.expect_err("refused");
        let ClientError::Fault(fault) = error else { panic!("not by the leader: {error}") };
        assert!(fault.message.contains("refers to the secret"), "{fault:?}");
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_job_with_the_sealed_parameter_of_another_instance_is_refused() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        cluster.client().run_ok(create("web1")).await;
        let state = cluster.state();
        let osparams_private =
            state.find_instance("web1").expect("exists").osparams_private.clone();
        let theft = InstanceCreate { osparams_private, ..create("web2") };
        let error = cluster.client().submit_ops([theft]).await.expect_err("refused");
        assert_eq!(error.fault().map(|fault| fault.code), Some(FaultCode::WrongInput));
    });
}
