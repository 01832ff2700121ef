//! Benchmarks the CPU cost of a live migration against QEMU's own migration over TLS.
//!
//! The guest has no disk, so it halts in its firmware. The harness fills its memory through
//! `/proc/<pid>/mem`, which needs root if Yama restricts `ptrace`. Both sides count the source from
//! the start of the migration to its exit, and the target from its start. Gantry's side also counts
//! all three daemons.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use gantry_model::config::StreamCount;
use serde_json::json;
use tokio::net::UnixListener;
use tokio::time::Instant;

use crate::child::{command, cpu_us, resident_kib};
use crate::daemon_fixture::{block_on, find_free_address};
use crate::disk_copy::run_shell;
use crate::guests::{GuestCluster, Monitor, PlainQemu, QEMU};
use crate::harness::{Budget, Figure, Options};
use crate::voters_fixture::VoterCluster;

const OPENSSL: &str = "/usr/bin/openssl";
const INSTANCE: &str = "web";
const MONITOR_SOCKET: &str = "monitor";

const N_CHANNELS: u8 = StreamCount::DEFAULT.get();

const RANDOM_MIB: u64 = 2048;
const QUICK_RANDOM_MIB: u64 = 64;
/// The firmware uses both ends of the guest's memory, so this much is left alone at each.
const MARGIN_MIB: u64 = 8;

/// The timeout for a migration. It expires only if something has failed.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The CPU time that a source uses after the last reading is lost.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// Creates the files for `tls-creds-x509`. Without `dh-params.pem`, the target would spend CPU time
/// on generating it.
const CREDENTIALS_SCRIPT: &str = "
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -addext keyUsage=keyCertSign \\
    -keyout ca-key.pem -out ca-cert.pem &&
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext basicConstraints=CA:FALSE \\
    -CA ca-cert.pem -CAkey ca-key.pem -keyout server-key.pem -out server-cert.pem &&
  openssl genpkey -genparam -algorithm DH -pkeyopt group:ffdhe2048 -out dh-params.pem";

/// The cost of one migration.
struct Cost {
    cpu_s: f64,
    wall_s: f64,
}

/// How two plain QEMU processes are connected.
#[derive(Clone, Copy)]
enum Channel {
    Tls,
    /// TLS with as many `multifd` channels as Gantry has.
    Multifd,
    UnixSocket,
}

struct Fixture {
    cluster: GuestCluster,
    /// Every QEMU connects an extra monitor to this socket.
    listener: UnixListener,
    random_mib: u64,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    if !Path::new(QEMU).exists() || !Path::new(OPENSSL).exists() {
        return Ok(vec![Figure::skipped("it needs the packages qemu-system-x86 and openssl")]);
    }
    block_on(async {
        let random_mib = if options.quick { QUICK_RANDOM_MIB } else { RANDOM_MIB };
        let fixture = Fixture::new(VoterCluster::start(3).await?, random_mib)?;
        let mut guest = fixture.start_instance().await?;
        let mut baseline = None;
        if let Some(cluster) = VoterCluster::start_baseline(3).await? {
            let fixture = Fixture::new(cluster, random_mib)?;
            baseline = Some((fixture.start_instance().await?, fixture));
        }
        let mut passes = Passes::default();
        for number in 0..options.passes(5) {
            fixture.set_streams(N_CHANNELS)?;
            passes.ours.push(fixture.migrate_instance(&mut guest, 1).await?);
            fixture.set_streams(1)?;
            passes.one_stream.push(fixture.migrate_instance(&mut guest, 0).await?);
            if let Some((guest, fixture)) = &mut baseline {
                passes.baseline.push(fixture.migrate_instance(guest, (number + 1) % 2).await?);
            }
            passes.tls.push(fixture.migrate_plain_qemu(Channel::Tls).await?);
            passes.multifd.push(fixture.migrate_plain_qemu(Channel::Multifd).await?);
            passes.unix_socket.push(fixture.migrate_plain_qemu(Channel::UnixSocket).await?);
        }
        Ok(passes.to_figures(random_mib))
    })
}

/// The costs of each way to migrate, in each pass.
#[derive(Default)]
struct Passes {
    ours: Vec<Cost>,
    one_stream: Vec<Cost>,
    baseline: Vec<Cost>,
    tls: Vec<Cost>,
    multifd: Vec<Cost>,
    unix_socket: Vec<Cost>,
}

