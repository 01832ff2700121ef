//! Benchmarks a disk copy to another node against Ganeti's `dd | socat | dd` with TLS.
//!
//! Both copy the same file over loopback and flush it. Gantry also reads the copy back. CPU time
//! is measured for Gantry's daemons and for all four programs of the pipeline.

use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tokio::time::Instant;

use crate::child::{children_cpu_us, command};
use crate::daemon_fixture::{block_on, find_free_address};
use crate::harness::{Budget, Figure, Options, median};
use crate::voters_fixture::VoterCluster;

const SOCAT: &str = "/usr/bin/socat";
const DISK_MIB: u64 = 1000;
const STREAM_COUNTS: [usize; 4] = [1, 2, 4, 8];

/// The pipeline, with the source as `$1` and the port as `$2`.
const PIPELINE: &str =
    "socat -b1048576 -u OPENSSL-LISTEN:$2,bind=127.0.0.1,reuseaddr,cert=pem,verify=0 - |
  dd of=copy bs=1M conv=fsync status=none &
  dd if=$1 bs=1M status=none |
  socat -b1048576 -u - OPENSSL:127.0.0.1:$2,verify=0,retry=500,interval=0.01 && wait $! && rm copy";

/// The least that any copy of `$1` costs if it is read back: no network and no encryption.
const LOCAL_COPY: &str = "dd if=$1 of=copy bs=1M conv=fsync oflag=nocache status=none &&
  dd if=copy of=/dev/null bs=1M status=none && rm copy";

const CERTIFICATE_COMMAND: &str =
    "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -keyout pem -out pem";

