//! The settings that say how a Proxmox guest is operated, and those that an instance cannot have.

use gantry_model::config::InstanceSettings;
use gantry_model::tags::check_tag;

use super::config::Config;
use crate::machine::Machine;

/// Why a key is lost, by its name without a number. Values are never shown, because those of
/// cloud-init and `args` may be secret.
const LOSSES: &[(&[&str], &str)] = &[
    (&["hostpci"], "a PCI device of the host; `gantry pci create` makes a pool for it"),
    (&["usb"], "a USB device of the host"),
    (&["serial", "parallel"], "an instance has one serial port, for its console"),
    (&["unused"], "a disk that is not attached, and its DATA IS NOT COPIED"),
    (&["virtiofs"], "a directory of the host"),
    (&["args"], "check them, and give those that you need with -H kvm:kvm_extra=..."),
    (&["hookscript"], "the cluster's hooks can do the same"),
    (&["audio"], "-H kvm:soundhw=hda adds a sound card"),
    (&["affinity"], "-H kvm:cpu_mask=... pins the CPUs"),
    (&["numa"], "-H kvm:numa_nodes=... gives the guest NUMA nodes"),
    (&["hugepages", "keephugepages"], "-H kvm:mem_path=... gives the guest huge pages"),
    (
        &["cpulimit", "cpuunits", "shares"],
        "instances have no weights or limits for CPUs and memory",
    ),
    (&["hotplug"], "disks and interfaces can always be plugged; see max_vcpus and max_memory"),
    (&["template"], "it becomes an ordinary instance"),
    (&["migrate_speed", "migrate_downtime"], "the cluster's parameters apply"),
    (&["amd-sev", "intel-tdx"], "the guest's memory is not encrypted"),
    (
        &[
            "cicustom",
            "cipassword",
            "citype",
            "ciupgrade",
            "ciuser",
            "ipconfig",
            "nameserver",
            "searchdomain",
            "sshkeys",
        ],
        "for cloud-init; the guest keeps what that has set up",
    ),
];

/// Settings that only repeat Proxmox's default, which an instance has too.
const DEFAULTS: [(&str, &str); 5] =
    [("numa", "0"), ("kvm", "1"), ("template", "0"), ("protection", "0"), ("cpulimit", "0")];

/// Takes all keys that remain.
pub(super) fn read(mut config: Config, machine: &mut Machine) {
    for (key, default) in DEFAULTS {
        if config.get(key) == Some(default) {
            config.take(key);
            machine.report.keep(key, default);
        }
    }
    if !config.description.trim().is_empty() {
        let notes = config.description.replace('\r', "").replace('\t', " ");
        keep_setting("description", "notes", notes.trim_end(), machine);
    }
    if let Some(flag) = config.take("protection") {
        keep_setting("protection", "protected", if flag == "1" { "yes" } else { &flag }, machine);
    }
    if let Some(startup) = config.take_properties("startup", "order") {
        for (name, value) in startup.rest() {
            match name {
                "order" => keep_setting(&startup.label(name), "start_order", value, machine),
                "up" => keep_setting(&startup.label(name), "start_delay", value, machine),
                _ => machine.report.lose(&startup.label(name), value),
            }
        }
    }
    if config.take("onboot").is_some() {
        machine.report.change("onboot", "an instance that was running starts again with its node");
    }
    read_tags(&config.take("tags").unwrap_or_default(), machine);

    // `qm config` shows no sections, but names the snapshot from which the guest continues.
    let parent = config.take("parent");
    if parent.is_some() || !config.snapshots.is_empty() {
        machine.report.lose("snapshots", "only the current state is copied");
    }
    if config.has_pending_changes {
        machine.report.lose("pending changes", "the settings of the last start are used");
    }
    config.take("digest");
    for key in config.keys() {
        let name = key.trim_end_matches(|letter: char| letter.is_ascii_digit());
        let known = LOSSES.iter().find(|(names, _)| names.contains(&name));
        machine.report.lose(key, known.map_or("an instance has no such setting", |(_, why)| why));
    }
}

fn keep_setting(key: &str, name: &str, value: &str, machine: &mut Machine) {
    match InstanceSettings::default().set(name, value) {
        Ok(()) => {
            machine.settings.insert(name.to_owned(), value.to_owned());
            machine.report.keep(key, format!("as the setting {name}"));
        }
        Err(error) => machine.report.lose(key, error.to_string()),
    }
}

fn read_tags(list: &str, machine: &mut Machine) {
    for tag in list.split([';', ',', ' ']).filter(|tag| !tag.is_empty()) {
        // Proxmox allows no colon, and here a tag with one can control the cluster's automation.
        if check_tag(tag).is_ok() && !tag.contains(':') {
            machine.tags.push(tag.to_owned());
        } else {
            machine.report.lose("tags", tag);
        }
    }
    machine.tags.sort();
    machine.tags.dedup();
    if !machine.tags.is_empty() {
        machine.report.keep("tags", machine.tags.join(", "));
    }
}
