//! Compares the cost and quality of Gantry's placement with Ganeti's htools.
//!
//! The peer is the Debian package `ganeti-htools`. If it is missing, the table says so and shows
//! only our own figures. The clusters are generated, and both sides read the same files.

use std::path::Path;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::child::{children_cpu_us, command};
use crate::daemon_fixture::gantry_binary;
use crate::generated_cluster::generate_cluster;
use crate::harness::{Budget, Figure, Options};

const HBAL: &str = "/usr/bin/hbal";
const HSPACE: &str = "/usr/bin/hspace";
const HROLLER: &str = "/usr/bin/hroller";

/// Makes our tool score the initial cluster as the peer's version, 3.0.2, does.
const PEER_RULES: &str = "--rules=3.0";
const HAIL: &str = "/usr/lib/ganeti/iallocators/hail";

/// Node and instance counts of the clusters that both sides balance. hbal needs 15 s for the last.
const SMALL_CLUSTERS: [(usize, usize); 5] = [(8, 40), (10, 50), (12, 70), (14, 60), (20, 150)];

/// Clusters too large for hbal: node count, instance count and budget in seconds.
const LARGE_CLUSTERS: [(usize, usize, f64); 3] =
    [(100, 1000, 5.0), (1000, 20_000, 10.0), (10_000, 200_000, 60.0)];

/// An empty cluster, for both sides to fill; hspace takes 20 s for it.
const EMPTY_CLUSTER_OPTION: &str = "--simulate=preferred,4,500G,16G,8,12";

/// The output and cost of one program run.
struct Run {
    output: String,
    cpu_s: f64,
    wall_s: f64,
}

fn run_program(program: &Path, args: &[&str]) -> anyhow::Result<Run> {
    let start = Instant::now();
    let before = children_cpu_us()?;
    let output = command(program).args(args).output();
    let output = output.with_context(|| format!("run {}", program.display()))?;
    if !output.status.success() {
        bail!("{} {args:?}: {}", program.display(), String::from_utf8_lossy(&output.stderr));
    }
    Ok(Run {
        output: String::from_utf8(output.stdout).context("output in UTF-8")?,
        cpu_s: (children_cpu_us()? - before) / 1e6,
        wall_s: start.elapsed().as_secs_f64(),
    })
}

/// A directory for cluster files, and the `gantry` binary that reads them.
struct Fixture {
    dir: TempDir,
    binary: std::path::PathBuf,
}

impl Fixture {
    fn write_cluster(&self, n_nodes: usize, n_instances: usize) -> anyhow::Result<String> {
        let path = self.dir.path().join(format!("{n_nodes}-{n_instances}.data"));
        std::fs::write(&path, generate_cluster(n_nodes, n_instances, 1))
            .context("write a cluster")?;
        path.to_str().map(str::to_owned).context("a path in UTF-8")
    }

    fn run_ours(&self, tool: &str, args: &[&str]) -> anyhow::Result<Run> {
        run_program(&self.binary, &[&["placement", tool], args].concat())
    }

    /// Compares both of our balancing algorithms with hbal.
    fn measure_balancing(&self, options: &Options) -> anyhow::Result<Vec<Figure>> {
        let mut theirs = Vec::new();
        let mut same = Vec::new();
        let mut cheapest = Vec::new();
        let mut scores = [Vec::new(), Vec::new()];
        let mut copied = [Vec::new(), Vec::new()];
        let mut n_different = 0.0;
        for &(n_nodes, n_instances) in &SMALL_CLUSTERS[..options.repeats(SMALL_CLUSTERS.len())] {
            let file = self.write_cluster(n_nodes, n_instances)?;
            let peer = run_program(Path::new(HBAL), &["-t", &file, "-C"])?;
            let ours =
                self.run_ours("hbal", &["-t", &file, "-C", "--algorithm=hbal", PEER_RULES])?;
            n_different += f64::from(u8::from(peer.output != ours.output));
            let documents = ["--algorithm=cheapest", "--algorithm=hbal"].map(|algorithm| {
                self.run_ours("hbal", &["-t", &file, "--json", algorithm, PEER_RULES])
            });
            for (index, run) in documents.into_iter().enumerate() {
                let run = run?;
                let document: Value = serde_json::from_str(&run.output).context("a document")?;
                let number = |key: &str| document[key].as_f64().context("a number");
                scores[index].push(number("score")?);
                copied[index].push(number("copied_mib")? / 1024.0);
                if index == 0 {
                    cheapest.push(run.cpu_s * 1e3);
                }
            }
            theirs.push(peer.cpu_s * 1e3);
            same.push(ours.cpu_s * 1e3);
        }
        let compare = |label: &str, unit, ours: &[f64], peer: &[f64], max| {
            Figure::from_passes(label, unit, ours, ("hbal", peer))
                .with_budget(Budget::RatioMax(max))
        };
        let last = theirs.len() - 1;
        Ok(vec![
            Figure::without_peer("clusters whose moves are not those of hbal", "", n_different)
                .with_budget(Budget::Max(0.0)),
            compare("the same moves, CPU", "ms", &same, &theirs, 0.1),
            compare("the same, largest", "ms", &same[last..], &theirs[last..], 0.02),
            compare("our moves, CPU", "ms", &cheapest, &theirs, 0.1),
            compare("our moves, largest", "ms", &cheapest[last..], &theirs[last..], 0.02),
            compare("our moves, score", "", &scores[0], &scores[1], 1.0),
            compare("our moves, disks copied", "GiB", &copied[0], &copied[1], 0.5),
        ])
    }

