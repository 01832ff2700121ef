//! Tests for recovering a cluster from a single surviving member.

use std::sync::Arc;
use std::time::Duration;

use gantry_engine::state::{RECOVERY_ID_GAP, STATE_LEVELS};
use gantry_model::ids::NodeUuid;
use gantry_store::disk::{DiskError, FaultyDisk};
use gantry_store::{Compaction, DiskKind, Leadership, SavedState, copy_history};

use crate::cluster::TestCluster;
use crate::fixtures::{TIMEOUT, node, submit_one};

/// Restarts `survivor` as the only member of a new log.
async fn recover(cluster: &mut TestCluster, survivor: NodeUuid) -> SavedState {
    let old = cluster.config(survivor);
    let saved = SavedState::read(&old).expect("its log can be read");
    cluster.disks.insert(survivor, FaultyDisk::in_memory());
    let new = cluster.config(survivor);
    saved.clone().create_log(&new, None).expect("a new log");
    copy_history(&old, &new).expect("copied");
    cluster.start(survivor).await;
    saved
}

#[tokio::test(start_paused = true)]
async fn survivor_keeps_all_its_entries_and_old_voters_stop() {
    for compaction in [Compaction::default(), Compaction { snapshot_interval: 10, keep: 2 }] {
        let (mut cluster, term) = TestCluster::with_voters(3, 3, compaction).await;
        let leader = cluster.wait_for_leader_except(&[]).await;
        for request in 0..25 {
            submit_one(&leader, term, request).await.expect("committed");
        }
        cluster.assert_converged(leader.snapshot().revision).await;
        for id in cluster.ids() {
            cluster.kill(id);
        }
        let saved = recover(&mut cluster, node(1)).await;
        assert_eq!(saved.voters.len(), 3);
        let alone = cluster.wait_for_leader_except(&[]).await;
        let new_term = alone.take_over(TIMEOUT).await.expect("takes over");
        assert!(new_term.0 > term.0 + u64::from(u32::MAX), "nodes would refuse it: {new_term}");
        // Acknowledged jobs are still there, and no job ID is reused.
        let again = submit_one(&alone, new_term, 24).await.expect("answered");
        assert_eq!(again.0, 25);
        let next = submit_one(&alone, new_term, 100).await.expect("committed");
        assert!(next.0 >= 26 + RECOVERY_ID_GAP);

        // Two of the three old voters would be a majority of the old membership.
        for old in [node(2), node(3)] {
            cluster.start(old).await;
        }
        for old in [node(2), node(3)] {
            let store = cluster.stores[&old].clone();
            let mut leadership = store.leadership();
            let stopped = leadership.wait_for(|role| *role == Leadership::Stopped);
            tokio::time::timeout(TIMEOUT, stopped).await.expect("it stops").expect("it is there");
            let reason = store.failure().expect("it says why");
            assert!(reason.contains("recovered without this node"), "{reason}");
        }
        submit_one(&alone, new_term, 101).await.expect("the new one goes on");

        // With empty logs they can join like new nodes.
        for old in [node(2), node(3)] {
            cluster.kill(old);
            cluster.start_on_empty_disk(old).await;
            alone.add_learner(old, TIMEOUT).await.expect("catches up");
        }
        let voters = cluster.ids().into_iter().collect();
        alone.change_voters(voters, TIMEOUT).await.expect("they vote");
        cluster.assert_converged(alone.snapshot().revision).await;
        cluster.kill(node(1));
        cluster.wait_for_leader_except(&[node(1)]).await;
        // After a restart, the survivor is an ordinary member.
        cluster.start(node(1)).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(cluster.stores[&node(1)].failure(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn saved_state_round_trips_and_damage_is_reported() {
    let (cluster, term) = TestCluster::with_voters(1, 4, Compaction::default()).await;
    let leader = cluster.wait_for_leader_except(&[]).await;
    submit_one(&leader, term, 1).await.expect("committed");
    let saved = leader.export();
    let document = saved.to_document().expect("encodes");
    assert!(document.starts_with(b"gantry state 1: cluster "));
    let read = SavedState::from_document(&document, STATE_LEVELS).expect("reads it");
    assert_eq!((read.last, &read.state), (saved.last, &saved.state));
    let mut damaged = document.to_vec();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    let later = b"gantry state 2: whatever\n".to_vec();
    for (bytes, is_unknown) in
        [(damaged, false), (b"PK\x03\x04\n".to_vec(), false), (Vec::new(), false), (later, true)]
    {
        let error = SavedState::from_document(&bytes, STATE_LEVELS).expect_err("refused");
        match error {
            DiskError::UnknownVersion { .. } => assert!(is_unknown),
            error => assert!(matches!(error, DiskError::Corrupt { .. }) && !is_unknown, "{error}"),
        }
    }
    // A log can only be created for a node that is in the saved cluster.
    let empty = DiskKind::Backend(Arc::new(FaultyDisk::in_memory()));
    let unknown_node =
        gantry_store::StoreConfig { node: node(9), disk: empty, ..cluster.config(node(1)) };
    read.create_log(&unknown_node, None).expect_err("no node of the cluster");
}
