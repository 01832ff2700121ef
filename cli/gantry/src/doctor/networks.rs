//! Checks that private networks can be created, and that those of this node work.

use gantry_framework::machine::Finding;
use gantry_hv::network::private::{TOPOLOGY_FILE, Topology, diagnose};

use super::{Host, failed, ok, warning};

const CHECK: &str = "private networks";

/// Returns one finding for each problem, or one that says that there is none.
pub(super) async fn check_private_networks(host: &Host) -> Vec<Finding> {
    let record = std::fs::read(host.state_dir.path().join(TOPOLOGY_FILE)).unwrap_or_default();
    let Ok(topology) = serde_json::from_slice::<Topology>(&record) else {
        return vec![check_programs(host)];
    };
    let problems = diagnose(&*host.runner, &topology, &|_| true).await;
    let mut findings: Vec<_> =
        problems.into_iter().map(|problem| failed(CHECK, problem.text, problem.fix)).collect();
    for name in topology.list_broken_networks() {
        let advice = "`gantry cluster verify --live` and the log of the daemon say why";
        findings.push(failed(CHECK, format!("network {name} is not completely set up"), advice));
    }
    if findings.is_empty() {
        let names: Vec<_> = topology.networks.values().map(|spec| spec.name.as_str()).collect();
        findings.push(ok(CHECK, names.join(", ")));
    }
    findings
}

fn check_programs(host: &Host) -> Finding {
    if host.has_file("/usr/sbin/nft") && host.has_file("/usr/sbin/dnsmasq") {
        return ok(CHECK, "nft and dnsmasq are installed");
    }
    let advice = "install the Debian packages nftables and dnsmasq-base";
    warning(CHECK, "nft or dnsmasq is missing, so `gantry network create` would fail", advice)
}
