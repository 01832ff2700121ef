//! Tests of Raft membership: master candidates become voters, another node takes over when the
//! leader dies, and a demoted candidate loses both the log and access to the cluster key.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use gantry_link::quic::PEER_IDLE_TIMEOUT;
use gantry_model::ids::{JobId, NodeUuid};
use gantry_model::opcodes::{JobStatus, NodeSetParams, OpCode, OpCommon, OpRequest};
use gantry_model::reasons::Reason;
use gantry_runtime::simulate;
use gantry_store::Leadership;
use gantry_tests::{MachineNumber, SimClient, SimCluster, ops};
use tokio::time::Instant;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);
const THIRD: MachineNumber = MachineNumber(3);
const FOURTH: MachineNumber = MachineNumber(4);

/// Three voters, and a fourth node that is not a master candidate.
async fn three_voters_and_regular_node(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 4, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    cluster
}

fn learners(cluster: &SimCluster) -> Vec<NodeUuid> {
    let leader = cluster.leader().expect("there is a leader");
    let members = cluster.store_of(leader).expect("it has power").members();
    members.learners.into_iter().collect()
}

async fn wait_for_new_leader(cluster: &SimCluster, old_leader: MachineNumber) -> MachineNumber {
    let has_new_leader =
        |cluster: &SimCluster| cluster.leader().is_some_and(|leader| leader != old_leader);
    cluster.wait_until("another node is the leader", has_new_leader).await;
    cluster.leader().expect("there is a leader")
}

// covers: P30 P31 P32
#[test]
fn nodes_become_candidates_until_the_pool_is_full() {
    simulate(async {
        let cluster = three_voters_and_regular_node(51).await;
        let state = cluster.state();
        let is_candidate = |machine| state.nodes[&cluster.node(machine)].master_candidate;
        assert!([FIRST, SECOND, THIRD].into_iter().all(is_candidate));
        assert!(!is_candidate(FOURTH));
        assert!(cluster.store_of(FOURTH).is_none());
        cluster.assert_invariants().await;
    });
}

#[test]
fn with_an_even_number_of_candidates_one_is_a_learner() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(52, 2, 10).await;
        cluster.wait_for_raft_members(1, 1).await;
        cluster
            .wait_until("the second node is a learner", |cluster| {
                learners(cluster) == [cluster.node(SECOND)]
            })
            .await;
        cluster.assert_invariants().await;
    });
}

// covers: Q20
#[test]
fn another_node_takes_over_when_the_leader_dies_and_no_job_is_lost() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(53).await;
        let client = cluster.client_at(SECOND);
        client.run_ok(ops::create("web1", FOURTH)).await;
        let running = client.submit_one(ops::delay(30_000)).await;
        cluster.crash(FIRST);
        let leader = wait_for_new_leader(&cluster, FIRST).await;
        client.wait(running).await.expect_success();
        client.run_ok(ops::create("web2", FOURTH)).await;
        let store = cluster.store_of(leader).expect("it leads");
        assert!(store.snapshot().find_instance("web1").is_ok());
        cluster.restart(FIRST).await;
        cluster.assert_invariants().await;
    });
}

// covers: C116 P33
#[test]
fn a_candidate_leaves_the_raft_group_before_it_is_removed() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(54).await;
        let before = cluster.state().trust.key_generation;
        let client = cluster.client();
        let job = client.submit_one(ops::remove_node(THIRD)).await;
        // The fourth node replaces it.
        cluster.wait_for_raft_members(3, 0).await;
        client.wait(job).await.expect_success();
        cluster.wait_until("the node has left", |cluster| cluster.has_left(THIRD)).await;
        cluster
            .wait_until("the key is rotated", |cluster| {
                cluster.state().trust.key_generation > before
            })
            .await;
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_dead_voter_can_be_removed() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(55).await;
        cluster.crash(THIRD);
        let client = cluster.client();
        let job = client.submit_one(ops::remove_node(THIRD)).await;
        cluster.wait_for_raft_members(3, 0).await;
        client.wait(job).await.expect_success();
        assert!(!cluster.state().nodes.contains_key(&cluster.node(THIRD)));
        cluster.assert_invariants().await;
    });
}

