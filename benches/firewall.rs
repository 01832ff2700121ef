//! Benchmarks TCP throughput through a bridge with 1,000 filtered interfaces against one.
//!
//! The rules are those that a node generates. Veth pairs replace the taps, because a guest would be
//! slower than the bridge. `firewall.sh` sends the packets. It needs root.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context as _, ensure};
use gantry_model::config::Nic;
use gantry_model::ids::NodeUuid;
use gantry_node::Ruleset;
use serde_json::json;
use uuid::Uuid;

use crate::child::command;
use crate::harness::{Budget, Figure, Options};

const N_INTERFACES: u16 = 1000;
const MIB_PER_PASS: usize = 200;
const UNSHARE: &str = "/usr/bin/unshare";
const NFT: &str = "/usr/sbin/nft";
const SOCAT: &str = "/usr/bin/socat";

/// Every NIC has a rule of its own, so that none share their chains.
fn nic(number: u16, has_rules: bool) -> anyhow::Result<Nic> {
    let [high, low] = number.to_be_bytes();
    let own_rule = format!("in:accept,proto=tcp,port={}", 10_000 + number);
    let rules = has_rules.then(|| json!(["in:accept,proto=icmp", own_rule]));
    Ok(serde_json::from_value(json!({
        "uuid": Uuid::from_u128(u128::from(number) << 80).to_string(),
        "mac": format!("aa:00:00:00:{high:02x}:{low:02x}"),
        "ip": Ipv4Addr::from(0x0a00_0002 + u32::from(number)).to_string(),
        "nicparams": { "mode": "bridged" },
        "firewall": { "antispoof": "ip", "rules": rules },
    }))?)
}

/// Writes the input of `firewall.sh`.
fn write_files(dir: &Path, has_rules: bool) -> anyhow::Result<()> {
    let nics = (0..N_INTERFACES).map(|number| nic(number, has_rules));
    let nics = nics.collect::<anyhow::Result<Vec<_>>>()?;
    let node = NodeUuid(Uuid::nil());
    std::fs::write(dir.join("one.nft"), Ruleset::new(node, &nics[..1]).script)?;
    std::fs::write(dir.join("many.nft"), Ruleset::new(node, &nics).script)?;
    let ports: Vec<String> = nics.iter().map(gantry_hv::kvm::tap_name).collect();
    Ok(std::fs::write(dir.join("ports"), ports.join("\n") + "\n")?)
}

fn kernel_accepts_rules(dir: &Path) -> anyhow::Result<bool> {
    let mut load = command(Path::new(UNSHARE));
    Ok(load.args(["--net", NFT, "-f", "one.nft"]).current_dir(dir).output()?.status.success())
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    if !nix::unistd::geteuid().is_root() || !Path::new(NFT).exists() || !Path::new(SOCAT).exists() {
        return Ok(vec![Figure::skipped("it needs root, nftables and socat")]);
    }
    let dir = tempfile::tempdir()?;
    let mut label = "1,000 interfaces with anti-spoofing and rules";
    write_files(dir.path(), true)?;
    if !kernel_accepts_rules(dir.path())? {
        label = "1,000 interfaces with anti-spoofing only (no nf_conntrack_bridge)";
        write_files(dir.path(), false)?;
    }

    let mib = options.repeats(MIB_PER_PASS);
    let output = command(Path::new(UNSHARE))
        .args(["--net", "bash", "-c", include_str!("firewall.sh"), "firewall.sh"])
        .args([options.passes(9).to_string(), mib.to_string()])
        .current_dir(dir.path())
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let mut many = Vec::new();
    let mut one = Vec::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        let (many_us, one_us) = line.split_once(' ').context("a pass has two times")?;
        many.push(mib as f64 * 1e6 / many_us.parse::<f64>()?);
        one.push(mib as f64 * 1e6 / one_us.parse::<f64>()?);
    }
    let figure = Figure::from_passes(label, "MiB/s", &many, ("one interface", &one));
    Ok(vec![figure.with_budget(Budget::RatioMin(0.9))])
}