impl Passes {
    fn to_figures(&self, mib: u64) -> Vec<Figure> {
        let rates = |costs: &[Cost], seconds: fn(&Cost) -> f64| -> Vec<f64> {
            costs.iter().map(|cost| mib as f64 / seconds(cost)).collect()
        };
        let per_cpu = |costs: &[Cost]| rates(costs, |cost| cost.cpu_s);
        let per_second = |costs: &[Cost]| rates(costs, |cost| cost.wall_s);
        let cpu_label = format!("{mib} MiB of random memory, per CPU second");
        let wall_label = format!("{mib} MiB of random memory, per second");
        let bound_label = "lower bound: one Unix socket without encryption, per CPU second";
        let tls_per_cpu = ("QEMU with TLS", &per_cpu(&self.tls)[..]);
        let tls_per_second = ("QEMU with TLS", &per_second(&self.tls)[..]);
        let multifd = ("QEMU with TLS and multifd", &per_second(&self.multifd)[..]);
        vec![
            Figure::beside_baseline(
                &cpu_label,
                "MiB",
                &per_cpu(&self.ours),
                &per_cpu(&self.baseline),
            )
            .with_budget(Budget::RatioMin(1.8)),
            Figure::from_passes(&cpu_label, "MiB", &per_cpu(&self.ours), tls_per_cpu)
                .with_budget(Budget::RatioMin(1.0)),
            Figure::from_passes(&wall_label, "MiB", &per_second(&self.ours), tls_per_second)
                .with_budget(Budget::RatioMin(1.5)),
            Figure::from_passes(&wall_label, "MiB", &per_second(&self.ours), multifd)
                .with_budget(Budget::RatioMin(1.0)),
            Figure::beside_baseline(
                "with one stream, per CPU second",
                "MiB",
                &per_cpu(&self.one_stream),
                &per_cpu(&self.baseline),
            ),
            Figure::from_passes(
                "with one stream, per second",
                "MiB",
                &per_second(&self.one_stream),
                multifd,
            ),
            Figure::from_passes(bound_label, "MiB", &per_cpu(&self.unix_socket), tls_per_cpu),
        ]
    }
}

impl Fixture {
    fn new(cluster: VoterCluster, random_mib: u64) -> anyhow::Result<Self> {
        run_shell(CREDENTIALS_SCRIPT, cluster.dir(), &[])?;
        let listener = UnixListener::bind(cluster.dir().join(MONITOR_SOCKET))?;
        Ok(Self { cluster: GuestCluster(cluster), listener, random_mib })
    }

    fn set_streams(&self, count: u8) -> anyhow::Result<()> {
        self.cluster
            .run(&format!("cluster modify --node-parameters transfer_streams={count}"))
            .map(drop)
    }

    fn guest_mib(&self) -> u64 {
        self.random_mib + 2 * MARGIN_MIB
    }

    fn monitor_address(&self) -> String {
        format!("unix:{}", self.cluster.0.dir().join(MONITOR_SOCKET).display())
    }

    /// Starts Gantry's guest on the first node, and fills its memory.
    async fn start_instance(&self) -> anyhow::Result<Monitor> {
        self.cluster.add_instance(INSTANCE, "-t diskless")?;
        let memory = format!("memory={}", self.guest_mib());
        let extra = format!("kvm_extra=-qmp {}", self.monitor_address());
        let args =
            ["instance", "modify", "--ignore-ipolicy", "-B", &memory, "-H", &extra, INSTANCE];
        self.cluster.0.run_gantry(0, &args)?;
        self.cluster.run(&format!("instance startup {INSTANCE}"))?;
        let mut guest = Monitor::accept(&self.listener).await?;
        self.fill_memory(&mut guest).await?;
        Ok(guest)
    }

    /// Migrates Gantry's guest to member `node`, and replaces `guest` with the target's monitor.
    async fn migrate_instance(&self, guest: &mut Monitor, node: usize) -> anyhow::Result<Cost> {
        let cluster = &self.cluster.0;
        let args = ["instance", "migrate", "-f", "-n", cluster.name(node), INSTANCE];
        let mut migrate = cluster.gantry_command(0, &args);
        migrate.stdout(Stdio::null());

        let source_pid = guest.pid()?;
        let before_us = cluster.cpu_us()? + cpu_us(source_pid)?;
        let started_at = Instant::now();
        let mut job = migrate.spawn()?;
        let source_us = follow_cpu_us(source_pid, &mut job).await?;
        let wall_s = started_at.elapsed().as_secs_f64();
        *guest = Monitor::accept(&self.listener).await?;
        let after_us = cluster.cpu_us()? + source_us + cpu_us(guest.pid()?)?;
        self.check_memory(guest)?;
        Ok(Cost { cpu_s: (after_us - before_us) / 1e6, wall_s })
    }