// covers: C113 O27 P32 P33
#[test]
fn a_drained_candidate_is_no_raft_member_when_the_job_ends() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(56).await;
        let before = cluster.state().trust.key_generation;
        let op =
            NodeSetParams { drained: Some(true), auto_promote: true, ..ops::modify_node(THIRD) };
        let client = cluster.client_at(THIRD);
        let job = client.submit_one(op).await;
        cluster
            .wait_until("the fourth node is promoted", |cluster| cluster.needs_role_change(FOURTH))
            .await;
        cluster.wait_for_raft_members(3, 0).await;
        let end = client.wait(job).await.expect_success();
        let lines: Vec<&str> = end.log.iter().map(|line| line.text.as_str()).collect();
        let promoted = " - INFO: Promoted nodes to master candidate role: node4.example";
        assert_eq!(lines, [promoted]);
        let members = cluster.store().members();
        let voters: Vec<_> = members.voters.into_iter().flatten().collect();
        assert!(!voters.contains(&cluster.node(THIRD)) && voters.contains(&cluster.node(FOURTH)));
        let rotated = |cluster: &SimCluster| cluster.state().trust.key_generation > before;
        cluster.wait_until("the key is rotated", rotated).await;
        let is_demoted = |cluster: &SimCluster| {
            cluster.needs_role_change(THIRD) || cluster.store_of(THIRD).is_none()
        };
        cluster.wait_until("the third node is demoted", is_demoted).await;
        cluster.wait_for_raft_members(3, 0).await;
        assert!(cluster.store_of(THIRD).is_none());
        cluster.assert_invariants().await;
    });
}

// covers: C113 P35 P37
#[test]
fn a_dead_voter_that_is_marked_offline_loses_its_vote_and_returns_without_the_log() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(57).await;
        cluster.crash(THIRD);
        let offline = |offline| NodeSetParams {
            offline: Some(offline),
            auto_promote: offline,
            ..ops::modify_node(THIRD)
        };
        let client = cluster.client();
        let job = client.submit_one(offline(true)).await;
        cluster.wait_for_raft_members(3, 0).await;
        client.wait(job).await.expect_success();
        // The node cannot be marked online while it does not answer.
        let refused = client.submit_and_wait(offline(false)).await.fault.expect("refused");
        assert!(refused.message.contains("fails to report its version"), "{}", refused.message);
        cluster.restart(THIRD).await;
        client.run_ok(offline(false)).await;
        cluster
            .wait_until("the third node is demoted", |cluster| cluster.needs_role_change(THIRD))
            .await;
        cluster.wait_for_raft_members(3, 0).await;
        assert!(cluster.store_of(THIRD).is_none());
        client.run_ok(ops::create("web1", THIRD)).await;
        cluster.assert_invariants().await;
    });
}

// covers: C26 O12 P31
#[test]
fn a_larger_pool_has_more_raft_members() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(58).await;
        let client = cluster.client();
        let job = client.submit_one(ops::set_pool_size(4)).await;
        cluster.wait_for_raft_members(3, 1).await;
        client.wait(job).await.expect_success();
        assert_eq!(learners(&cluster), [cluster.node(FOURTH)]);
        cluster.assert_invariants().await;
    });
}

// covers: C13 P81
#[test]
fn jobs_continue_when_the_master_hands_over() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(59).await;
        let client = cluster.client_at(SECOND);
        let running = client.submit_one(ops::delay(30_000)).await;
        client.fail_over_master(cluster.node(THIRD)).await.expect("it takes over");
        assert_eq!(cluster.leader(), Some(THIRD));
        client.wait(running).await.expect_success();
        client.fail_over_master(cluster.node(THIRD)).await.expect("it is the master already");
        client.fail_over_master(cluster.node(FIRST)).await.expect("and back");
        assert_eq!(cluster.leader(), Some(FIRST));
        cluster.wait_for_raft_members(3, 0).await;
        cluster.assert_invariants().await;
    });
}

