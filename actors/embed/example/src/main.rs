//! Starts a cluster, creates an instance and follows the events until its guest runs.

use gantry_embed::prelude::*;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let cluster = EmbeddedCluster::builder(directory.path()).start().await?;
    let mut events = cluster.client().watch_events().await?;

    let create = InstanceCreate::new("web1".parse()?, DiskTemplate::Fake)
        .with_disk(DiskRequest::new(MiB(64)))
        .with_os("debian");
    let nodes: Vec<NodeName> = cluster.client().execute(create).await?;
    println!("web1 was created on {}", nodes[0]);

    loop {
        let event = events.next().await?;
        println!("{:?}", event.what);
        if let EventKind::Guest { cause: TransitionCause::Started, .. } = event.what {
            return Ok(cluster.shutdown().await?);
        }
    }
}

#[test]
fn the_program_runs() -> Result<(), Box<dyn std::error::Error>> {
    main()
}
