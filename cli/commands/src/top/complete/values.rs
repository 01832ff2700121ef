//! Completions for options whose values have a parser of their own, so that clap cannot list them.

use gantry_framework::parse::{disk, nic};
use gantry_model::config::DiskTemplate;
use gantry_model::opcodes::RebootType;
use gantry_model::params::{BackendOverrides, HypervisorKind};

/// Returns the candidates for the value of `option` in the command `verb`. `typed` is the part of
/// the value that the user has typed so far.
pub(super) fn candidates(verb: &str, option: &str, typed: &str) -> Vec<String> {
    let before = &typed[..typed.rfind([',', ':']).map_or(0, |at| at + 1)];
    let all = |words: Vec<&str>, sign: &str| {
        words.iter().map(|word| format!("{before}{word}{sign}")).collect()
    };
    match option {
        "disk-template" | "enabled-disk-templates" => {
            all(DiskTemplate::ALL.map(DiskTemplate::as_str).into(), "")
        }
        "type" if verb == "reboot" => all(RebootType::ALL.map(RebootType::as_str).into(), ""),
        "iallocator" | "default-iallocator" => all(vec!["hail"], ""),
        "backend-parameters" => all(BackendOverrides::names().collect(), "="),
        // `startup` takes parameters for the instance's own hypervisor, without a hypervisor name.
        "hypervisor-parameters" if before.is_empty() && verb != "startup" => {
            all(HypervisorKind::ALL.map(HypervisorKind::as_str).into(), ":")
        }
        "hypervisor-parameters" => {
            let kind = typed.split(':').next().and_then(HypervisorKind::from_word);
            let specs = kind.unwrap_or(HypervisorKind::Kvm).specs().iter();
            all(specs.map(|spec| spec.name).collect(), "=")
        }
        "disk" | "net" if before.is_empty() => all(vec!["0"], ":"),
        "disk" => all(disk::KEYS.split(", ").collect(), "="),
        "net" => all(nic::KEYS.split(", ").collect(), "="),
        _ => Vec::new(),
    }
}

/// Returns the value name of the positional arguments if this selection option changes it.
pub(super) fn selected_by(option: &str) -> Option<&'static str> {
    match option {
        "--node" | "--primary" | "--secondary" => Some("NODE"),
        "--tags" | "--node-tags" | "--pri-node-tags" | "--sec-node-tags" => Some("TAG"),
        _ => None,
    }
}