// covers: C13 P81
#[test]
fn only_a_candidate_that_answers_becomes_the_master() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(60).await;
        let client = cluster.client_at(SECOND);
        let refused = client.fail_over_master(cluster.node(FOURTH)).await.expect_err("refused");
        let text = &refused.fault().expect("by the master").message;
        assert!(text.contains("master candidates is:\nnode2.example\nnode3.example"), "{text}");
        cluster.crash(THIRD);
        let refused = client.fail_over_master(cluster.node(THIRD)).await.expect_err("refused");
        let text = &refused.fault().expect("by the master").message;
        let expected =
            "node node3.example has not taken over within 20 seconds: it does not answer";
        assert_eq!(text, expected);
        assert_eq!(cluster.leader(), Some(FIRST));
        client.run_ok(ops::delay(10)).await;
        cluster.restart(THIRD).await;
        cluster.assert_invariants().await;
    });
}

// covers: C13 P81
#[test]
fn the_learner_of_two_candidates_can_become_the_master() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(61, 2, 10).await;
        cluster.wait_for_raft_members(1, 1).await;
        let client = cluster.client();
        client.fail_over_master(cluster.node(SECOND)).await.expect("it takes over");
        assert_eq!(cluster.leader(), Some(SECOND));
        cluster.wait_for_raft_members(1, 1).await;
        assert_eq!(learners(&cluster), [cluster.node(FIRST)]);
        // The first node is not needed any more.
        cluster.crash(FIRST);
        cluster.client_at(SECOND).run_ok(ops::create("web1", SECOND)).await;
        cluster.restart(FIRST).await;
        cluster.assert_invariants().await;
    });
}

/// The founding node is demoted and then receives the log again, while the master freezes partway.
/// Wherever the transfer stops, the founder must not become the leader with its partial log.
#[test]
fn a_founder_with_a_partial_log_does_not_become_the_leader() {
    for after in (0..8).map(|step| Duration::from_millis(5 * step)) {
        simulate(async move {
            let mut cluster = SimCluster::with_pool(62, 2, 10).await;
            cluster.wait_for_raft_members(1, 1).await;
            // Write more log than fits into one message.
            let text = "x".repeat(16_000);
            let reason = vec![Reason { source: "test".into(), text, at_ns: 0 }];
            let common = OpCommon { reason, ..OpCommon::default() };
            let op = || OpRequest { op: ops::delay(1).into(), common: common.clone() };
            cluster.client().submit_ops((0..150).map(|_| op())).await.expect("accepted");
            cluster.wait_until_idle().await;
            let client = cluster.client_at(SECOND);
            client.fail_over_master(cluster.node(SECOND)).await.expect("it takes over");
            let drain = |drained| NodeSetParams {
                drained: Some(drained),
                auto_promote: true,
                ..ops::modify_node(FIRST)
            };
            client.run_ok(drain(true)).await;
            cluster.wait_for_raft_members(1, 0).await;
            client.run_ok(drain(false)).await;
            cluster
                .wait_until("the first node is promoted again", |cluster| {
                    cluster.needs_role_change(FIRST)
                })
                .await;
            let last_job = cluster.state().last_job;
            let frozen = cluster.freeze_after(SECOND, after);
            cluster.wait_for_raft_members(1, 1).await;
            frozen.await.expect("no panic");
            cluster.wait_for_raft_members(1, 1).await;
            assert_eq!(cluster.leader(), Some(SECOND), "frozen after {after:?}");
            assert!(cluster.state().last_job >= last_job);
            client
                .fail_over_master(cluster.node(FIRST))
                .await
                .expect("the node has the whole log now");
            cluster.assert_invariants().await;
        });
    }
}

/// Submits 1 ms jobs until `should_stop` is set.
async fn submit_until(client: SimClient, should_stop: &Cell<bool>) -> Vec<JobId> {
    let mut jobs = Vec::new();
    while !should_stop.get() {
        jobs.push(client.submit_one(ops::delay(1)).await);
    }
    jobs
}

