//! The identity, the processors, the memory and the small devices of a Proxmox guest.

use gantry_model::params::GraphicsCard;
use uuid::Uuid;

use super::config::{Config, parse_number};
use super::{ProxmoxError, invalid};
use crate::machine::Machine;

/// Proxmox's default for `memory`, in MiB.
const DEFAULT_MEMORY_MIB: u32 = 512;

/// The values of `ostype` for the versions of Windows that have no Hyper-V enlightenments.
const OLD_WINDOWS: [&str; 3] = ["w2k", "w2k3", "wxp"];

pub(super) fn read(config: &mut Config, machine: &mut Machine) -> Result<(), ProxmoxError> {
    read_identity(config, machine)?;
    read_memory(config, machine)?;
    read_topology(config, machine)?;
    read_cpu_model(config, machine)?;
    read_os(config, machine)?;
    read_display(config, machine)?;
    read_devices(config, machine)
}

fn read_identity(config: &mut Config, machine: &mut Machine) -> Result<(), ProxmoxError> {
    machine.name = config.take("name").unwrap_or_default().to_ascii_lowercase();
    let mut smbios = config.take_properties("smbios1", "").unwrap_or_default();
    if let Some(text) = smbios.take("uuid") {
        let uuid = Uuid::parse_str(&text).map_err(|_| invalid("smbios1", &text, "a UUID"))?;
        machine.stored.insert("uuid".to_owned(), uuid.to_string());
        machine.report.keep("smbios1 uuid", uuid.to_string());
    }
    for (name, _) in smbios.rest().filter(|(name, _)| *name != "base64") {
        machine.report.lose(&smbios.label(name), "software that is licensed for it may object");
    }
    if config.take("vmgenid").is_some() {
        machine.report.change("vmgenid", "it is new, as after a restore");
    }
    Ok(())
}

fn read_memory(config: &mut Config, machine: &mut Machine) -> Result<(), ProxmoxError> {
    let current =
        config.take_properties("memory", "current").and_then(|mut all| all.take("current"));
    let memory = current.map(|text| parse_number("memory", &text)).transpose()?;
    let memory = memory.unwrap_or(DEFAULT_MEMORY_MIB);
    machine.report.keep("memory", format!("{memory} MiB"));
    let minimum = match config.take_number("balloon")? {
        None => memory,
        Some(0) => {
            machine.report.change("balloon", "the guest gets one, but keeps all its memory");
            memory
        }
        Some(minimum) => {
            machine.report.keep("balloon", format!("at least {minimum} MiB"));
            minimum.min(memory)
        }
    };
    machine.backend.insert("maxmem".to_owned(), memory.to_string());
    machine.backend.insert("minmem".to_owned(), minimum.to_string());
    Ok(())
}

fn read_topology(config: &mut Config, machine: &mut Machine) -> Result<(), ProxmoxError> {
    let legacy_sockets = config.take_number("smp")?;
    let sockets = config.take_number("sockets")?.or(legacy_sockets).unwrap_or(1).max(1);
    let cores = config.take_number("cores")?.unwrap_or(1).max(1);
    let n_cpus_max = sockets.saturating_mul(cores);
    let n_cpus = config.take_number("vcpus")?.filter(|n_cpus| *n_cpus > 0).unwrap_or(n_cpus_max);
    // QEMU derives the cores, so the number of CPUs can still be changed with one option.
    machine.set_kvm("cpu_sockets", &sockets.to_string());
    if n_cpus < n_cpus_max {
        machine.set_kvm("max_vcpus", &n_cpus_max.to_string());
        machine.report.keep("vcpus", format!("{n_cpus} of {n_cpus_max}"));
    }
    machine.backend.insert("vcpus".to_owned(), n_cpus.to_string());
    machine.report.keep("sockets, cores", format!("{sockets} x {cores}"));
    Ok(())
}

