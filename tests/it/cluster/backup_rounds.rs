//! Tests of scheduled backups.

use std::time::Duration;

use gantry_model::opcodes::{JobStatus, NewJob, OpCode, OpRequest};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster};
use serde_json::{Value, json};

async fn run(cluster: &SimCluster, fields: Value) {
    cluster.client().run_ok(OpRequest::from_ganeti(&fields).expect("an opcode").op).await;
}

/// The successful backup and prune jobs in order: an instance name or "prune" for each.
fn completed_backup_jobs(cluster: &SimCluster) -> Vec<String> {
    let state = cluster.state();
    let done = state.jobs.values().filter(|job| job.status() == JobStatus::Success);
    let name = |op: &OpCode| match op {
        OpCode::BackupCreate(op) => Some(op.instance_name.to_string()),
        OpCode::BackupPrune(_) => Some("prune".to_owned()),
        _ => None,
    };
    done.filter_map(|job| name(&job.ops[0].input.op)).collect()
}

#[test]
fn a_round_backs_up_each_tagged_instance_once_even_if_the_master_restarts() {
    let dir = tempfile::tempdir().expect("made");
    simulate(async {
        let mut cluster = SimCluster::new(1, 1).await;
        let node = cluster.state().node_names.keys().next().cloned();
        for (name, tag) in [("web1", "saved"), ("web2", "other"), ("web3", "saved")] {
            let create = json!({
                "OP_ID": "OP_INSTANCE_CREATE", "instance_name": name, "disk_template": "diskless",
                "no_install": true, "pnode": node, "tags": [tag], "start": false,
            });
            run(&cluster, create).await;
        }
        let now = cluster
            .state()
            .instances
            .values()
            .map(|instance| instance.ctime.0)
            .max()
            .expect("three");
        let minute = (now / 60_000_000 + 2) % 1440;
        let add = json!({
            "OP_ID": "OP_REPOSITORY_SET", "name": "main", "place": dir.path(), "tag": "saved",
            "secrets": { "key": "5e".repeat(32) },
            "schedule": format!("{}:{}", minute / 60, minute % 60),
        });
        run(&cluster, add).await;
        let first = async {
            while completed_backup_jobs(&cluster).is_empty() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(150), first).await.expect("the round begins");
        for _ in 0..2 {
            cluster.crash(MachineNumber(1));
            cluster.restart(MachineNumber(1)).await;
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        let mut done = completed_backup_jobs(&cluster);
        assert_eq!(done.pop().as_deref(), Some("prune"));
        done.sort();
        assert_eq!(done, ["web1", "web3"]);
        assert!(
            cluster
                .state()
                .repositories
                .values()
                .all(|repository| repository.done_until.0 > now + 60_000_000)
        );
    });
}

#[test]
fn a_scheduled_prune_does_nothing_while_a_change_of_the_retention_waits_behind_it() {
    let dir = tempfile::tempdir().expect("made");
    simulate(async {
        let cluster = SimCluster::new(1, 1).await;
        let add = json!({
            "OP_ID": "OP_REPOSITORY_SET", "name": "main", "place": dir.path(),
            "secrets": { "key": "5e".repeat(32) }, "schedule": "@monthly", "keep_last": 1,
        });
        run(&cluster, add).await;
        let prune_and_raise = [
            json!({ "OP_ID": "OP_BACKUP_PRUNE", "scheduled": true }),
            json!({ "OP_ID": "OP_REPOSITORY_SET", "name": "main", "keep_last": 5 }),
        ];
        let ops = prune_and_raise.map(|op| OpRequest::from_ganeti(&op).expect("an opcode"));
        cluster.client().submit(vec![NewJob { ops: ops.into() }]).await.expect("an answer");
        cluster.wait_until_idle().await;
        let state = cluster.state();
        let job = state.jobs.values().find(|job| job.ops.len() == 2).expect("accepted");
        assert_eq!(job.status(), JobStatus::Success);
        let log = format!("{:?}", job.ops[0].log);
        assert!(!log.contains("Pruning"), "{log}");
    });
}
