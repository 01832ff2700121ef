//! The part of a health check that inspects a real machine's network and files. It blocks.

use std::io::ErrorKind;
use std::net::UdpSocket;
use std::path::Path;

use gantry_host::DiskSpace;
use gantry_hv::pci::PciBus;
use gantry_model::search_paths::MASTER_IP_SCRIPTS;
use gantry_model::verify::{Code, HealthCheck, Problem};
use gantry_wire::ErrorChain;
use nix::unistd::{AccessFlags, access};

/// The free space that the state directory needs. With less, the next snapshot of a large cluster's
/// state may not fit. A higher limit would complain about small system disks.
const STATE_FREE_BYTES_MIN: u64 = 256 << 20;

pub(super) fn find_problems(check: &HealthCheck, state_dir: &Path) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut report = |code, text, fix| problems.push(Problem::new(code, text, fix));
    for bridge in &check.bridges {
        if nix::net::if_::if_nametoindex(bridge.as_str()).is_err() {
            let fix = format!("run `ip link add {bridge} up type bridge` there, and connect it");
            report(Code::NodeNet, format!("bridge {bridge} does not exist"), fix);
        }
    }
    let is_foreign = |address: &_| {
        UdpSocket::bind((*address, 0))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    if let Some(address) = check.secondary_ip.filter(is_foreign) {
        let fix = "run `ip address add` there, or `gnt-node modify --secondary-ip`".to_owned();
        report(Code::NodeNet, format!("it does not have its secondary IP {address}"), fix);
    }
    for program in check.oob_programs.iter().filter(|program| !is_program(program)) {
        let text = format!("the out-of-band program {program} is missing or not executable");
        report(Code::NodeOobPath, text, install_hint(program));
    }
    let script = MASTER_IP_SCRIPTS.into_iter().find(|script| Path::new(script).exists());
    let script = script.unwrap_or(MASTER_IP_SCRIPTS[0]);
    if check.master_ip_script && !is_program(script) {
        let text = format!("the master IP script {script} is missing or not executable");
        let alternative = "or run `gnt-cluster modify --use-external-mip-script no`";
        report(Code::NodeUserScripts, text, format!("{}, {alternative}", install_hint(script)));
    }
    if !Path::new("/sys/class/net").is_dir() {
        let fix = "run `mount -t sysfs sysfs /sys` there".to_owned();
        report(Code::NodeSetup, "/sys is not mounted".to_owned(), fix);
    }
    if DiskSpace::measure(state_dir).is_ok_and(|space| space.free_bytes < STATE_FREE_BYTES_MIN) {
        let dir = state_dir.display();
        let free_mib_min = STATE_FREE_BYTES_MIN >> 20;
        let fix = format!("free some space on the file system that `df {dir}` shows");
        report(Code::NodeSetup, format!("{dir} has less than {free_mib_min} MiB free"), fix);
    }
    problems.extend(find_pci_problems(check));
    problems
}

fn find_pci_problems(check: &HealthCheck) -> Vec<Problem> {
    if check.pci_devices.is_empty() {
        return Vec::new();
    }
    let host = match PciBus::local().scan() {
        Ok(host) => host,
        Err(error) => {
            let fix = "run `gantry doctor` there".to_owned();
            return vec![Problem::new(Code::NodePci, ErrorChain(&error).to_string(), fix)];
        }
    };
    let problems = check.pci_devices.iter().filter_map(|(pool, device)| {
        let text = format!("pool {pool} has an unusable device: {}", device.check(&host).err()?);
        let fix = format!("repair that, or remove the device with `gantry pci modify {pool}`");
        Some(Problem::new(Code::NodePci, text, fix))
    });
    problems.collect()
}

fn is_program(path: &str) -> bool {
    Path::new(path).is_file() && access(path, AccessFlags::X_OK).is_ok()
}

fn install_hint(path: &str) -> String {
    if path.starts_with("/usr/sbin/fence_") {
        return "install the package fence-agents there, or correct fence_agent".to_owned();
    }
    format!("copy it with `gnt-cluster copyfile {path}`, or run `chmod +x {path}` there")
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: V25 V34
    #[test]
    fn missing_bridges_addresses_and_programs_are_reported() {
        let check = HealthCheck {
            bridges: vec!["lo".into(), "no-such-br".into()],
            secondary_ip: Some([203, 0, 113, 7].into()),
            oob_programs: vec!["/bin/sh".into(), "/etc/passwd".into(), "/bin".into()],
            ..HealthCheck::default()
        };
        let reported = find_problems(&check, &std::env::temp_dir());
        let found = reported
            .iter()
            .filter(|problem| problem.code != Code::NodeSetup)
            .map(|problem| problem.text.as_str());
        let expected = [
            "bridge no-such-br does not exist",
            "it does not have its secondary IP 203.0.113.7",
            "the out-of-band program /etc/passwd is missing or not executable",
            "the out-of-band program /bin is missing or not executable",
        ];
        assert_eq!(Vec::from_iter(found), expected);
    }
}
