//! Tests of automatic repairs.

use gantry_model::opcodes::{NodeSetParams, TagsSet};
use gantry_model::tags::TagObject;
use gantry_model::units::Millis;
use gantry_model::workflows::{
    AbortMode, JobDefaults, RepairPreview, RepairSpec, WorkflowPreview, WorkflowSpec,
    WorkflowStatus,
};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster, ops};

use super::fixture::{
    SECOND, THIRD, count_workflow_jobs, expect_status, log_text, primary_of, start,
    with_three_voters,
};

const PREFIX: &str = "ganeti:watcher:autorepair:";

fn spec(is_continuous: bool) -> WorkflowSpec {
    WorkflowSpec::Repair(RepairSpec { job_delay: Millis(10_000), is_continuous })
}

fn web1() -> TagObject {
    TagObject::Instance(ops::instance_name("web1"))
}

async fn add_tag(cluster: &SimCluster, object: TagObject, suffix: &str) {
    cluster.client().run_ok(TagsSet { object, tags: vec![format!("{PREFIX}{suffix}")] }).await;
}

async fn set_drained(cluster: &SimCluster, drained: bool) {
    let op =
        NodeSetParams { drained: Some(drained), auto_promote: true, ..ops::modify_node(SECOND) };
    cluster.client().run_ok(op).await;
}

/// `web1` runs on a drained node, and so needs the repair `migrate`.
async fn with_broken_instance() -> SimCluster {
    let cluster = SimCluster::new(1, 3).await;
    cluster.client().run_ok(ops::mirrored(ops::create("web1", SECOND), THIRD)).await;
    set_drained(&cluster, true).await;
    // The repair is needed only once the node has reported that the replicas are in sync.
    for _ in 0..60 {
        if !preview(&cluster).await.states.is_empty() {
            return cluster;
        }
        cluster.client().run_ok(ops::delay(1_000)).await;
    }
    panic!("web1 needs no repair")
}

async fn preview(cluster: &SimCluster) -> RepairPreview {
    match cluster.client().preview_workflow(spec(false)).await.expect("answered") {
        WorkflowPreview::Repair(preview) => preview,
        other => panic!("{other:?}"),
    }
}

/// Makes one pass, and returns its log.
async fn run_pass(cluster: &SimCluster) -> String {
    let workflow = start(cluster, spec(false)).await;
    log_text(&expect_status(cluster, workflow, WorkflowStatus::Succeeded).await)
}

fn web1_tags(cluster: &SimCluster) -> Vec<String> {
    cluster.state().find_instance("web1").expect("it exists").tags.clone()
}

fn has_only_tag_with(cluster: &SimCluster, part: &str) -> bool {
    matches!(web1_tags(cluster).as_slice(), [tag] if tag.contains(part))
}

#[test]
fn an_instance_is_repaired_only_once_a_tag_allows_it() {
    simulate(async {
        let cluster = with_broken_instance().await;
        assert_eq!(run_pass(&cluster).await, "Not repairing web1: no tag allows it");
        add_tag(&cluster, TagObject::Cluster, "fix-storage").await;
        add_tag(&cluster, TagObject::Cluster, "suspend:0").await;
        assert!(run_pass(&cluster).await.contains(":enoperm:"));
        assert!(!run_pass(&cluster).await.contains(">>>"));
        add_tag(&cluster, web1(), "migrate").await;
        assert!(run_pass(&cluster).await.contains("Executing migrate repair on web1"));
        cluster.wait_until_idle().await;
        assert!(run_pass(&cluster).await.contains(":success:"));
        assert_eq!(primary_of(&cluster, "web1"), ops::node_name(THIRD));
        assert_eq!(web1_tags(&cluster).len(), 2);
        let tags = cluster.state().cluster.as_ref().expect("it exists").tags.clone();
        assert_eq!(tags, [format!("{PREFIX}fix-storage")]);
    });
}

