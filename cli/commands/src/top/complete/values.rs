//! Completions for options whose values have a parser of their own, so that clap cannot list them.

use clap::Arg;
use gantry_framework::parse::{disk, nic};
use gantry_model::config::DiskTemplate;
use gantry_model::opcodes::RebootType;
use gantry_model::params::{BackendOverrides, HypervisorKind, ParamKind};

/// Returns the candidates for the value of `arg` in the command `verb`. `typed` is the part of
/// the value that the user has typed so far.
pub(super) fn list_candidates(verb: &str, arg: &Arg, typed: &str) -> Vec<String> {
    let prefix = &typed[..typed.rfind([',', ':']).map_or(0, |index| index + 1)];
    let complete = |words: Vec<&str>, suffix: &str| {
        words.iter().map(|word| format!("{prefix}{word}{suffix}")).collect()
    };
    // Commands for existing instances take parameters without the name of a hypervisor.
    let value_name = arg.get_value_names().and_then(|names| names.first());
    let names_hypervisor = value_name.is_some_and(|name| name.as_str().starts_with("HV"));
    match arg.get_long().unwrap_or_default() {
        "disk-template" | "storage" | "enabled-disk-templates" => {
            complete(DiskTemplate::ALL.map(DiskTemplate::as_str).into(), "")
        }
        "type" if matches!(verb, "reboot" | "restart") => {
            complete(RebootType::ALL.map(RebootType::as_str).into(), "")
        }
        "iallocator" | "default-iallocator" => complete(vec!["hail"], ""),
        "backend-parameters" => complete(BackendOverrides::names().collect(), "="),
        "hypervisor-parameters" if prefix.is_empty() && names_hypervisor => {
            complete(HypervisorKind::ALL.map(HypervisorKind::as_str).into(), ":")
        }
        "hypervisor-parameters" => {
            let kind = typed.split(':').next().and_then(HypervisorKind::from_name);
            let mut specs = kind.unwrap_or(HypervisorKind::Kvm).specs().iter();
            let Some((name, _)) = typed[prefix.len()..].split_once('=') else {
                return complete(specs.map(|spec| spec.name).collect(), "=");
            };
            let words: &[&str] = match specs.find(|spec| spec.name == name).map(|spec| &spec.kind) {
                Some(ParamKind::Flag) => &["true", "false"],
                Some(ParamKind::Word(words)) => words,
                _ => &[],
            };
            let words = words.iter().filter(|word| !word.is_empty());
            words.map(|word| format!("{prefix}{name}={word}")).collect()
        }
        "disk" if verb == "create" && prefix.is_empty() => Vec::new(),
        "disk" | "net" if prefix.is_empty() => complete(vec!["0"], ":"),
        "disk" => complete(disk::keys(), "="),
        "net" => complete(nic::keys(), "="),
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

/// Whether the cursor is in the value of `key`, in a list such as `0:ip=pool,network=la`.
pub(super) fn is_at_value_of(key: &str, typed: &str) -> bool {
    let last_pair = typed.rsplit([',', ':']).next().unwrap_or_default();
    last_pair.split_once('=').is_some_and(|(typed_key, _)| typed_key == key)
}
