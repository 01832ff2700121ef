//! Measures `gantry apply` beside the commands that do the same work without a file.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::Context as _;
use serde_json::json;

use crate::daemon_fixture::{DaemonFixture, block_on, instance_name};
use crate::harness::{Budget, Figure, Options};

const EXISTING: usize = 1_000;
const NEW: usize = 200;

/// With this much, all instances fit into 5 GiB.
const MEMORY_MIB: u32 = 4;

/// Lets one node have that many small instances.
const POLICY: &str = "cluster modify --ipolicy-vcpu-ratio 10000 --ipolicy-spindle-ratio 10000 \
    --ipolicy-bounds-specs \
    min:cpu-count=1,disk-count=0,disk-size=1,memory-size=4,nic-count=0,spindle-use=0/\
    max:cpu-count=8,disk-count=8,disk-size=4096,memory-size=4096,nic-count=8,spindle-use=8";

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let (n_existing, n_new) = (options.repeats(EXISTING), options.repeats(NEW));
    block_on(async {
        let [mut checks, mut lists, mut applied, mut batched] = [const { Vec::new() }; 4];
        for _ in 0..options.passes(3) {
            let daemon = start_with_instances(n_existing).await?;
            let file = write_manifest(&daemon, n_existing)?;
            for _ in 0..5 {
                checks
                    .push(daemon.measure_own_command(&["apply", "--check", "-f", &file])?.wall_ms);
                lists.push(daemon.measure_own_command(&["instance", "list"])?.wall_ms);
            }
            let file = write_manifest(&daemon, n_existing + n_new)?;
            applied.push(daemon.measure_own_command(&["apply", "--yes", "-f", &file])?.wall_ms);
            drop(daemon);

            let daemon = start_with_instances(n_existing).await?;
            let file = write_batch(&daemon, n_existing..n_existing + n_new)?;
            batched.push(daemon.measure_command(&["instance", "batch-create", &file])?.wall_ms);
        }
        let check = format!("apply --check at {n_existing}");
        let apply = format!("apply with {n_new} new instances at {n_existing}");
        Ok(vec![
            Figure::from_passes(check, "ms", &checks, ("instance list", &lists))
                .with_budget(Budget::RatioMax(3.0)),
            Figure::from_passes(apply, "ms", &applied, ("instance batch-create", &batched))
                .with_budget(Budget::RatioMax(1.2)),
        ])
    })
}

async fn start_with_instances(n: usize) -> anyhow::Result<DaemonFixture> {
    let daemon = DaemonFixture::start().await?;
    daemon.measure_command(&Vec::from_iter(POLICY.split(' ')))?;
    let file = write_manifest(&daemon, n)?;
    daemon.measure_own_command(&["apply", "--yes", "-f", &file])?;
    Ok(daemon)
}

fn write_manifest(daemon: &DaemonFixture, n: usize) -> anyhow::Result<String> {
    let mut text = "name: bench\ninstances:\n".to_owned();
    for number in 0..n {
        writeln!(text, "  - name: {}", instance_name(number)?)?;
        writeln!(text, "    os: noop\n    vcpus: 1\n    memory_mib: {MEMORY_MIB}")?;
    }
    write_file(daemon.dir().join("cluster.yaml"), &text)
}

fn write_batch(daemon: &DaemonFixture, numbers: std::ops::Range<usize>) -> anyhow::Result<String> {
    let mut instances = Vec::new();
    for number in numbers {
        instances.push(json!({
            "instance_name": instance_name(number)?,
            "mode": "create",
            "os_type": "noop",
            "disk_template": "diskless",
            "disks": [],
            "nics": [],
            "beparams": { "vcpus": 1, "minmem": MEMORY_MIB, "maxmem": MEMORY_MIB },
        }));
    }
    write_file(daemon.dir().join("batch.json"), &json!(instances).to_string())
}

fn write_file(path: PathBuf, text: &str) -> anyhow::Result<String> {
    std::fs::write(&path, text)?;
    Ok(path.to_str().context("the directory has no plain name")?.to_owned())
}
