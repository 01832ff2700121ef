//! Benchmarks a disk copy over a link with a long round trip, against iperf3.
//!
//! `distant_copy.sh` builds the link and runs both. The harness delays the packets itself, because
//! not every kernel has `netem`. It needs root.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::Instant;

use crate::child::{command, read_stdout};
use crate::daemon_fixture::{create_bench_dir, gantry_binary};
use crate::harness::{Budget, Figure, Options};

const DISK_MIB: usize = 2000;
const TOOLS: [&str; 4] = ["/usr/bin/iperf3", "/usr/bin/socat", "/usr/sbin/tc", "/dev/net/tun"];

/// The largest packet of the link.
const MTU: usize = 9000;
/// Far more than the link holds, so that only its rate limit drops packets.
const PACKETS_IN_FLIGHT_MAX: usize = 16_384;

/// Forwards packets in both directions between two TUN devices, which are the standard input and
/// output.
pub(crate) fn delay_packets(delay: Duration) -> anyhow::Result<()> {
    let first = File::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let second = File::from(std::io::stdout().as_fd().try_clone_to_owned()?);
    std::thread::scope(|scope| {
        scope.spawn(|| forward(&first, &second, delay));
        forward(&second, &first, delay)
    })
}

#[expect(clippy::disallowed_methods, reason = "tokio's timers are too coarse for packets")]
fn forward(mut from: &File, mut to: &File, delay: Duration) -> anyhow::Result<()> {
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(PACKETS_IN_FLIGHT_MAX);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for (due, packet) in receiver {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                let _lost_as_on_a_wire = to.write(&packet);
            }
        });
        let sender = sender;
        let mut buffer = [0; MTU];
        loop {
            let length = from.read(&mut buffer)?;
            sender.send((Instant::now() + delay, buffer[..length].to_vec()))?;
        }
    })
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    if !nix::unistd::geteuid().is_root() || !TOOLS.iter().all(|tool| Path::new(tool).exists()) {
        return Ok(vec![Figure::skipped("it needs root, TUN devices, iperf3, iproute2 and socat")]);
    }
    let dir = create_bench_dir()?;
    let mib = options.repeats(DISK_MIB);
    let output = read_stdout(
        command(Path::new("/usr/bin/unshare"))
            .args(["--net", "--pid", "--kill-child", "--mount-proc", "bash", "-c"])
            .args([include_str!("distant_copy.sh"), "distant_copy.sh"])
            .args([gantry_binary()?, std::env::current_exe()?])
            .args([options.passes(3), mib, MTU].map(|number| number.to_string()))
            .current_dir(dir.path()),
    )?;

    let numbers = output.split_whitespace().map(str::parse);
    let mut numbers: Vec<f64> = numbers.collect::<Result<_, _>>()?;
    let n_changes = numbers.pop().context("the script has printed nothing")?;
    let (passes, rest) = numbers.as_chunks::<2>();
    ensure!(rest.is_empty(), "a pass has two times: {output}");
    let [ours, theirs]: [Vec<f64>; 2] = [0, 1]
        .map(|side| passes.iter().map(|times_us| mib as f64 * 1e6 / times_us[side]).collect());
    Ok(vec![
        Figure::from_passes("a full disk", "MiB/s", &ours, ("iperf3", &theirs))
            .with_budget(Budget::RatioMin(0.8)),
        Figure::without_peer("master changes during all copies", "", n_changes)
            .with_budget(Budget::Max(0.0)),
    ])
}