    /// Compares allocating one instance with hail, and filling a cluster with hspace.
    fn measure_allocation(&self, options: &Options) -> anyhow::Result<Vec<Figure>> {
        let (n_nodes, n_instances) = if options.quick { (10, 50) } else { (100, 1000) };
        let file = self.write_cluster(n_nodes, n_instances)?;
        let request = self.dir.path().join("request.json");
        std::fs::write(&request, request_document().to_string()).context("write a request")?;
        let request = request.to_str().context("a path in UTF-8")?;
        let args = ["--no-capacity-checks", "-t", &file, request];
        let mut costs = [Vec::new(), Vec::new()];
        for _ in 0..options.passes(3) {
            costs[0].push(self.run_ours("hail", &args)?.cpu_s * 1e3);
            costs[1].push(run_program(Path::new(HAIL), &args)?.cpu_s * 1e3);
        }
        let hail = Figure::from_passes("hail, CPU", "ms", &costs[0], ("hail", &costs[1]));
        let args = [EMPTY_CLUSTER_OPTION, "--machine-readable", "--disk-template", "drbd"];
        let ours = self.run_ours("hspace", &args)?;
        let peer = run_program(Path::new(HSPACE), &args)?;
        let ours = [ours.cpu_s * 1e3];
        let peer = [peer.cpu_s * 1e3];
        let hspace = Figure::from_passes("hspace, CPU", "ms", &ours, ("hspace", &peer));
        Ok(vec![
            hail.with_budget(Budget::RatioMax(0.1)),
            hspace.with_budget(Budget::RatioMax(0.02)),
        ])
    }

    /// Compares reboot groups with hroller. Fewer groups are better.
    fn measure_reboot_groups(&self, options: &Options) -> anyhow::Result<Vec<Figure>> {
        let mut costs = [Vec::new(), Vec::new()];
        let mut groups = [Vec::new(), Vec::new()];
        let sizes =
            if options.quick { &SMALL_CLUSTERS[..1] } else { &[(20, 150), (60, 600), (100, 1000)] };
        for &(n_nodes, n_instances) in sizes {
            let file = self.write_cluster(n_nodes, n_instances)?;
            for mode in [None, Some("--offline-maintenance")] {
                let args = ["-t", &file, "--force", "--no-headers"];
                let args: Vec<&str> = args.into_iter().chain(mode).collect();
                let runs =
                    [self.run_ours("hroller", &args)?, run_program(Path::new(HROLLER), &args)?];
                for (index, run) in runs.iter().enumerate() {
                    costs[index].push(run.cpu_s * 1e3);
                    groups[index].push(run.output.lines().count() as f64);
                }
            }
        }
        let compare = |label: &str, unit, [ours, peer]: &[Vec<f64>; 2], max| {
            Figure::from_passes(label, unit, ours, ("hroller", peer))
                .with_budget(Budget::RatioMax(max))
        };
        Ok(vec![
            compare("hroller, groups of nodes", "", &groups, 1.0),
            compare("hroller, CPU", "ms", &costs, 0.5),
        ])
    }

    /// Measures clusters that are too large for the peer.
    fn measure_large_clusters(&self, options: &Options) -> anyhow::Result<Vec<Figure>> {
        let figure = |&(n_nodes, n_instances, max_s): &(usize, usize, f64)| {
            let file = self.write_cluster(n_nodes, n_instances)?;
            let run = self.run_ours("hbal", &["-t", &file, "-q"])?;
            let label = format!("our moves, {n_nodes} nodes, {n_instances} instances");
            Ok(Figure::without_peer(label, "s", run.wall_s).with_budget(Budget::Max(max_s)))
        };
        let mut figures: Vec<Figure> = LARGE_CLUSTERS[..options.repeats(LARGE_CLUSTERS.len())]
            .iter()
            .map(figure)
            .collect::<anyhow::Result<_>>()?;
        let (n_nodes, n_instances) = if options.quick { (20, 150) } else { (1000, 20_000) };
        let file = self.write_cluster(n_nodes, n_instances)?;
        let run = self.run_ours("hroller", &["-t", &file, "--force"])?;
        let label = format!("hroller, {n_nodes} nodes, {n_instances} instances");
        figures.push(Figure::without_peer(label, "s", run.wall_s).with_budget(Budget::Max(1.0)));
        Ok(figures)
    }
}

/// Builds an allocation request for one instance. The cluster comes from a separate file.
fn request_document() -> Value {
    json!({
        "version": 2,
        "cluster_name": "cluster.example",
        "cluster_tags": [],
        "enabled_hypervisors": ["kvm"],
        "nodegroups": {},
        "nodes": {},
        "instances": {},
        "request": {
            "type": "allocate",
            "name": "new.example",
            "memory": 2048,
            "vcpus": 2,
            "disk_space_total": 20_480,
            "disks": [{"size": 20_480, "mode": "w"}],
            "disk_template": "drbd",
            "required_nodes": 2,
            "nics": [],
            "os": "none",
            "tags": [],
            "hypervisor": "kvm",
            "spindle_use": 1,
        },
    })
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let dir = tempfile::tempdir().context("a directory for clusters")?;
    let fixture = Fixture { dir, binary: gantry_binary()? };
    let mut figures = if Path::new(HBAL).exists() {
        [
            fixture.measure_balancing(options)?,
            fixture.measure_allocation(options)?,
            fixture.measure_reboot_groups(options)?,
        ]
        .concat()
    } else {
        vec![Figure::skipped("the package ganeti-htools is not installed")]
    };
    figures.extend(fixture.measure_large_clusters(options)?);
    Ok(figures)
}