// covers: C13 Q20
#[test]
fn jobs_submitted_during_a_handover_run_once() {
    simulate(async {
        let mut cluster = three_voters_and_regular_node(62).await;
        let should_stop = Cell::new(false);
        let submit = || submit_until(cluster.client_at(SECOND), &should_stop);
        let hand_over = async {
            let client = cluster.client_at(SECOND);
            for new_master in [THIRD, FIRST, SECOND] {
                tokio::time::sleep(Duration::from_millis(500)).await;
                client.fail_over_master(cluster.node(new_master)).await.expect("it takes over");
            }
            should_stop.set(true);
        };
        let ((), first, second, third) = tokio::join!(hand_over, submit(), submit(), submit());
        cluster.wait_for_raft_members(3, 0).await;
        let acknowledged: BTreeSet<JobId> = [first, second, third].concat().into_iter().collect();
        assert!(acknowledged.len() > 100, "only {} jobs", acknowledged.len());
        cluster.wait_until_idle().await;
        let state = cluster.state();
        let all_jobs: BTreeSet<JobId> = state.jobs.keys().copied().collect();
        assert!(acknowledged.iter().all(|job| state.jobs[job].status() == JobStatus::Success));
        // The only other jobs are the ones that added nodes.
        let unacknowledged = all_jobs
            .difference(&acknowledged)
            .filter(|job| matches!(state.jobs[*job].ops[0].input.op, OpCode::TestDelay(_)));
        assert_eq!(unacknowledged.count(), 0);
        cluster.assert_invariants().await;
    });
}

/// A pending request is resent as soon as the new master is known. It does not wait for the link to
/// the dead master to time out.
#[test]
fn a_submission_on_its_way_to_a_dead_master_does_not_wait_for_it() {
    simulate(async {
        let cluster = three_voters_and_regular_node(63).await;
        let should_stop = Cell::new(false);
        let mut gap = Duration::ZERO;
        let submit = async {
            let client = cluster.client_at(SECOND);
            while !should_stop.get() {
                let since = Instant::now();
                client.submit_one(ops::delay(1)).await;
                gap = gap.max(since.elapsed());
            }
        };
        let isolate_master = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            for other in [SECOND, THIRD] {
                cluster.partition(FIRST, other);
            }
            tokio::time::sleep(Duration::from_secs(5)).await;
            should_stop.set(true);
        };
        tokio::join!(submit, isolate_master);
        assert!(gap > Duration::from_millis(100), "the partition had no effect: {gap:?}");
        assert!(gap < PEER_IDLE_TIMEOUT * 3 / 4, "{gap:?}");
        for other in [SECOND, THIRD] {
            cluster.heal(FIRST, other);
        }
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_master_that_has_handed_over_serves_no_stale_reads() {
    simulate(async {
        let cluster = three_voters_and_regular_node(64).await;
        cluster.client().run_ok(ops::delay(1)).await;
        // Slow flushes delay its vote, so it learns late that there is a new leader.
        cluster.set_flush_duration(FIRST, Duration::from_millis(800));
        let client = cluster.client();
        let new_master = cluster.node(SECOND);
        let handover =
            tokio::task::spawn_local(async move { client.fail_over_master(new_master).await });
        let is_leader = |cluster: &SimCluster, machine| {
            let store = cluster.store_of(machine).expect("a Raft member");
            *store.leadership().borrow() == Leadership::Leader
        };
        cluster
            .wait_until("the second node is the leader", |cluster| is_leader(cluster, SECOND))
            .await;
        assert!(is_leader(&cluster, FIRST), "the old leader has already stepped down");
        assert!(!cluster.store_of(FIRST).expect("a Raft member").holds_lease());
        cluster.set_flush_duration(FIRST, Duration::ZERO);
        drop(handover.await.expect("no panic"));
        cluster.assert_invariants().await;
    });
}
