//! Tests of mixed-version clusters: no feature of the next version is used before all Raft members
//! support it.
//!
//! The next version exists only for tests (feature `next-version`). It adds one level with a
//! command, a state field and an opcode. A machine simulates the current version with a store that
//! does not support that level, although the code is compiled in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gantry_client::ClientError;
use gantry_engine::state::{Applied, Command, NEXT_LEVEL, NEXT_LEVELS, STATE_LEVEL, STATE_LEVELS};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::levels::LevelStatus;
use gantry_model::messages::{Join, QueryCluster, SubmitJobs, TokenIssue, cluster_path};
use gantry_model::opcodes::TestNext;
use gantry_model::units::Millis;
use gantry_runtime::simulate;
use gantry_store::{CommitFailpoint, ProposeError};
use gantry_tests::{MachineNumber, SimClient, SimCluster, ops};
use gantry_wire::{AskError, Envelope, ErrorChain, Message, NotDelivered};
use serde::Serialize;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);
const ALL: [MachineNumber; 3] = [FIRST, SECOND, THIRD];

/// A timeout that is long enough for any commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Three voters, all with the current version.
async fn three_voters(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 3, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    cluster
}

async fn upgrade(cluster: &mut SimCluster, machine: MachineNumber) {
    cluster.install_version(machine, NEXT_LEVELS);
    cluster.restart(machine).await;
}

async fn wait_for_leader(cluster: &SimCluster) -> MachineNumber {
    cluster.wait_until("there is a leader", |cluster| cluster.leader().is_some()).await;
    cluster.leader().expect("there is a leader")
}

