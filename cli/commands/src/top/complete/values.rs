//! Completions for options whose values have a parser of their own, so that clap cannot list them.

use gantry_framework::parse::{disk, nic};
use gantry_model::config::DiskTemplate;
use gantry_model::opcodes::RebootType;
use gantry_model::params::{BackendOverrides, HypervisorKind};

/// Returns the candidates for the value of `option` in the command `verb`. `typed` is the part of
/// the value that the user has typed so far.
pub(super) fn list_candidates(verb: &str, option: &str, typed: &str) -> Vec<String> {
    let prefix = &typed[..typed.rfind([',', ':']).map_or(0, |index| index + 1)];
    let complete = |words: Vec<&str>, suffix: &str| {
        words.iter().map(|word| format!("{prefix}{word}{suffix}")).collect()
    };
    match option {
        "disk-template" | "enabled-disk-templates" => {
            complete(DiskTemplate::ALL.map(DiskTemplate::as_str).into(), "")
        }
        "type" if verb == "reboot" => complete(RebootType::ALL.map(RebootType::as_str).into(), ""),
        "iallocator" | "default-iallocator" => complete(vec!["hail"], ""),
        "backend-parameters" => complete(BackendOverrides::names().collect(), "="),
        // `startup` takes parameters for the instance's own hypervisor, without a hypervisor name.
        "hypervisor-parameters" if prefix.is_empty() && verb != "startup" => {
            complete(HypervisorKind::ALL.map(HypervisorKind::as_str).into(), ":")
        }
        "hypervisor-parameters" => {
            let kind = typed.split(':').next().and_then(HypervisorKind::from_name);
            let specs = kind.unwrap_or(HypervisorKind::Kvm).specs().iter();
            complete(specs.map(|spec| spec.name).collect(), "=")
        }
        "disk" | "net" if prefix.is_empty() => complete(vec!["0"], ":"),
        "disk" => complete(disk::KEYS.split(", ").collect(), "="),
        "net" => complete(nic::KEYS.split(", ").collect(), "="),
        _ => Vec::new(),
    }
}

/// Returns the value name of the positional arguments if this selection option changes it.
pub(super) fn positional_value_name(option: &str) -> Option<&'static str> {
    match option {
        "--node" | "--primary" | "--secondary" => Some("NODE"),
        "--tags" | "--node-tags" | "--pri-node-tags" | "--sec-node-tags" => Some("TAG"),
        _ => None,
    }
}