pub(crate) fn run_shell(script: &str, dir: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let mut shell = command(Path::new("/bin/sh"));
    let output = shell.args(["-c", script, "sh"]).args(arguments).current_dir(dir).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

pub(crate) fn disk_path(cluster: &VoterCluster, name: &str) -> anyhow::Result<PathBuf> {
    let listed =
        cluster.run_gantry(0, &["instance", "list", "--json", "-o", "disk.logical_ids", name])?;
    let listed: Value = serde_json::from_str(&listed)?;
    Ok(listed[0]["disk.logical_ids"][0][1].as_str().context("no path of the disk")?.into())
}

/// Adds an instance with random data in every `nth` MiB of its disk.
pub(crate) fn add_instance(
    cluster: &VoterCluster,
    name: &str,
    size: u64,
    nth: usize,
) -> anyhow::Result<()> {
    let command_line =
        format!("instance add -t file -s {size} -o noop --no-install --no-start --no-nics");
    cluster.run_gantry(
        0,
        &command_line
            .split(' ')
            .chain(["--ignore-ipolicy", "-n", cluster.name(0), name])
            .collect::<Vec<_>>(),
    )?;
    let file = std::fs::File::options().write(true).open(disk_path(cluster, name)?)?;
    let mut random = std::fs::File::open("/dev/urandom")?;
    let mut block = vec![0; 1 << 20];
    for mib in (0..size).step_by(nth) {
        random.read_exact(&mut block)?;
        file.write_all_at(&block, mib << 20)?;
    }
    Ok(file.sync_all()?)
}

/// The cost of one copy.
#[derive(Clone, Copy)]
struct Cost {
    cpu_s: f64,
    wall_s: f64,
}

fn measure_script(script: &str, dir: &Path, arguments: &[&str]) -> anyhow::Result<Cost> {
    let start = Instant::now();
    let before = children_cpu_us()?;
    run_shell(script, dir, arguments)?;
    Ok(Cost { cpu_s: (children_cpu_us()? - before) / 1e6, wall_s: start.elapsed().as_secs_f64() })
}

/// Moves an instance between the first two members. It is on the first one before move 0.
fn measure_move(cluster: &VoterCluster, name: &str, number: usize) -> anyhow::Result<Cost> {
    let start = Instant::now();
    let before = cluster.cpu_us()?;
    cluster
        .run_gantry(0, &["instance", "move", "-f", "-n", cluster.name((number + 1) % 2), name])?;
    Ok(Cost { cpu_s: (cluster.cpu_us()? - before) / 1e6, wall_s: start.elapsed().as_secs_f64() })
}

/// The costs of copying one disk, in each pass.
#[derive(Default)]
struct Passes {
    ours: Vec<Cost>,
    baseline: Vec<Cost>,
    socat: Vec<Cost>,
    local: Vec<Cost>,
}

struct Fixture {
    cluster: VoterCluster,
    baseline: Option<VoterCluster>,
    size: u64,
    n_passes: usize,
}

impl Fixture {
    /// Measures a disk with data in every `nth` MiB.
    fn measure(&self, name: &str, nth: usize) -> anyhow::Result<Passes> {
        for cluster in std::iter::once(&self.cluster).chain(&self.baseline) {
            add_instance(cluster, name, self.size, nth)?;
        }
        let mut passes = Passes::default();
        for number in 0..self.n_passes {
            passes.ours.push(measure_move(&self.cluster, name, number)?);
            if let Some(baseline) = &self.baseline {
                passes.baseline.push(measure_move(baseline, name, number)?);
            }
            let source = disk_path(&self.cluster, name)?.display().to_string();
            let address = find_free_address()?;
            let port = address.rsplit(':').next().unwrap_or_default();
            passes.socat.push(measure_script(PIPELINE, self.cluster.dir(), &[&source, port])?);
            passes.local.push(measure_script(LOCAL_COPY, self.cluster.dir(), &[&source])?);
        }
        Ok(passes)
    }

    fn measure_full_disk(&self) -> anyhow::Result<Vec<Figure>> {
        let passes = self.measure("full.bench", 1)?;
        let rates = |costs: &[Cost], seconds: fn(&Cost) -> f64| -> Vec<f64> {
            costs.iter().map(|cost| self.size as f64 / seconds(cost)).collect()
        };
        let per_cpu = |costs: &[Cost]| rates(costs, |cost| cost.cpu_s);
        let per_second = |costs: &[Cost]| rates(costs, |cost| cost.wall_s);
        let ours = per_cpu(&passes.ours);
        let socat = per_cpu(&passes.socat);
        let label = "a full disk, per CPU second";
        let bound_label = "lower bound: a local copy that is read back, per CPU second";
        Ok(vec![
            Figure::beside_baseline(label, "MiB", &ours, &per_cpu(&passes.baseline))
                .with_budget(Budget::RatioMin(1.8)),
            Figure::from_passes(label, "MiB", &ours, ("socat", &socat))
                .with_budget(Budget::RatioMin(2.0)),
            Figure::from_passes(bound_label, "MiB", &per_cpu(&passes.local), ("socat", &socat)),
            Figure::from_passes(
                "a full disk",
                "MiB/s",
                &per_second(&passes.ours),
                ("socat", &per_second(&passes.socat)),
            ),
        ])
    }

    fn measure_sparse_disk(&self) -> anyhow::Result<Vec<Figure>> {
        let passes = self.measure("sparse.bench", 10)?;
        let times =
            |costs: &[Cost]| -> Vec<f64> { costs.iter().map(|cost| cost.wall_s * 1e3).collect() };
        let label = "a disk that is 10 % full";
        let figure = Figure::from_passes(
            label,
            "ms",
            &times(&passes.ours),
            ("socat", &times(&passes.socat)),
        );
        Ok(vec![figure.with_budget(Budget::RatioMax(0.15))])
    }

    fn measure_streams(&self) -> anyhow::Result<Vec<Figure>> {
        let name = "streams.bench";
        add_instance(&self.cluster, name, self.size, 1)?;
        let mut rates = STREAM_COUNTS.map(|_| Vec::new());
        for number in 0..self.n_passes * STREAM_COUNTS.len() {
            let index = number % STREAM_COUNTS.len();
            let setting = format!("transfer_streams={}", STREAM_COUNTS[index]);
            self.cluster.run_gantry(0, &["cluster", "modify", "--node-parameters", &setting])?;
            rates[index].push(self.size as f64 / measure_move(&self.cluster, name, number)?.wall_s);
        }
        let figure = |(count, rates): (usize, Vec<f64>)| {
            Figure::without_peer("copy of a full disk", "MiB/s", median(&rates))
                .at_size(count, "streams")
        };
        Ok(STREAM_COUNTS.into_iter().zip(rates).map(figure).collect())
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    if !Path::new(SOCAT).exists() {
        return Ok(vec![Figure::skipped("the package socat is missing")]);
    }
    block_on(async {
        let fixture = Fixture {
            cluster: VoterCluster::start(3).await?,
            baseline: VoterCluster::start_baseline(3).await?,
            size: if options.quick { 20 } else { DISK_MIB },
            n_passes: options.passes(5),
        };
        run_shell(CERTIFICATE_COMMAND, fixture.cluster.dir(), &[])?;
        let term = fixture.cluster.query_term()?;
        let mut figures = fixture.measure_full_disk()?;
        figures.extend(fixture.measure_sparse_disk()?);
        figures.extend(fixture.measure_streams()?);
        let n_changes = fixture.cluster.query_term()? - term;
        let changes = Figure::without_peer("master changes during all copies", "", n_changes);
        figures.push(changes.with_budget(Budget::Max(0.0)));
        Ok(figures)
    })
}
