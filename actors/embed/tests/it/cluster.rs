//! Tests of creating, using, stopping and reopening an embedded cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use gantry_embed::DaemonError;
use gantry_embed::daemon::StateDirError;
use gantry_embed::model::errors::FaultCode;
use gantry_embed::prelude::*;

/// Only a failing test waits this long.
const EVENT_TIMEOUT: Duration = Duration::from_secs(120);

/// A query that was forwarded to a hung master is repeated after this time.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

fn web1() -> InstanceName {
    "web1".parse().expect("a name")
}

fn create_web1() -> InstanceCreate {
    InstanceCreate::new(web1(), DiskTemplate::Diskless).with_os("debian").with_memory(MiB(16))
}

#[tokio::test]
async fn the_events_show_the_job_the_new_instance_and_its_guest() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = EmbeddedCluster::builder(directory.path()).start().await.expect("starts");
    let mut events = cluster.client().watch_events().await.expect("watches");

    let nodes = cluster.client().execute(create_web1()).await.expect("is created");
    assert_eq!(nodes, [cluster.nodes()[0].name.clone()]);

    let mut has_job = false;
    let mut has_change = false;
    loop {
        let event = tokio::time::timeout(EVENT_TIMEOUT, events.next()).await.expect("in time");
        match event.expect("none is missed").what {
            EventKind::Job { .. } => has_job = true,
            EventKind::Change { .. } => has_change = true,
            EventKind::Guest { instance, cause, .. } => {
                assert_eq!((instance.as_str(), cause), ("web1", TransitionCause::Started));
                break;
            }
        }
    }
    assert!(has_job && has_change);
    cluster.shutdown().await.expect("stops");
}

#[tokio::test]
async fn a_failed_job_returns_its_fault() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = EmbeddedCluster::builder(directory.path()).start().await.expect("starts");
    cluster.client().execute(create_web1()).await.expect("is created");

    let error = cluster.client().execute(create_web1()).await.expect_err("exists");
    assert!(matches!(error, OperationError::Failed { .. }), "{error:?}");
    assert_eq!(error.fault().map(|fault| fault.code), Some(FaultCode::AlreadyExists));
    cluster.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reopened_cluster_has_its_instances_and_can_get_more_nodes() {
    let directory = tempfile::tempdir().expect("a directory");
    let builder = || EmbeddedCluster::builder(directory.path());
    let cluster = builder().with_nodes(2).start().await.expect("starts");
    let first_nodes = cluster.nodes().to_vec();
    let create = create_web1().on_node(first_nodes[1].name.clone());
    cluster.client().execute(create).await.expect("is created");
    cluster.shutdown().await.expect("stops");

    let cluster = builder().with_nodes(3).start().await.expect("starts again");
    assert_eq!(cluster.nodes()[..2], first_nodes[..]);
    assert_eq!(cluster.client().list::<NodeView>(&[]).await.expect("lists").len(), 3);
    let instance: InstanceView = cluster.client().get("web1").await.expect("is known");
    assert_eq!(instance.primary_node, first_nodes[1].name);
    assert_eq!(instance.status, Some(InstanceStatus::Running));
    cluster.shutdown().await.expect("stops");
}

#[tokio::test]
async fn a_directory_in_use_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = EmbeddedCluster::builder(directory.path()).start().await.expect("starts");

    let error = EmbeddedCluster::builder(directory.path()).start().await.expect_err("in use");
    assert!(matches!(error, DaemonError::StateDir(StateDirError::InUse { .. })), "{error:?}");
    cluster.client().query_cluster().await.expect("the first one still answers");
    cluster.shutdown().await.expect("stops");
}

#[tokio::test]
async fn the_hook_has_seen_a_node_when_the_start_returns() {
    let directory = tempfile::tempdir().expect("a directory");
    let started = Arc::new(Mutex::new(Vec::new()));
    let seen_by_hook = Arc::clone(&started);
    let builder = EmbeddedCluster::builder(directory.path()).on_node_start(move |node| {
        seen_by_hook.lock().expect("no panic").push(node.file().name.to_string());
    });

    // Spawning also shows that the future can move between threads.
    let cluster =
        gantry_tasks::spawn_once(builder.start()).await.expect("no panic").expect("starts");
    assert_eq!(*started.lock().expect("no panic"), ["node1"]);
    cluster.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_control_thread_hangs_is_replaced() {
    let directory = tempfile::tempdir().expect("a directory");
    let systems = Arc::new(Mutex::new(BTreeMap::new()));
    let seen_by_hook = Arc::clone(&systems);
    let builder = EmbeddedCluster::builder(directory.path()).on_node_start(move |node| {
        let mut systems = seen_by_hook.lock().expect("no panic");
        systems.insert(node.file().name.clone(), node.system().clone());
    });
    let cluster = builder.with_nodes(3).start().await.expect("starts");
    let three_voters = async {
        loop {
            let info = cluster.client().query_cluster().await.expect("answers");
            if info.raft_members.voters.len() == 3 {
                return info.master.name;
            }
        }
    };
    let master = tokio::time::timeout(EVENT_TIMEOUT, three_voters).await.expect("all nodes vote");
    let other = cluster.nodes().iter().find(|node| node.name != master).expect("there are three");
    let client = Client::discover(&other.state_dir, None).await.expect("connects");

    let (release, released) = mpsc::channel::<()>();
    let mut systems = std::mem::take(&mut *systems.lock().expect("no panic"));
    drop(systems[&master].spawn_task(async move {
        let _sender_dropped = released.recv();
    }));
    systems.clear();
    let takeover = async {
        loop {
            let answer = tokio::time::timeout(QUERY_TIMEOUT, client.query_cluster()).await;
            if matches!(answer, Ok(Ok(info)) if info.master.name != master) {
                return;
            }
        }
    };
    tokio::time::timeout(EVENT_TIMEOUT, takeover).await.expect("another node becomes the master");

    drop(release);
    client.close(QUERY_TIMEOUT).await;
    cluster.shutdown().await.expect("stops");
}