    async fn migrate_plain_qemu(&self, channel: Channel) -> anyhow::Result<Cost> {
        let mut source_qemu = self.start_plain_qemu("client", &[])?;
        let mut source = Monitor::accept(&self.listener).await?;
        self.fill_memory(&mut source).await?;

        let source_pid = source.pid()?;
        let before_us = cpu_us(source_pid)?;
        let started_at = Instant::now();
        let _target_qemu =
            self.start_plain_qemu("server,verify-peer=off", &["-incoming", "defer"])?;
        let mut target = Monitor::accept(&self.listener).await?;
        let socket_dir = tempfile::tempdir_in(self.cluster.0.dir())?;
        let (credentials, uri) = match channel {
            Channel::Tls | Channel::Multifd => ("tls", format!("tcp:{}", find_free_address()?)),
            Channel::UnixSocket => ("", format!("unix:{}/socket", socket_dir.path().display())),
        };
        // By default, QEMU limits the bandwidth, and Gantry does not.
        let parameters = json!({
            "tls-creds": credentials,
            "tls-hostname": "localhost",
            "max-bandwidth": 1_u64 << 40,
            "multifd-channels": N_CHANNELS,
        });
        if matches!(channel, Channel::Multifd) {
            source.enable_migration_capabilities(&["multifd"]).await?;
            target.enable_migration_capabilities(&["multifd"]).await?;
        }
        source.execute("migrate-set-parameters", parameters.clone()).await?;
        target.execute("migrate-set-parameters", parameters).await?;
        let address = json!({ "uri": uri });
        target.execute("migrate-incoming", address.clone()).await?;
        source.execute("migrate", address).await?;
        target.wait_for(|message| message["event"] == "RESUME").await?;
        source.send("quit", json!({})).await?;
        let source_us = follow_cpu_us(source_pid, &mut source_qemu.0).await?;
        let wall_s = started_at.elapsed().as_secs_f64();
        let after_us = source_us + cpu_us(target.pid()?)?;
        self.check_memory(&target)?;
        Ok(Cost { cpu_s: (after_us - before_us) / 1e6, wall_s })
    }

    fn start_plain_qemu(&self, endpoint: &str, extra_args: &[&str]) -> anyhow::Result<PlainQemu> {
        let dir = self.cluster.0.dir().display();
        let mut qemu = command(Path::new(QEMU));
        qemu.args("-no-user-config -nodefaults -display none -accel tcg".split(' '));
        qemu.arg("-m").arg(format!("{}M", self.guest_mib()));
        qemu.arg("-qmp").arg(self.monitor_address());
        qemu.arg("-object").arg(format!("tls-creds-x509,id=tls,dir={dir},endpoint={endpoint}"));
        Ok(PlainQemu(qemu.args(extra_args).stdin(Stdio::null()).spawn()?))
    }

    async fn fill_memory(&self, guest: &mut Monitor) -> anyhow::Result<()> {
        // The answer is "Host virtual address for 0x0 (pc.ram) is 0x7f531be00000".
        let arguments = json!({ "command-line": "gpa2hva 0" });
        let answer = guest.execute("human-monitor-command", arguments).await?;
        let digits = answer.as_str().and_then(|text| text.trim().rsplit("0x").next());
        let start = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let start = start.with_context(|| format!("no address of the memory in {answer}"))?;

        let path = format!("/proc/{}/mem", guest.pid()?);
        let memory = File::options().write(true).open(path).context("open QEMU's memory")?;
        let mut rng = fastrand::Rng::with_seed(1);
        let mut block = vec![0_u8; 1 << 20];
        for mib in MARGIN_MIB..MARGIN_MIB + self.random_mib {
            rng.fill(&mut block);
            memory.write_all_at(&block, start + (mib << 20))?;
        }
        Ok(())
    }

    /// Makes sure that a migration was not cheap because the memory was empty.
    fn check_memory(&self, target: &Monitor) -> anyhow::Result<()> {
        let mib = resident_kib(target.pid()?)? / 1024;
        ensure!(mib >= self.random_mib, "the target has only {mib} MiB of memory");
        Ok(())
    }
}

/// Waits until `child` has succeeded, and returns the last CPU time that was read for `pid`.
///
/// Gantry's QEMU is not our child, so its CPU time cannot be read after its exit.
async fn follow_cpu_us(pid: u32, child: &mut Child) -> anyhow::Result<f64> {
    let deadline = Instant::now() + TIMEOUT;
    let mut used_us = cpu_us(pid)?;
    while Instant::now() < deadline {
        used_us = cpu_us(pid).unwrap_or(used_us);
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "the migration failed ({status})");
            return Ok(used_us);
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    child.kill()?;
    child.wait()?;
    bail!("the migration did not end")
}
