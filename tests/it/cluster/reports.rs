//! Tests of what the master learns from node reports: free memory and instance status.

use std::time::Duration;

use gantry_model::errors::FaultCode;
use gantry_model::opcodes::{InstanceCreate, JobStatus};
use gantry_model::query::{Cell, Resource};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};
use serde_json::json;

const FIRST: MachineNumber = MachineNumber(1);
const SECOND: MachineNumber = MachineNumber(2);

/// An instance with 20 GiB of memory. Each node has 48 GiB free, so two of these fit.
fn create_large(name: &str) -> InstanceCreate {
    let mut op = ops::create(name, SECOND);
    op.beparams.minmem = Some(20 * 1024);
    op.beparams.maxmem = Some(20 * 1024);
    op
}

/// Returns the free memory of both nodes, in MiB.
async fn query_free_memory(cluster: &SimCluster) -> Vec<Cell> {
    let table = cluster.client().query(Resource::Node, &["mfree"], &[]).await.expect("a table");
    table.rows.into_iter().flatten().collect()
}

// covers: I1 I5
#[test]
fn a_node_does_not_overcommit_its_memory() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        for name in ["web1", "web2"] {
            cluster.client().run_ok(create_large(name)).await;
        }
        let end = cluster.client().submit_and_wait(create_large("web3")).await;
        assert_eq!(end.status, JobStatus::Error);
        let fault = end.fault.expect("it says why");
        assert_eq!(fault.code, FaultCode::InsufficientResources, "{fault:?}");
        assert_eq!(query_free_memory(&cluster).await[1], Cell::Value(json!(8 * 1024)));
        cluster.client().run_ok(ops::shutdown("web1")).await;
        cluster.client().run_ok(create_large("web3")).await;
        let end = cluster.client().submit_and_wait(ops::startup("web1")).await;
        assert_eq!(end.status, JobStatus::Error);
    });
}

#[test]
fn a_new_master_lists_the_nodes_that_have_not_reported_yet() {
    simulate(async {
        let mut cluster = SimCluster::new(2, 2).await;
        cluster.crash(FIRST);
        cluster.restart(FIRST).await;
        let unheard = || async {
            cluster.client().query_cluster().await.expect("it answers").unreported_nodes
        };
        while !unheard().await.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(
            query_free_memory(&cluster).await,
            [json!(48 * 1024), json!(48 * 1024)].map(Cell::Value)
        );

        cluster.crash(SECOND);
        cluster.crash(FIRST);
        cluster.restart(FIRST).await;
        let unheard = || async {
            cluster.client().query_cluster().await.expect("it answers").unreported_nodes
        };
        assert!(unheard().await.contains(&"node2.example".to_owned()));
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(unheard().await, Vec::<String>::new(), "it is dead");
    });
}

#[test]
fn a_new_master_shows_the_last_known_status_and_its_age() {
    simulate(async {
        let mut cluster = SimCluster::new(2, 2).await;
        cluster.client().run_ok(ops::create("web1", SECOND)).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.crash(SECOND);
        cluster.crash(FIRST);
        cluster.restart(FIRST).await;
        for (status, is_old) in [("running", true), ("ERROR_nodedown", false)] {
            let table = cluster
                .client()
                .query(Resource::Instance, &["status"], &[])
                .await
                .expect("a table");
            assert_eq!(table.rows, [[Cell::Value(json!(status))]]);
            assert_eq!(table.caveat.is_some_and(|text| text.contains(" s ago")), is_old);
            tokio::time::sleep(Duration::from_secs(11)).await;
        }
    });
}
