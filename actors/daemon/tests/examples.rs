//! Runs the examples and checks their results.

use std::time::Duration;

use gantry_client::views::{GroupView, InstanceStatusView, JobView, NetworkView};
use gantry_client::{Client, ClientConfig};
use gantry_daemon::{DaemonError, NodeOptions, RunningNode, StateDir};

#[path = "../examples/embedded_node.rs"]
mod embedded_node;
#[path = "../../../transport/client/examples/submit_and_watch.rs"]
mod submit_and_watch;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_in_another_program_and_clients_talk_to_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let summary = embedded_node::run(dir.path()).await.expect("runs");
    assert_eq!(summary, "web1.example running");

    // Reuse the state directory for the client example.
    let state_dir = StateDir::new(dir.path().join("state"));
    let listen = Some("127.0.0.1:0".parse().expect("an address"));
    let options = NodeOptions { listen, ..NodeOptions::new(state_dir.clone()) };
    let node = RunningNode::start(options).await.expect("starts again");
    let config = ClientConfig::discover(state_dir.path(), None).await.expect("is there");
    let lines = submit_and_watch::run(config).await.expect("runs");
    let expected = ["job 2: success", "job 3: success", "node \"node1.example\", master: true"];
    assert_eq!(lines, expected);

    // Check that the views that the examples do not use also match the master's columns.
    let config = ClientConfig::discover(state_dir.path(), None).await.expect("is there");
    let client = Client::connect(config).await.expect("connects");
    assert_eq!(client.list::<InstanceStatusView>(&[]).await.expect("fits").len(), 1);
    assert_eq!(client.list::<GroupView>(&[]).await.expect("fits").len(), 1);
    assert!(client.list::<NetworkView>(&[]).await.expect("fits").is_empty());
    assert_eq!(client.get::<JobView>("2").await.expect("fits").summary.len(), 1);
    client.close(Duration::from_secs(1)).await;
    node.run(std::future::ready(())).await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_if_a_task_that_it_needs_panics() {
    let dir = tempfile::tempdir().expect("a directory");
    embedded_node::run(dir.path()).await.expect("runs");
    let listen = Some("127.0.0.1:0".parse().expect("an address"));
    let state_dir = StateDir::new(dir.path().join("state"));
    let options = NodeOptions { listen, ..NodeOptions::new(state_dir) };
    let node = RunningNode::start(options).await.expect("starts again");
    assert!(node.system().inject_task_panic("certificate-renewal"));
    let exit = node.run(std::future::pending()).await;
    assert!(matches!(exit, Err(DaemonError::TaskFailed { name: "certificate-renewal" })));
}