/// Waits until the level status in the cluster info satisfies `condition`, and returns it.
async fn wait_for_level_status(
    cluster: &SimCluster,
    condition: impl Fn(&LevelStatus) -> bool,
) -> LevelStatus {
    let client = cluster.client();
    for _ in 0..600 {
        if let Ok(info) = client.query_cluster().await
            && condition(&info.level)
        {
            return info.level;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!("the level status never met the condition");
}

async fn propose_next_level_command(
    cluster: &SimCluster,
    value: u64,
) -> Result<Applied, ProposeError> {
    let leader = wait_for_leader(cluster).await;
    let store = cluster.store_of(leader).expect("it leads");
    let term = store.snapshot().term;
    store
        .propose(Command::NextVersionTest { term, value }, COMMIT_TIMEOUT)
        .await
        .map(|done| done.applied)
}

async fn submit_next_level_opcode(client: &SimClient) -> Fault {
    let submitted = client.submit_ops([TestNext { note: "too early".into() }]).await;
    match submitted.expect_err("refused") {
        ClientError::Fault(fault) => fault,
        other => panic!("{other:?}"),
    }
}

/// Counts how often the current Raft members raise the level from now on.
fn count_level_raises(cluster: &SimCluster) -> Arc<AtomicU64> {
    let count = Arc::new(AtomicU64::new(0));
    for store in ALL.iter().filter_map(|machine| cluster.store_of(*machine)) {
        let count = Arc::clone(&count);
        store.set_commit_hook(Arc::new(move |moment, command| {
            if moment == CommitFailpoint::After && matches!(command, Command::RaiseLevel { .. }) {
                count.fetch_add(1, Ordering::Relaxed);
            }
        }));
    }
    count
}

fn levels(cluster: &SimCluster) -> BTreeMap<MachineNumber, u32> {
    let stores = ALL.map(|machine| (machine, cluster.store_of(machine)));
    stores
        .into_iter()
        .filter_map(|(machine, store)| Some((machine, store?.snapshot().level)))
        .collect()
}

/// Upgrades a cluster node by node to the next version. Returns it and a digest of its trace.
async fn run_rolling_upgrade(seed: u64) -> (SimCluster, [u8; 32]) {
    let mut cluster = three_voters(seed).await;
    assert_eq!(cluster.state().level, STATE_LEVEL);
    upgrade(&mut cluster, SECOND).await;
    upgrade(&mut cluster, FIRST).await;
    let blocked = wait_for_level_status(&cluster, |status| {
        status.newest == NEXT_LEVEL && status.held_by.len() == 1
    })
    .await;
    assert_eq!(blocked.level, STATE_LEVEL);
    let blocker = &blocked.held_by[0];
    assert_eq!(blocker.name.as_ref(), Some(cluster.name(THIRD)));
    // The leader knows this either because it has asked the old node, or because it is that node.
    assert_eq!(blocker.knows, Some(STATE_LEVELS));

    let client = cluster.client();
    client.run_ok(ops::create("web1", SECOND)).await;
    let fault = submit_next_level_opcode(&client).await;
    assert_eq!(fault.code, FaultCode::WrongState);
    let text = format!("OP_TEST_NEXT requires state level {NEXT_LEVEL}");
    assert!(fault.message.starts_with(&text), "{}", fault.message);
    let error =
        propose_next_level_command(&cluster, 1).await.expect_err("it belongs to the next level");
    assert!(matches!(error, ProposeError::NotPermitted(_)), "{error}");
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert!(levels(&cluster).values().all(|level| *level == STATE_LEVEL));
    assert!(
        ALL.iter().all(|machine| cluster
            .store_of(*machine)
            .is_some_and(|store| store.failure().is_none()))
    );

    let raised = count_level_raises(&cluster);
    upgrade(&mut cluster, THIRD).await;
    let upgraded = wait_for_level_status(&cluster, |status| {
        status.level == NEXT_LEVEL && status.held_by.is_empty()
    })
    .await;
    assert_eq!(upgraded.newest, NEXT_LEVEL);
    // Give the leader time to poll the members' levels again.
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(raised.load(Ordering::Relaxed), 1, "the level is raised once");
    cluster
        .wait_until("all members are at the new level", |cluster| {
            levels(cluster).values().filter(|level| **level == NEXT_LEVEL).count() == ALL.len()
        })
        .await;
    let digest = cluster.trace_digest();
    (cluster, digest)
}

#[test]
fn the_level_stays_while_one_member_is_old_and_rises_when_the_last_is_upgraded() {
    simulate(async {
        let (cluster, _) = run_rolling_upgrade(11).await;
        let client = cluster.client();
        let end = client.run_ok(TestNext { note: "at last".into() }).await;
        assert_eq!(end.results, ["at last"]);
        assert_eq!(propose_next_level_command(&cluster, 7).await, Ok(Applied::Done));
        cluster
            .wait_until("all have the field", |cluster| {
                let next_version_value = |machine: &MachineNumber| {
                    cluster.store_of(*machine).map(|store| store.snapshot().next_version_value)
                };
                ALL.iter().all(|machine| next_version_value(machine) == Some(7))
            })
            .await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn an_upgrade_is_deterministic_for_a_seed() {
    let run = |seed| simulate(async move { run_rolling_upgrade(seed).await.1 });
    let first = run(12);
    assert_eq!(first, run(12));
    assert_ne!(first, run(13));
}

#[test]
fn a_downgraded_member_refuses_to_start_and_the_others_continue() {
    simulate(async {
        let (mut cluster, _) = run_rolling_upgrade(14).await;
        cluster.install_version(THIRD, STATE_LEVELS);
        let error = cluster.try_restart(THIRD).await.expect_err("it does not know the level");
        let text = ErrorChain(&error).to_string();
        let expected = format!(
            "this program supports state levels up to {STATE_LEVEL}, the log is at {NEXT_LEVEL}: \
             upgrade this node's gantry"
        );
        assert!(text.contains(&expected), "{text}");
        wait_for_leader(&cluster).await;
        cluster.client().run_ok(ops::create("web2", FIRST)).await;
        upgrade(&mut cluster, THIRD).await;
        cluster
            .wait_until("it has caught up", |cluster| {
                let store = cluster.store_of(THIRD).expect("it runs");
                store.snapshot().instances.len() == 2
            })
            .await;
    });
}

fn envelope(message: &str, body: Bytes) -> Envelope {
    Envelope {
        to: cluster_path(),
        message: message.to_owned().into(),
        body,
        deadline_ms: 30_000,
        trace: None,
        request: None,
        fence: None,
        incarnation: None,
        origin: None,
        hops: 0,
    }
}

/// Encodes a message body as a later version would.
fn encode_body(value: &impl Serialize) -> Bytes {
    gantry_wire::encode(value).expect("encodes").into()
}

fn not_understood_reason(answer: Result<Bytes, AskError>) -> String {
    match answer {
        Err(AskError::NotDelivered(NotDelivered::NotUnderstood { reason, .. })) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_old_node_rejects_unknown_messages_and_opcodes_and_ignores_unknown_fields() {
    #[derive(Serialize)]
    struct LaterQuery {
        with_clouds: bool,
    }
    #[derive(Serialize)]
    struct LaterSubmit {
        request: gantry_wire::RequestId,
        jobs: Vec<BTreeMap<&'static str, Vec<LaterOp>>>,
    }
    #[derive(Serialize)]
    struct LaterOp {
        op: BTreeMap<&'static str, BTreeMap<&'static str, u32>>,
    }
    simulate(async {
        let cluster = SimCluster::new(15, 2).await;
        let client = cluster.client();
        let long = client.submit_one(ops::delay(5_000)).await;

        let message = client.send(envelope("cluster.fly", encode_body(&7))).await;
        assert_eq!(not_understood_reason(message), "not in its protocol");
        let op = LaterOp { op: BTreeMap::from([("OP_FLY", BTreeMap::from([("height", 7)]))]) };
        let jobs = vec![BTreeMap::from([("ops", vec![op])])];
        let request = gantry_wire::RequestId(uuid::Uuid::from_u128(1));
        let opcode = encode_body(&LaterSubmit { request, jobs });
        let opcode = client.send(envelope(SubmitJobs::WIRE_NAME, opcode)).await;
        let reason = not_understood_reason(opcode);
        assert!(reason.contains("OP_FLY"), "{reason}");
        let field = encode_body(&LaterQuery { with_clouds: true });
        let field = client.send(envelope(QueryCluster::WIRE_NAME, field)).await;
        assert!(field.is_ok(), "an unknown field is ignored: {field:?}");

        client.wait(long).await.expect_success();
        client.query_cluster().await.expect("the same connection still works");
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_node_joins_only_with_a_program_that_knows_the_level() {
    simulate(async {
        let cluster = SimCluster::new(16, 1).await;
        let issue = TokenIssue::new(ops::node_name(SECOND), Millis(60_000));
        let issued = cluster.client().issue_token(&issue).await;
        let request = cluster.join_request(&issued.expect("a token").token, 2);
        let other = gantry_model::levels::Levels { lowest: NEXT_LEVEL, newest: NEXT_LEVEL };
        let fault = cluster.join(Join { levels: other, ..request.clone() }).await;
        let fault = fault.expect_err("refused");
        assert_eq!(fault.code, FaultCode::WrongState);
        let expected = format!(
            "its gantry supports state levels {other}, but the cluster is at level \
                 {STATE_LEVEL}"
        );
        assert!(fault.message.contains(&expected), "{}", fault.message);
        cluster.join(request).await.expect("the token was not used up");
        assert_eq!(cluster.state().nodes.len(), 2);
    });
}