fn read_cpu_model(config: &mut Config, machine: &mut Machine) -> Result<(), ProxmoxError> {
    let mut cpu = config.take_properties("cpu", "cputype").unwrap_or_default();
    let name = cpu.take("cputype").unwrap_or_else(|| "kvm64".to_owned());
    let is_word = |text: &str| {
        text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._+-".contains(letter))
    };
    if !is_word(&name) {
        return Err(invalid("cpu", &name, "a CPU model"));
    }
    if name.starts_with("custom-") {
        machine
            .report
            .lose("cpu", format!("{name} is the host's own; it gets the cluster's model"));
        return Ok(());
    }
    let mut parts = vec![match name.as_str() {
        "kvm64" => "kvm64,+lahf-lm,+sep",
        "x86-64-v2-AES" => "x86-64-v2",
        other => other,
    }];
    if name == "x86-64-v2" {
        machine.report.change("cpu", "x86-64-v2, which here includes AES");
    } else {
        machine.report.keep("cpu", &name);
    }
    let flags = cpu.take("flags").unwrap_or_default();
    for flag in flags.split_terminator(';') {
        // Proxmox invents `nested-virt`, and the parameter `hyperv` chooses the enlightenments.
        let is_qemus = !flag.contains("nested-virt") && !flag.contains("hv-");
        if flag.starts_with(['+', '-']) && is_word(flag) && is_qemus {
            parts.push(flag);
            machine.report.keep("cpu flags", flag);
        } else {
            machine.report.lose("cpu flags", flag);
        }
    }
    if cpu.take_flag("hidden")? == Some(true) {
        parts.push("kvm=off");
        machine.report.keep("cpu hidden", "on");
    }
    machine.set_kvm("cpu_type", &parts.join(","));
    for (property, value) in cpu.rest() {
        machine.report.lose(&cpu.label(property), value);
    }
    Ok(())
}

fn read_os(config: &mut Config, machine: &mut Machine) -> Result<(), ProxmoxError> {
    let os = config.take("ostype").unwrap_or_else(|| "other".to_owned());
    let is_windows = os.starts_with('w');
    let has_hyperv = is_windows && !OLD_WINDOWS.contains(&os.as_str());
    machine.set_kvm("hyperv", &has_hyperv.to_string());
    machine
        .report
        .keep("ostype", if has_hyperv { format!("{os}, with Hyper-V's features") } else { os });
    for (key, parameter, default) in
        [("localtime", "use_localtime", is_windows), ("acpi", "acpi", true)]
    {
        let given = config.take_flag(key)?;
        machine.set_kvm(parameter, &given.unwrap_or(default).to_string());
        if let Some(is_on) = given {
            machine.report.keep(key, if is_on { "on" } else { "off" });
        }
    }
    if config.take_flag("reboot")? == Some(false) {
        machine.set_kvm("reboot_behavior", "exit");
        machine.report.keep("reboot", "a reboot stops the guest");
    }
    Ok(())
}

fn read_display(config: &mut Config, machine: &mut Machine) -> Result<(), ProxmoxError> {
    if let Some(keymap) = config.take("keyboard") {
        machine.set_kvm("keymap", &keymap);
        machine.report.keep("keyboard", keymap);
    }
    if config.take_flag("tablet")?.is_some() {
        machine.report.change("tablet", "the guest has one if it has a display");
    }
    let Some(mut vga) = config.take_properties("vga", "type") else {
        machine.set_kvm("vga", GraphicsCard::Std.as_str());
        return Ok(());
    };
    let name = vga.take("type").unwrap_or_else(|| "std".to_owned());
    let card = match GraphicsCard::from_name(&name) {
        Some(card) => card,
        None if name.starts_with("serial") => GraphicsCard::None,
        None if name.starts_with("qxl") => GraphicsCard::Qxl,
        None if name.starts_with("virtio") => GraphicsCard::Virtio,
        None => GraphicsCard::Std,
    };
    machine.set_kvm("vga", card.as_str());
    if card.as_str() == name || card == GraphicsCard::None {
        machine.report.keep("vga", name);
    } else {
        machine.report.change("vga", format!("{name} becomes {card}"));
    }
    for (property, value) in vga.rest() {
        machine.report.lose(&vga.label(property), value);
    }
    Ok(())
}

fn read_devices(config: &mut Config, machine: &mut Machine) -> Result<(), ProxmoxError> {
    let mut agent = config.take_properties("agent", "enabled").unwrap_or_default();
    let has_agent = agent.take_flag("enabled")? == Some(true);
    machine.set_kvm("use_guest_agent", &has_agent.to_string());
    if has_agent {
        if agent.take("type").as_deref() == Some("isa") {
            machine.report.change("agent", "its channel moves from ISA to virtio");
        } else {
            machine.report.keep("agent", "on");
        }
        for (property, value) in agent.rest() {
            machine.report.lose(&agent.label(property), value);
        }
    }
    if let Some(watchdog) = config.take_properties("watchdog", "model") {
        machine.set_kvm("watchdog", "True");
        let is_same = watchdog.rest().all(|(_, value)| ["i6300esb", "reset"].contains(&value));
        if is_same {
            machine.report.keep("watchdog", "i6300esb");
        } else {
            machine.report.change("watchdog", "an i6300esb, which resets the guest");
        }
    }
    if config.take("rng0").is_some() {
        machine.report.keep("rng0", "every guest has one");
    }
    if config.get("serial0") == Some("socket") {
        config.take("serial0");
        machine.report.keep("serial0", "`gantry instance console` connects to it");
    }
    Ok(())
}
