//! Tests for three voters on a simulated network.

use std::time::Duration;

use gantry_model::ids::{JobId, Revision};
use gantry_store::{
    Compaction, Leadership, ProposeError, SavedState, Store, StoreConfig, StoreError,
};

use crate::cluster::TestCluster;
use crate::fixtures::{TIMEOUT, node, submit_command, submit_one};

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_in_time_and_nothing_acknowledged_is_lost() {
    for seed in 0..10 {
        let (mut cluster, term) = TestCluster::with_voters(3, seed, Compaction::default()).await;
        let leader = cluster.wait_for_leader_except(&[]).await;
        for request in 0..20 {
            submit_one(&leader, term, request).await.expect("committed");
        }
        cluster.kill(leader.node());
        let start = tokio::time::Instant::now();
        let next = cluster.wait_for_leader_except(&[leader.node()]).await;
        let term = next.take_over(TIMEOUT).await.expect("takes over");
        assert!(start.elapsed() < Duration::from_secs(2), "took {:?}", start.elapsed());
        for request in 0..20 {
            let id = submit_one(&next, term, request).await.expect("answered");
            assert_eq!(u128::from(id.0), request + 1, "seed {seed}");
        }
        let id = submit_one(&next, term, 100).await.expect("committed");
        assert_eq!(id, JobId(21));

        cluster.start(leader.node()).await;
        cluster.assert_converged(next.snapshot().revision).await;
    }
}

