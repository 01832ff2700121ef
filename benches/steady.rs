//! Checks that the master stays in office under full job load while its disk is saturated.
//!
//! Three voters share one disk. Clients continuously submit jobs through a node that is not the
//! master, while a thread writes and flushes large blocks next to the Raft logs. The master term
//! must not change.

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use tokio::time::Instant;

use crate::daemon_fixture::block_on;
use crate::harness::{Budget, Figure, Options, percentile};
use crate::submitters::{Submitters, longest_gap_ms};
use crate::voters_fixture::VoterCluster;

const VOTERS: usize = 3;
const SUBMITTERS: usize = 16;
/// The duration of the load, in seconds.
const SECONDS: usize = 600;
/// The size of each write of the background thread.
const BLOCK_BYTES: usize = 4 << 20;
/// Blocks written before the thread rewinds the file. Together they exceed a disk's write cache.
const BLOCKS_MAX: u64 = 256;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let cluster = VoterCluster::start(VOTERS).await?;
        let first_client = cluster.connect_to(0).await?;
        let entry_node = cluster.next_member(cluster.find_master(&first_client).await?);
        let client = cluster.connect_to(entry_node).await?;
        let before = client.query_cluster().await?.term;
        let hog = DiskHog::start(cluster.dir().join("hog"))?;
        let started_at = Instant::now();
        let submitters = Submitters::start(&client, SUBMITTERS);
        let seconds = u64::try_from(options.repeats(SECONDS))?;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let acks = submitters.stop().await?;
        let elapsed_s = started_at.elapsed().as_secs_f64();
        let mib = hog.stop()?;
        let after = client.query_cluster().await?.term;
        let latencies: Vec<f64> =
            acks.iter().map(|ack| (ack.acked_at - ack.submitted_at).as_secs_f64() * 1e3).collect();
        // A master term is identified by the index of its first log entry.
        let changed = f64::from(u8::from(before != after));
        let figure = |label: &str, unit, value| Figure::without_peer(label, unit, value);
        Ok(vec![
            Figure::without_peer(format!("another master term within {seconds} s"), "", changed)
                .with_budget(Budget::Max(0.0)),
            figure("jobs acknowledged", "jobs/s", acks.len() as f64 / elapsed_s),
            figure("submit to acknowledged, p50", "ms", percentile(&latencies, 50)),
            figure("submit to acknowledged, p99", "ms", percentile(&latencies, 99)),
            figure("longest time without an answer", "ms", longest_gap_ms(&acks, started_at)),
            figure("written and flushed beside it", "MiB/s", mib as f64 / elapsed_s),
        ])
    })
}

/// A background thread that saturates the disk with writes.
struct DiskHog {
    stop_flag: Arc<AtomicBool>,
    thread: JoinHandle<std::io::Result<u64>>,
}

impl DiskHog {
    fn start(path: PathBuf) -> anyhow::Result<Self> {
        let file = File::create(&path).with_context(|| format!("make {}", path.display()))?;
        let stop = Arc::new(AtomicBool::new(false));
        let thread_stop = Arc::clone(&stop);
        let thread = std::thread::spawn(move || write_until_stopped(file, &thread_stop));
        Ok(Self { stop_flag: stop, thread })
    }

    /// Stops the thread and returns the number of MiB written.
    fn stop(self) -> anyhow::Result<u64> {
        self.stop_flag.store(true, Ordering::Relaxed);
        let written = self.thread.join().map_err(|_| anyhow!("the thread that writes panicked"))?;
        written.context("write beside the logs")
    }
}

fn write_until_stopped(mut file: File, stop: &AtomicBool) -> std::io::Result<u64> {
    let block = vec![7_u8; BLOCK_BYTES];
    let mut n_blocks = 0;
    while !stop.load(Ordering::Relaxed) {
        if n_blocks % BLOCKS_MAX == 0 {
            file.rewind()?;
        }
        file.write_all(&block)?;
        file.sync_data()?;
        n_blocks += 1;
    }
    Ok(n_blocks * (BLOCK_BYTES as u64 >> 20))
}
