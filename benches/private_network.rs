//! Benchmarks TCP between guests on two nodes: a private network against a VXLAN set up by hand.
//!
//! Two real daemons set the network up. Veth pairs replace the taps, because a guest would be
//! slower than the tunnel. `private_network.sh` sends the packets. It needs root.

use std::path::Path;

use anyhow::ensure;
use gantry_model::config::Nic;
use gantry_model::ids::NodeUuid;
use gantry_node::Ruleset;
use serde_json::json;
use uuid::Uuid;

use crate::child::{command, read_stdout};
use crate::daemon_fixture::gantry_binary;
use crate::harness::{Budget, Figure, Options};

/// With segmentation offload, and without it. Each takes about a second.
const MIB_PER_PASS: [usize; 2] = [1500, 100];
const TOOLS: [&str; 3] = ["/usr/sbin/nft", "/usr/sbin/dnsmasq", "/usr/bin/socat"];

/// Writes the input of the script for one node. Its guest has the default anti-spoofing.
fn write_files(dir: &Path, number: u8) -> anyhow::Result<()> {
    let nic: Nic = serde_json::from_value(json!({
        "uuid": Uuid::from_bytes([number; 16]).to_string(),
        "mac": format!("aa:00:00:00:00:0{number}"),
        "ip": format!("10.1.0.1{number}"),
        "nicparams": { "mode": "private" },
        "firewall": { "antispoof": "ip" },
    }))?;
    let rules = Ruleset::new(NodeUuid(Uuid::nil()), [&nic]);
    std::fs::write(dir.join(format!("{number}.nft")), rules.script)?;
    Ok(std::fs::write(dir.join(format!("{number}.port")), gantry_hv::kvm::tap_name(&nic))?)
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    if !nix::unistd::geteuid().is_root() || !TOOLS.iter().all(|tool| Path::new(tool).exists()) {
        return Ok(vec![Figure::skipped("it needs root, nftables, dnsmasq-base and socat")]);
    }
    let dir = tempfile::tempdir()?;
    write_files(dir.path(), 1)?;
    write_files(dir.path(), 2)?;

    let [mib, mib_by_frame] = MIB_PER_PASS.map(|mib| options.repeats(mib));
    let output = read_stdout(
        command(Path::new("/usr/bin/unshare"))
            .args(["--net", "--pid", "--kill-child", "--mount-proc", "bash", "-c"])
            .args([include_str!("private_network.sh"), "private_network.sh"])
            .arg(gantry_binary()?)
            .args([options.passes(9), mib, mib_by_frame].map(|number| number.to_string()))
            .current_dir(dir.path()),
    )?;

    let mut columns: [Vec<f64>; 4] = Default::default();
    for line in output.lines() {
        let times_us: Vec<f64> = line.split(' ').map(str::parse).collect::<Result<_, _>>()?;
        ensure!(times_us.len() == columns.len(), "a pass has four times, not `{line}`");
        let sizes = [mib, mib, mib_by_frame, mib_by_frame];
        for ((column, time_us), mib) in columns.iter_mut().zip(times_us).zip(sizes) {
            column.push(mib as f64 * 1e6 / time_us);
        }
    }
    let figure = |label: &str, ours: &[f64], plain: &[f64]| {
        Figure::from_passes(label, "MiB/s", ours, ("VXLAN by hand", plain))
    };
    let [ours, plain, ours_by_frame, plain_by_frame] = columns;
    Ok(vec![
        figure("TCP between two nodes", &ours, &plain).with_budget(Budget::RatioMin(0.9)),
        figure("the same without segmentation offload", &ours_by_frame, &plain_by_frame),
    ])
}