/// Simulates a voter whose log is an older copy.
#[tokio::test(start_paused = true)]
async fn voter_rejects_candidates_that_lack_entries_it_has_acted_on() {
    let (mut cluster, term) = TestCluster::with_voters(3, 6, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    submit_one(&leader, term, 1).await.expect("committed");
    let last = leader.snapshot().revision;
    cluster.assert_converged(last).await;
    let leader = leader.node();
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for id in &others {
        cluster.kill(*id);
    }
    // Only the leader's log gets the next entry.
    let cut_off = cluster.stores[&leader].clone();
    let entry = cut_off.propose(submit_command(term, 2), Duration::from_millis(100)).await;
    assert!(matches!(entry, Err(ProposeError::Timeout { .. })), "{entry:?}");
    cluster.kill(leader);

    let known_revision = Revision(last.0 + 1);
    let config = StoreConfig { known_revision, ..cluster.config(others[0]) };
    let behind = Store::open(config).await.expect("others may have it");
    cluster.network.attach(&behind);
    cluster.stores.insert(others[0], behind);
    cluster.start(others[1]).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let is_leader = |store: &Store| *store.leadership().borrow() == Leadership::Leader;
    assert!(!cluster.stores.values().any(is_leader), "what was acted on would be lost");
    cluster.start(leader).await;
    assert_eq!(cluster.wait_for_leader_except(&[]).await.node(), leader);
}

/// Two of three members are restored from old backups. The third has entries that they lack.
#[tokio::test(start_paused = true)]
async fn committed_entries_are_not_overwritten_by_members_that_lost_them() {
    let (mut cluster, term) = TestCluster::with_voters(3, 8, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    cluster.assert_converged(leader.snapshot().revision).await;
    let ids = cluster.ids();
    let others: Vec<_> = ids.iter().copied().filter(|id| *id != leader.node()).collect();
    let old: Vec<_> = others.iter().map(|id| cluster.disks[id].backup()).collect();
    for request in 0..3 {
        submit_one(&leader, term, request).await.expect("committed");
    }
    let has_all = leader.node();
    for id in &ids {
        cluster.kill(*id);
    }
    for (id, disk) in others.iter().zip(old) {
        cluster.disks.insert(*id, disk);
        cluster.start(*id).await;
    }
    let next = cluster.wait_for_leader_except(&[]).await;
    let term = next.take_over(TIMEOUT).await.expect("takes over");
    submit_one(&next, term, 9).await.expect("committed");
    cluster.start(has_all).await;
    let store = cluster.stores[&has_all].clone();
    tokio::time::timeout(TIMEOUT, store.wait_until_stopped()).await.expect("it takes no part");
    let reason = store.failure().expect("it says why");
    assert!(
        reason.contains("were committed") && reason.contains("gantry state recover"),
        "{reason}"
    );
    cluster.kill(has_all);
    let saved = SavedState::read(&cluster.config(has_all)).expect("nothing of it is lost");
    assert_eq!(saved.state.last_job, JobId(3));
}

#[tokio::test(start_paused = true)]
async fn partitioned_leader_serves_nothing_and_follows_after_healing() {
    let (cluster, term) = TestCluster::with_voters(3, 5, Compaction::default()).await;
    let old = cluster.wait_for_leader_except(&[]).await;
    submit_one(&old, term, 1).await.expect("committed");
    cluster.network.isolate(old.node(), &cluster.ids());

    let error =
        old.propose(submit_command(term, 2), Duration::from_secs(3)).await.expect_err("no quorum");
    assert!(matches!(error, ProposeError::Timeout { .. }), "{error:?}");
    // The lease has expired by now, so the old leader does not even accept a proposal.
    let error =
        old.propose(submit_command(term, 3), Duration::from_secs(1)).await.expect_err("no lease");
    assert_eq!(error, ProposeError::NotLeader { leader: None });
    old.read_index(Duration::from_secs(1)).await.expect_err("a read would be stale");

    let new = cluster.wait_for_leader_except(&[old.node()]).await;
    let term = new.take_over(TIMEOUT).await.expect("takes over");
    submit_one(&new, term, 4).await.expect("committed");
    cluster.network.heal();
    let mut leadership = old.leadership();
    let follows = Leadership::Follower { leader: Some(new.node()) };
    leadership.wait_for(|role| *role == follows).await.expect("follows");
    let last = submit_one(&new, term, 5).await.expect("committed");
    cluster.assert_converged(new.snapshot().revision).await;
    // Neither failed proposal was committed.
    let state = new.read_index(TIMEOUT).await.expect("the leader reads");
    assert_eq!(state.last_job, last);
    assert_eq!(last, JobId(3));
}

#[tokio::test(start_paused = true)]
async fn follower_reports_the_leader() {
    let (cluster, term) = TestCluster::with_voters(3, 6, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    let follower = &cluster.stores[&node(2)];
    let leader_id = Some(leader.node());
    let error = follower.propose(submit_command(term, 1), TIMEOUT).await.expect_err("follows");
    assert_eq!(error, ProposeError::NotLeader { leader: leader_id });
    let error = follower.read_index(TIMEOUT).await.expect_err("follows");
    assert!(matches!(error, StoreError::NotLeader { leader } if leader == leader_id), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_was_away_too_long_catches_up_by_a_snapshot() {
    let compaction = Compaction { snapshot_interval: 40, keep: 5 };
    let (mut cluster, term) = TestCluster::with_voters(3, 7, compaction).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    let away = node(3);
    cluster.kill(away);
    for request in 0..300 {
        submit_one(&leader, term, request).await.expect("committed");
    }
    assert_eq!(cluster.network.n_chunks(), 0);
    cluster.start(away).await;
    cluster.assert_converged(leader.snapshot().revision).await;
    assert!(cluster.network.n_chunks() > 0, "it came by entries");

    // The follower then continues with entries and survives a restart.
    submit_one(&leader, term, 1_000).await.expect("committed");
    cluster.assert_converged(leader.snapshot().revision).await;
    cluster.kill(away);
    cluster.start(away).await;
    cluster.assert_converged(leader.snapshot().revision).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_comes_back_does_not_disturb_the_leader() {
    let (cluster, term) = TestCluster::with_voters(3, 8, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    submit_one(&leader, term, 1).await.expect("committed");
    let raft_term = leader.raft_term();
    let away = &cluster.stores[&node(3)];
    cluster.network.isolate(away.node(), &cluster.ids());
    tokio::time::sleep(Duration::from_secs(10)).await;
    let n_pre_votes =
        cluster.network.trace().iter().filter(|line| line.contains("pre-vote")).count();
    assert!(n_pre_votes > 3, "it asked {n_pre_votes} times only");
    assert_eq!(away.raft_term(), raft_term, "a failed pre-vote must not start a new term");

    cluster.network.heal();
    submit_one(&leader, term, 2).await.expect("committed");
    cluster.assert_converged(leader.snapshot().revision).await;
    assert_eq!(leader.raft_term(), raft_term);
    assert_eq!(*leader.leadership().borrow(), Leadership::Leader);
}

#[tokio::test(start_paused = true)]
async fn leadership_is_handed_over_at_once() {
    let (cluster, term) = TestCluster::with_voters(3, 9, Compaction::default()).await;
    let old = cluster.wait_for_leader_except(&[]).await;
    submit_one(&old, term, 1).await.expect("committed");
    let start = tokio::time::Instant::now();
    old.transfer_leadership(node(2), TIMEOUT).await.expect("handed over");
    assert!(start.elapsed() < Duration::from_millis(200), "took {:?}", start.elapsed());
    let new = &cluster.stores[&node(2)];
    assert_eq!(*new.leadership().borrow(), Leadership::Leader);
    let term = new.take_over(TIMEOUT).await.expect("takes over");
    assert_eq!(submit_one(new, term, 1).await, Ok(JobId(1)));
    let error = old.propose(submit_command(term, 2), TIMEOUT).await.expect_err("gave way");
    assert_eq!(error, ProposeError::NotLeader { leader: Some(node(2)) });
}

#[tokio::test(start_paused = true)]
async fn leadership_is_not_transferred_to_an_unresponsive_member() {
    let (cluster, term) = TestCluster::with_voters(3, 9, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    let other = cluster.stores.keys().copied().find(|id| *id != leader.node()).expect("of three");
    leader.check_can_lead(other).expect("it answers");
    // The member has answered the last heartbeat, so it still looks alive.
    cluster.network.isolate(other, &cluster.ids());
    let error = leader.transfer_leadership(other, TIMEOUT).await.expect_err("it is away");
    let text = format!("node {other} cannot lead: it does not answer");
    assert_eq!(error.to_string(), text);
    let error = leader.transfer_leadership(node(7), TIMEOUT).await.expect_err("nobody");
    assert!(matches!(error, StoreError::NotEligible { .. }), "{error}");
    // The leader is unchanged.
    submit_one(&leader, term, 1).await.expect("committed");
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_failed_disk_is_replaced() {
    let (cluster, term) = TestCluster::with_voters(3, 10, Compaction::default()).await;
    let old = cluster.wait_for_leader_except(&[]).await;
    submit_one(&old, term, 1).await.expect("committed");
    cluster.disks[&old.node()].fail_syncs(true);
    let error = old.propose(submit_command(term, 2), TIMEOUT).await.expect_err("fails");
    assert!(matches!(error, ProposeError::Storage { .. }), "{error:?}");
    let new = cluster.wait_for_leader_except(&[old.node()]).await;
    let term = new.take_over(TIMEOUT).await.expect("takes over");
    assert_eq!(submit_one(&new, term, 1).await, Ok(JobId(1)));
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_all_at_once_keeps_everything() {
    let (mut cluster, term) = TestCluster::with_voters(3, 11, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    for request in 0..10 {
        submit_one(&leader, term, request).await.expect("committed");
    }
    for id in cluster.ids() {
        cluster.kill(id);
    }
    for id in cluster.ids() {
        cluster.start(id).await;
    }
    let leader = cluster.wait_for_leader_except(&[]).await;
    let term = leader.take_over(TIMEOUT).await.expect("takes over");
    assert_eq!(submit_one(&leader, term, 9).await, Ok(JobId(10)));
    cluster.assert_converged(leader.snapshot().revision).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_for_another_node_or_of_another_version_is_refused() {
    use gantry_store::formats::{
        RaftAnswer, RaftCall, RaftRequest, VoteCall, VoteRepr, WIRE_VERSION,
    };
    let (cluster, _) = TestCluster::with_voters(1, 12, Compaction::default()).await;
    let store = &cluster.stores[&node(1)];
    let vote = VoteRepr { term: 99, node: node(2), committed: false };
    let call = RaftCall::Vote(VoteCall { vote, last: None, leadership_transfer_from: None });
    for (version, to) in [(WIRE_VERSION, node(9)), (WIRE_VERSION + 1, node(1))] {
        let request = RaftRequest { version, from: node(2), to, generation: 0, call: call.clone() };
        let reply = store.handle(request).await;
        assert!(matches!(reply.answer, RaftAnswer::Refused { .. }), "{reply:?}");
    }
    assert!(store.raft_term() < 99);
}

/// The first entries of a cluster say that its founder is the only voter.
#[tokio::test(start_paused = true)]
async fn founder_that_rejoins_does_not_lead_with_a_partial_log() {
    let (mut cluster, _) = TestCluster::with_voters(2, 31, Compaction::default()).await;
    let founder = node(1);
    let other = node(2);
    let first = cluster.stores[&founder].clone();
    first.transfer_leadership(other, TIMEOUT).await.expect("the other leads");
    let leader = cluster.wait_for_leader_except(&[founder]).await;
    let term = leader.take_over(TIMEOUT).await.expect("takes over");
    leader.change_voters([other].into(), TIMEOUT).await.expect("the founder votes no more");
    leader.remove_learner(founder, TIMEOUT).await.expect("nor does it hold the log");
    for request in 0..50 {
        submit_one(&leader, term, request).await.expect("committed");
    }
    cluster.kill(founder);
    cluster.start_on_empty_disk(founder).await;

    // The founder receives the first entries and is then cut off.
    cluster.network.cut_after(founder, 3);
    leader.add_learner(founder, TIMEOUT).await.expect_err("it is cut off");
    assert!(cluster.stores[&founder].is_initialised());
    for restarts in [false, true] {
        if restarts {
            cluster.kill(founder);
            cluster.start(founder).await;
        }
        tokio::time::sleep(TIMEOUT).await;
        let role = *cluster.stores[&founder].leadership().borrow();
        assert!(matches!(role, Leadership::Follower { .. }), "restarts: {restarts}, {role:?}");
    }
    leader.change_voters([founder, other].into(), TIMEOUT).await.expect_err("it has a part only");

    // With the complete log the founder votes: the election after the restart needs both nodes.
    cluster.network.heal();
    leader.add_learner(founder, TIMEOUT).await.expect("catches up");
    leader.change_voters([founder, other].into(), TIMEOUT).await.expect("it votes");
    cluster.kill(other);
    cluster.start(other).await;
    cluster.wait_for_leader_except(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn dead_learner_does_not_block_membership_changes() {
    let (mut cluster, _) = TestCluster::with_voters(3, 32, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[node(3)]).await;
    leader.change_voters([node(1), node(2)].into(), TIMEOUT).await.expect("it votes no more");
    leader.remove_learner(node(3), TIMEOUT).await.expect("nor does it hold the log");
    cluster.kill(node(3));
    cluster.start_on_empty_disk(node(3)).await;
    cluster.network.cut_after(node(3), 3);
    let start = tokio::time::Instant::now();
    leader.add_learner(node(3), 100 * TIMEOUT).await.expect_err("it is gone");
    assert!(start.elapsed() < TIMEOUT, "{:?}", start.elapsed());
    leader.remove_learner(node(3), TIMEOUT).await.expect("it can be taken out at once");
}
