//! Load generators that submit jobs continuously.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::bail;
use gantry_client::Client;
use gantry_model::errors::FaultCode;
use gantry_model::ids::JobId;
use gantry_model::opcodes::NewJob;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::daemon_fixture::no_op;

/// The delay after the queue was full. A few hundred jobs finish in this time.
const QUEUE_FULL_DELAY: Duration = Duration::from_millis(100);

/// A submission that was acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) submitted_at: Instant,
    pub(crate) acked_at: Instant,
    pub(crate) job: JobId,
}

/// A group of running submitter tasks.
pub(crate) struct Submitters {
    stop_flag: Arc<AtomicBool>,
    acks: Arc<Mutex<Vec<Ack>>>,
    tasks: Vec<JoinHandle<anyhow::Result<()>>>,
}

impl Submitters {
    /// Starts `n` submitters that share one connection.
    pub(crate) fn start(client: &Client, n: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acks = Arc::new(Mutex::new(Vec::new()));
        let start = || {
            gantry_tasks::spawn_once(submit_until_stopped(
                client.clone(),
                Arc::clone(&stop),
                Arc::clone(&acks),
            ))
        };
        let tasks = (0..n).map(|_| start()).collect();
        Self { stop_flag: stop, acks, tasks }
    }

    /// Stops the submitters and returns the acknowledgements in the order of their arrival.
    pub(crate) async fn stop(self) -> anyhow::Result<Vec<Ack>> {
        self.stop_flag.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await??;
        }
        Ok(std::mem::take(&mut *self.acks.lock()))
    }
}

async fn submit_until_stopped(
    client: Client,
    stop: Arc<AtomicBool>,
    acks: Arc<Mutex<Vec<Ack>>>,
) -> anyhow::Result<()> {
    while !stop.load(Ordering::Relaxed) {
        let submitted_at = Instant::now();
        let ids = match client.submit(vec![NewJob { ops: vec![no_op()] }]).await {
            // Submissions outpace the jobs, so the load is at its maximum.
            Err(error) if error.fault().is_some_and(|fault| fault.code == FaultCode::QueueFull) => {
                tokio::time::sleep(QUEUE_FULL_DELAY).await;
                continue;
            }
            ids => ids?,
        };
        let [Ok(job)] = ids.as_slice() else { bail!("the job was refused: {ids:?}") };
        let ack = Ack { submitted_at, acked_at: Instant::now(), job: *job };
        acks.lock().push(ack);
    }
    Ok(())
}

/// Returns the longest gap between acknowledgements, among the gaps that end after `from`.
pub(crate) fn longest_gap_ms(acks: &[Ack], from: Instant) -> f64 {
    let pairs = acks.windows(2).map(|pair| (pair[0].acked_at, pair[1].acked_at));
    let gaps = pairs.filter(|(_, end)| *end > from).map(|(start, end)| end - start);
    gaps.max().map_or(f64::NAN, |gap| gap.as_secs_f64() * 1e3)
}
