//! Child processes and their CPU and memory usage.
//!
//! A child is either a program under test or the harness itself, acting as a benchmark's peer.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

use crate::{bare_voters, distant_copy, idle_actor, quinn_peer, remote_ask, udp_peer};

/// Runs the peer that `args`, the arguments after `serve`, select. Returns when stdin is closed.
///
/// # Errors
/// If the arguments are unknown or the peer fails.
pub fn serve(args: &[String]) -> anyhow::Result<()> {
    match args.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["delay", ms] => distant_copy::delay_packets(Duration::from_millis(ms.parse()?)),
        ["udp"] => udp_peer::serve(),
        ["quinn", dir] => quinn_peer::serve(Path::new(dir)),
        ["follower", path, record_bytes] => {
            bare_voters::serve(Path::new(path), record_bytes.parse()?)
        }
        ["actor", dir] => remote_ask::serve(Path::new(dir)),
        ["idle", implementation, n] => idle_actor::serve(implementation, n.parse()?),
        other => bail!("cannot serve {other:?}"),
    }
}

/// Sends one line to the parent.
#[expect(clippy::print_stdout, reason = "standard output leads to the parent")]
pub(crate) fn print_to_parent(line: &str) -> anyhow::Result<()> {
    println!("{line}");
    std::io::stdout().flush().context("tell the parent")
}

/// Blocks until the parent exits or closes this process's stdin.
pub(crate) fn wait_for_parent() {
    let mut rest = Vec::new();
    // A read error also means that the parent is gone.
    let _end = std::io::stdin().read_to_end(&mut rest);
}

#[expect(clippy::disallowed_methods, reason = "benchmarks measure the resource usage of children")]
pub(crate) fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    // The output is read in the dialect that earlier builds have too.
    command.env("GANTRY_DIALECT", "ganeti");
    command
}

/// Runs a program to its end, and returns its standard output. Fails unless it succeeds.
pub(crate) fn read_stdout(command: &mut Command) -> anyhow::Result<String> {
    // Some commands have a thousand arguments, and the first ones identify them.
    let words = std::iter::once(command.get_program()).chain(command.get_args().take(2));
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let name = words.join(" ");
    let output = command.output().with_context(|| format!("run {name}"))?;
    if !output.status.success() {
        bail!("{name} failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// A peer process, which is killed on drop.
pub(crate) struct PeerProcess {
    child: Child,
    /// The first line that the process printed.
    pub(crate) first_line: String,
}

impl PeerProcess {
    /// Starts the harness as a peer and waits for its first line.
    pub(crate) fn start(args: &[&str]) -> anyhow::Result<Self> {
        let mut command = command(&std::env::current_exe().context("find the harness")?);
        command.arg("serve").args(args).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().context("start the far side")?;
        let stdout = child.stdout.take().context("standard output of the far side")?;
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line).context("hear the far side")?;
        let peer = Self { child, first_line: line.trim().to_owned() };
        if peer.first_line.is_empty() {
            bail!("the far side {args:?} ended without a word");
        }
        Ok(peer)
    }

    /// CPU time of all threads of the process.
    pub(crate) fn cpu_us(&self) -> anyhow::Result<f64> {
        cpu_us(self.child.id())
    }
}

impl Drop for PeerProcess {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait().map(drop)) {
            debug_assert!(false, "the far side cannot be ended: {error}");
        }
    }
}

/// CPU time of a process, including threads that have exited. It is exact, unlike the ticks in
/// `/proc/<pid>/stat`.
pub(crate) fn cpu_us(pid: u32) -> anyhow::Result<f64> {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid.try_into()?));
    let used = clock.and_then(|clock| clock.now()).with_context(|| format!("process {pid}"))?;
    Ok(Duration::from(used).as_secs_f64() * 1e6)
}

/// Anonymous resident memory of a process, which excludes the pages of its binary.
pub(crate) fn resident_kib(pid: u32) -> anyhow::Result<u64> {
    let text = crate::harness::read(Path::new(&format!("/proc/{pid}/status")))?;
    let line = text.lines().find_map(|line| line.strip_prefix("RssAnon:")).context("no RssAnon")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}

/// User and system CPU time of all children that have been waited for.
pub(crate) fn children_cpu_us() -> anyhow::Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).context("getrusage")?;
    Ok((usage.user_time().num_microseconds() + usage.system_time().num_microseconds()) as f64)
}

/// The time that all cores of the machine have been busy since it booted.
pub(crate) fn busy_cpu_us() -> anyhow::Result<f64> {
    // The kernel counts in hundredths of a second.
    const TICK_US: f64 = 10_000.0;
    let text = crate::harness::read(Path::new("/proc/stat"))?;
    let ticks = text.split_whitespace().skip(1).take(7).map(str::parse);
    let ticks: Vec<f64> = ticks.collect::<Result<_, _>>()?;
    let [user, nice, system, _idle, _io_wait, interrupts, soft_interrupts] = ticks[..] else {
        bail!("/proc/stat is too short");
    };
    Ok((user + nice + system + interrupts + soft_interrupts) * TICK_US)
}
