//! Connects to a running cluster, submits two jobs at once, waits for both, and lists the nodes.
//!
//! ```text
//! cargo run -p gantry-client --example submit_and_watch -- /var/lib/gantry
//! cargo run -p gantry-client --example submit_and_watch -- /var/lib/gantry node2.example:1811
//! ```
//!
//! The state directory holds the credentials and the daemon's address. The optional second argument
//! selects another node of the cluster; the result is the same.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use gantry_client::views::NodeView;
use gantry_client::{Client, ClientConfig};
use gantry_model::ids::JobId;
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest, TestDelay};
use gantry_model::query::DisplayedRole;
use gantry_model::units::Millis;

/// How long closing the connection may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::main(flavor = "current_thread")]
#[cfg_attr(test, expect(dead_code, reason = "a test calls run"))]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let state_dir = PathBuf::from(args.next().ok_or("which state directory?")?);
    let config = ClientConfig::discover(&state_dir, args.next().as_deref()).await?;
    for line in run(config).await? {
        println!("{line}");
    }
    Ok(())
}

/// Runs the example, and returns the lines to print.
pub(crate) async fn run(config: ClientConfig) -> Result<Vec<String>, Box<dyn Error>> {
    let client = Client::connect(config).await?;
    let delay = TestDelay { duration: Millis(20).into(), ..TestDelay::default() };
    let job = NewJob { ops: vec![OpRequest::from(delay)] };
    // Both jobs share one message and one flush of the log. If the reply is lost, the client
    // retries with the same request id, so no job is created twice.
    let answers = client.submit(vec![job.clone(), job]).await?;
    let jobs = answers.into_iter().collect::<Result<Vec<JobId>, _>>()?;
    let ended = try_join_all(jobs.iter().map(|job| wait_for_job(&client, *job))).await?;
    let mut lines: Vec<String> =
        jobs.iter().zip(ended).map(|(job, status)| format!("job {job}: {status}")).collect();
    for node in client.list::<NodeView>(&[]).await? {
        let is_master = node.role == DisplayedRole::Master;
        lines.push(format!("node {:?}, master: {is_master}", node.name.as_str()));
    }
    client.close(CLOSE_TIMEOUT).await;
    Ok(lines)
}

/// Waits for a job to end. The stream survives a master failover.
async fn wait_for_job(client: &Client, job: JobId) -> Result<JobStatus, Box<dyn Error>> {
    let changes = client.watch(job).into_stream();
    let last = changes.try_fold(None, |_, change| async move { Ok(Some(change.status)) }).await?;
    Ok(last.ok_or("a job without any state")?)
}