#[test]
fn a_queued_repair_does_nothing_if_its_cause_is_gone_and_is_not_tried_again() {
    simulate(async {
        let cluster = with_broken_instance().await;
        add_tag(&cluster, TagObject::Cluster, "migrate").await;
        run_pass(&cluster).await;
        set_drained(&cluster, false).await;
        cluster.wait_until_idle().await;
        assert!(run_pass(&cluster).await.contains(":failure:"));
        set_drained(&cluster, true).await;
        assert_eq!(run_pass(&cluster).await, "");
        assert_eq!(primary_of(&cluster, "web1"), ops::node_name(SECOND));
    });
}

#[test]
fn the_result_of_an_archived_repair_is_recorded() {
    simulate(async {
        let cluster = with_broken_instance().await;
        add_tag(&cluster, TagObject::Cluster, "migrate").await;
        run_pass(&cluster).await;
        cluster.wait_until_idle().await;
        cluster.client().auto_archive(None).await.expect("archives");
        assert_eq!(count_workflow_jobs(&cluster), 0);
        run_pass(&cluster).await;
        assert!(has_only_tag_with(&cluster, ":success:"), "{:?}", web1_tags(&cluster));
    });
}

#[test]
fn an_instance_with_unclear_tags_fails_the_pass_but_others_are_repaired() {
    simulate(async {
        let cluster = with_broken_instance().await;
        cluster.client().run_ok(ops::create("unclear", THIRD)).await;
        let unclear = TagObject::Instance(ops::instance_name("unclear"));
        add_tag(&cluster, unclear.clone(), "pending:migrate:a:1:2").await;
        add_tag(&cluster, unclear, "pending:migrate:b:1:3").await;
        add_tag(&cluster, TagObject::Cluster, "migrate").await;
        let workflow = start(&cluster, spec(false)).await;
        let record = expect_status(&cluster, workflow, WorkflowStatus::Failed).await;
        assert!(log_text(&record).contains("Instance unclear: it has two pending repairs"));
        assert!(has_only_tag_with(&cluster, ":pending:"));
    });
}

#[test]
fn a_preview_changes_nothing() {
    simulate(async {
        let cluster = with_broken_instance().await;
        add_tag(&cluster, TagObject::Cluster, "migrate").await;
        let last_job = cluster.state().last_job;
        let lines = preview(&cluster).await.lines;
        assert!(lines.iter().any(|line| line.contains("OP_INSTANCE_MIGRATE")), "{lines:?}");
        assert_eq!(cluster.state().last_job, last_job);
    });
}

#[test]
fn a_continuous_repair_survives_a_restart_of_the_master_and_repairs_once() {
    simulate(async {
        let mut cluster = SimCluster::new(1, 3).await;
        cluster.client().run_ok(ops::mirrored(ops::create("web1", SECOND), THIRD)).await;
        add_tag(&cluster, TagObject::Cluster, "migrate").await;
        start(&cluster, spec(true)).await;
        set_drained(&cluster, true).await;
        cluster.wait_until("the repair", |cluster| count_workflow_jobs(cluster) > 0).await;
        cluster.restart(MachineNumber(1)).await;
        cluster.wait_until("its result", |cluster| has_only_tag_with(cluster, ":success:")).await;
        assert_eq!(primary_of(&cluster, "web1"), ops::node_name(THIRD));
        // The migration, its pending tag and its result tag.
        assert_eq!(count_workflow_jobs(&cluster), 3);
    });
}

#[test]
fn a_continuous_repair_of_a_healthy_cluster_records_nothing_and_excludes_a_second_one() {
    simulate(async {
        let cluster = with_three_voters().await;
        let workflow = start(&cluster, spec(true)).await;
        let client = cluster.client();
        let serial = cluster.state().workflows[&workflow].serial;
        client.run_ok(ops::delay(100_000)).await;
        assert_eq!(cluster.state().workflows[&workflow].serial, serial);
        assert!(client.start_workflow(spec(false), JobDefaults::default()).await.is_err());
        client.abort_workflow(workflow, AbortMode::Orderly).await.expect("aborts");
        expect_status(&cluster, workflow, WorkflowStatus::Aborted).await;
    });
}
