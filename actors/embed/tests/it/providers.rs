//! Tests of clusters with the example's hypervisor and storage, and of nodes that lack them.

use std::path::Path;
use std::time::Duration;

use gantry_embed::ClusterBuilder;
use gantry_embed::hv::test_guest::TINY_GUEST_IMAGE;
use gantry_embed::model::opcodes::Operation;
use gantry_embed::prelude::*;

use crate::own_backends::paper::Paper;
use crate::own_backends::sparse_files::SparseFiles;

/// Only a failing test waits this long.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(120);

fn with_paper(builder: ClusterBuilder, name: &str) -> ClusterBuilder {
    builder.with_hypervisor_provider(name, |node| Paper::new(node.state_dir.join("run/paper")))
}

fn with_sparse_files(directory: &Path) -> ClusterBuilder {
    let volumes = directory.join("volumes");
    EmbeddedCluster::builder(directory)
        .with_storage_provider("sparse", move |_| SparseFiles::new(volumes.clone()))
}

fn web1() -> InstanceName {
    "web1".parse().expect("a name")
}

fn create_diskless() -> InstanceCreate {
    InstanceCreate::new(web1(), DiskTemplate::Diskless).with_os("debian").without_start()
}

fn create_with_disk(provider: &str) -> InstanceCreate {
    InstanceCreate::new(web1(), DiskTemplate::Ext)
        .on_node("node1".parse().expect("a name"))
        .with_disk(DiskRequest::new(MiB(2)).with_provider(provider))
        .without_start()
}

fn create_with_empty_disk(provider: &str) -> InstanceCreate {
    InstanceCreate { no_install: true, ..create_with_disk(provider) }
}

/// Asserts that the job fails in its checks, before it has changed anything.
async fn assert_refused(cluster: &EmbeddedCluster, op: impl Operation, reason: &str) {
    let error = cluster.client().execute(op).await.map(drop).expect_err("is refused");
    let fault = error.fault().expect("the job has failed");
    assert!(fault.prerequisite && fault.one_line().contains(reason), "{fault:?}");
}

/// A query does not wait for a slow node, so it is repeated until the node has been examined.
async fn wait_for_finding(cluster: &EmbeddedCluster, text: &str) {
    let asking = async {
        loop {
            let report = cluster.client().query_health(None).await.expect("verifies");
            let mut findings = report.parts.iter().flat_map(|part| &part.findings);
            if findings.any(|found| found.object == "node1" && found.problem.text.contains(text)) {
                return;
            }
        }
    };
    tokio::time::timeout(VERIFY_TIMEOUT, asking).await.expect("verify reports it");
}

#[tokio::test]
async fn the_provider_stores_grows_and_removes_the_disk() {
    let directory = tempfile::tempdir().expect("a directory");
    let images = tempfile::tempdir().expect("a directory");
    let image = images.path().join("tiny.img");
    std::fs::write(&image, TINY_GUEST_IMAGE).expect("is written");
    let builder = with_sparse_files(directory.path()).with_image_directory(images.path());
    let cluster = builder.start().await.expect("starts");
    let client = cluster.client();

    let create = create_with_disk("sparse").with_image(&image.display().to_string());
    client.execute(create).await.expect("is created");
    client.execute(InstanceGrowDisk::new(web1(), 0, MiB(1))).await.expect("grows");
    let mut volumes = directory.path().join("volumes").read_dir().expect("exists");
    let volume = volumes.next().expect("has the disk").expect("is listed").path();
    let content = std::fs::read(&volume).expect("is readable");
    assert!(content.starts_with(TINY_GUEST_IMAGE));
    assert_eq!(content.len() as u64, MiB(3).bytes());

    client.execute(InstanceRemove::new(web1())).await.expect("is removed");
    assert!(!volume.exists());
    cluster.shutdown().await.expect("stops");
}

#[tokio::test]
async fn a_creation_that_a_provider_cannot_serve_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let builder = with_paper(with_sparse_files(directory.path()), "paper");
    let cluster = builder.start().await.expect("starts");

    assert_refused(&cluster, create_with_empty_disk("zfs"), "no storage provider zfs").await;
    let create = create_diskless().with_hypervisor_parameter("provider", "stone");
    assert_refused(&cluster, create, "provider stone is not registered").await;
    let create = create_diskless().with_hypervisor_parameter("provider_options", "fast");
    assert_refused(&cluster, create, "paper has no options").await;
    cluster.shutdown().await.expect("stops");
}

#[tokio::test]
async fn a_node_without_the_storage_provider_refuses_a_start_and_is_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = with_sparse_files(directory.path()).start().await.expect("starts");
    cluster.client().execute(create_with_empty_disk("sparse")).await.expect("is created");
    cluster.shutdown().await.expect("stops");

    let cluster = EmbeddedCluster::builder(directory.path()).start().await.expect("starts again");
    assert_refused(&cluster, InstanceStartup::new(web1()), "no storage provider sparse").await;
    wait_for_finding(&cluster, "no storage provider sparse").await;
    cluster.shutdown().await.expect("stops");
}

#[tokio::test]
async fn a_node_without_the_hypervisor_refuses_a_start_and_is_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let builder = || EmbeddedCluster::builder(directory.path());
    let cluster = with_paper(builder(), "paper").start().await.expect("starts");
    cluster.client().execute(create_diskless()).await.expect("is created");
    cluster.shutdown().await.expect("stops");

    let cluster = builder().start().await.expect("starts again");
    assert_refused(&cluster, InstanceStartup::new(web1()), "external is not set up").await;
    wait_for_finding(&cluster, "provider paper is not registered").await;
    cluster.shutdown().await.expect("stops");
}

#[tokio::test]
async fn a_node_does_not_start_with_another_hypervisor_provider() {
    let directory = tempfile::tempdir().expect("a directory");
    let builder = || EmbeddedCluster::builder(directory.path());
    let cluster = with_paper(builder(), "paper").start().await.expect("starts");
    cluster.shutdown().await.expect("stops");

    let error = with_paper(builder(), "stone").start().await.expect_err("is refused");
    assert!(error.to_string().contains("has used the hypervisor provider paper"), "{error}");
}
