//! Runs an instance on a hypervisor and a storage backend that are not part of Gantry.

pub(crate) mod paper;
pub(crate) mod sparse_files;

use gantry_embed::hv::test_guest::TINY_GUEST_IMAGE;
use gantry_embed::prelude::*;

use self::paper::Paper;
use self::sparse_files::SparseFiles;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let images = tempfile::tempdir()?;
    let image = images.path().join("tiny.img");
    std::fs::write(&image, TINY_GUEST_IMAGE)?;

    let volumes = directory.path().join("volumes");
    let cluster = EmbeddedCluster::builder(directory.path())
        .with_nodes(2)
        .with_storage_provider("sparse", move |_| SparseFiles::new(volumes.clone()))
        .with_hypervisor_provider("paper", |node| Paper::new(node.state_dir.join("run/paper")))
        .with_image_directory(images.path())
        .start()
        .await?;

    let web1: InstanceName = "web1".parse()?;
    let create = InstanceCreate::new(web1.clone(), DiskTemplate::Ext)
        .on_node("node1".parse()?)
        .with_disk(DiskRequest::new(MiB(8)).with_provider("sparse"))
        .with_image(&image.display().to_string());
    cluster.client().execute(create).await?;

    let failover = InstanceFailover::new(web1.clone()).with_target_node("node2".parse()?);
    cluster.client().execute(failover).await?;
    let instance: InstanceView = cluster.client().get("web1").await?;
    assert_eq!(instance.hypervisor, HypervisorKind::External);
    assert_eq!(instance.primary_node.as_str(), "node2");
    println!("web1 is on {}", instance.primary_node);

    cluster.client().execute(InstanceRemove::new(web1)).await?;
    Ok(cluster.shutdown().await?)
}

#[test]
fn the_program_runs() -> Result<(), Box<dyn std::error::Error>> {
    main()
}
