//! Migrates an instance in a cluster of three nodes, and finds it again after a restart.

use gantry_embed::model::errors::FaultCode;
use gantry_embed::prelude::*;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let cluster = EmbeddedCluster::builder(directory.path()).with_nodes(3).start().await?;
    let client = cluster.client();

    let db1: InstanceName = "db1".parse()?;
    let create = InstanceCreate::new(db1.clone(), DiskTemplate::FakeMirrored)
        .on_node("node2".parse()?)
        .with_secondary("node3".parse()?)
        .with_disk(DiskRequest::new(MiB(64)))
        .with_memory(MiB(32))
        .with_os("debian");
    client.execute(create.clone()).await?;
    client.execute(InstanceMigrate::new(db1.clone())).await?;

    let error = client.execute(create).await.expect_err("the name is taken");
    let fault = error.fault().ok_or("the cluster did not answer")?;
    assert_eq!(fault.code, FaultCode::AlreadyExists);
    println!("{error}: {}", fault.one_line());

    cluster.shutdown().await?;
    let cluster = EmbeddedCluster::builder(directory.path()).start().await?;
    let instance: InstanceView = cluster.client().get("db1").await?;
    assert_eq!(instance.primary_node.as_str(), "node3");
    assert_eq!(instance.status, Some(InstanceStatus::Running));

    cluster.client().execute(InstanceRemove::new(db1)).await?;
    Ok(cluster.shutdown().await?)
}

#[test]
fn the_program_runs() -> Result<(), Box<dyn std::error::Error>> {
    main()
}
