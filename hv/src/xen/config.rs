//! The configuration file of a domain, in the syntax of xl.cfg(5).

use std::path::{Path, PathBuf};

use gantry_model::config::{DiskMode, GuestSpec, LinkKind, Nic, NicMode};
use gantry_model::params::{
    BlockdevPrefix, CpuMask, CpuSet, HvParams, ParamRef, XenDiskType, XenGuestType, XenHvmParams,
    XenPvmParams, XenSoundCard,
};
use gantry_model::units::MiB;

/// The port of VNC's display 0.
const VNC_PORT_FIRST: u16 = 5_900;

/// A hotplug script that does nothing. Xen requires a script even if the daemon connects the NIC.
const NOOP_SCRIPT: &str = "/bin/true";

/// Everything that the file depends on.
pub(super) struct ConfigInputs<'a> {
    pub(super) spec: &'a GuestSpec,
    pub(super) disks: &'a [PathBuf],
    pub(super) memory: MiB,
    pub(super) block_script: &'a Path,
    pub(super) vif_script: Option<&'a str>,
    pub(super) vnc_password: Option<&'a str>,
    /// The socket on which the display listens if it has no network address.
    pub(super) display_socket: &'a Path,
}

/// Returns a text parameter, or "" if this guest type has no such parameter.
pub(super) fn text_param<'a>(spec: &'a GuestSpec, name: &str) -> &'a str {
    match spec.hvparams.get(name) {
        Some(ParamRef::Text(text)) => text,
        _ => "",
    }
}

/// Whether the guest runs without the processor's virtualization extensions.
pub(super) fn is_pv(spec: &GuestSpec) -> bool {
    matches!(&spec.hvparams, HvParams::XenPvm(params) if params.guest_type == XenGuestType::Pv)
}

#[derive(Default)]
struct ConfigWriter(String);

impl ConfigWriter {
    fn write_raw(&mut self, key: &str, value: &dyn std::fmt::Display) {
        self.0.push_str(&format!("{key} = {value}\n"));
    }

    fn write_flag(&mut self, key: &str, is_on: bool) {
        self.write_raw(key, &u8::from(is_on));
    }

    /// Omits an empty value, so that Xen uses its own default.
    fn write_text(&mut self, key: &str, value: &str) {
        if !value.is_empty() {
            self.write_raw(key, &quote(value));
        }
    }

    fn write_list(&mut self, key: &str, values: &[String]) {
        if !values.is_empty() {
            let values: Vec<String> = values.iter().map(|value| quote(value)).collect();
            self.write_raw(key, &format!("[{}]", values.join(", ")));
        }
    }
}

fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
}

pub(super) fn render(inputs: &ConfigInputs<'_>) -> String {
    let spec = inputs.spec;
    let mut file = ConfigWriter::default();
    file.write_text("name", spec.name.as_str());
    file.write_text("uuid", &spec.instance.to_string());
    file.write_raw("memory", &inputs.memory.0);
    file.write_raw("maxmem", &spec.memory.0);
    file.write_raw("vcpus", &spec.vcpus);
    let cpus = |set: &CpuSet| set.to_taskset_list().unwrap_or_else(|| "all".to_owned());
    match CpuMask::parse(text_param(spec, "cpu_mask")) {
        Ok(CpuMask::Guest(set)) => {
            file.write_text("cpus", &set.to_taskset_list().unwrap_or_default());
        }
        Ok(CpuMask::PerCpu(sets)) => {
            file.write_list("cpus", &sets.iter().map(cpus).collect::<Vec<_>>());
        }
        Err(_) => {}
    }
    for (key, name) in [("cap", "cpu_cap"), ("cpu_weight", "cpu_weight")] {
        if let Some(ParamRef::Number(number @ 1..)) = spec.hvparams.get(name) {
            file.write_raw(key, &number);
        }
    }
    file.write_text("pool", text_param(spec, "cpu_pool"));
    file.write_text("cpuid", text_param(spec, "cpuid"));
    file.write_text("tsc_mode", text_param(spec, "tsc_mode"));
    let devices = text_param(spec, "pci_pass").split_terminator(';').map(str::to_owned);
    file.write_list("pci", &devices.collect::<Vec<_>>());
    file.write_list("disk", &format_disk_specs(inputs));
    file.write_list(
        "vif",
        &spec.nics.iter().map(|nic| format_vif_spec(inputs, nic)).collect::<Vec<_>>(),
    );
    match &spec.hvparams {
        HvParams::XenPvm(params) => write_pvm(&mut file, params),
        HvParams::XenHvm(params) => write_hvm(&mut file, params, inputs),
        _ => {}
    }
    file.0
}

fn write_pvm(file: &mut ConfigWriter, params: &XenPvmParams) {
    file.write_text("type", params.guest_type.as_str());
    if params.use_bootloader {
        file.write_text("bootloader", &params.bootloader_path);
        let args = params.bootloader_args.split_whitespace().map(str::to_owned);
        file.write_list("bootloader_args", &args.collect::<Vec<_>>());
    } else {
        file.write_text("kernel", &params.kernel_path);
        file.write_text("ramdisk", &params.initrd_path);
    }
    file.write_text("root", &params.root_path);
    file.write_text("extra", &params.kernel_args);
}

fn write_hvm(file: &mut ConfigWriter, params: &XenHvmParams, inputs: &ConfigInputs<'_>) {
    file.write_text("type", "hvm");
    file.write_text("firmware", &params.kernel_path);
    if !params.device_model.is_empty() {
        file.write_text("device_model_version", "qemu-xen");
        file.write_text("device_model_override", &params.device_model);
    }
    file.write_text("boot", &params.boot_order);
    file.write_text("serial", "pty");
    file.write_text("soundhw", params.soundhw.map_or("", XenSoundCard::as_str));
    file.write_flag("acpi", params.acpi);
    file.write_flag("pae", params.pae);
    file.write_flag("viridian", params.viridian);
    file.write_flag("localtime", params.use_localtime);
    file.write_flag("xen_platform_pci", params.disk_type == XenDiskType::Paravirtual);

    file.write_flag("usb", true);
    file.write_list("usbdevice", &["tablet".to_owned()]);
    let display = inputs.spec.network_port.and_then(|port| port.checked_sub(VNC_PORT_FIRST));
    let display = display.filter(|_| !params.vnc_bind_address.is_empty());
    file.write_flag("vnc", true);
    file.write_flag("vncunused", false);
    if let Some(display) = display {
        file.write_text("vnclisten", &params.vnc_bind_address);
        file.write_raw("vncdisplay", &display);
        file.write_text("vncpasswd", inputs.vnc_password.unwrap_or_default());
    } else {
        file.write_text("vnclisten", &format!("unix:{}", inputs.display_socket.display()));
    }
}

/// The disk specifications. `target` comes last, because it takes the rest of the text, including
/// commas.
fn format_disk_specs(inputs: &ConfigInputs<'_>) -> Vec<String> {
    let (prefix, cdrom) = match &inputs.spec.hvparams {
        HvParams::XenPvm(params) => (params.blockdev_prefix, ""),
        HvParams::XenHvm(params) => (params.blockdev_prefix, params.cdrom_image_path.as_str()),
        _ => return Vec::new(),
    };
    // The CD drive is the third IDE device, as in Ganeti.
    let letters = ('a'..='z').filter(|letter| *letter != 'c' || cdrom.is_empty());
    let disk_specs =
        inputs.spec.disks.iter().zip(inputs.disks).zip(letters).map(|((disk, path), letter)| {
            let fits = match prefix {
                BlockdevPrefix::Hd => letter <= 'd',
                _ => letter <= 'p',
            };
            let prefix = if fits { prefix } else { BlockdevPrefix::Xvd };
            let access = if disk.mode == DiskMode::Ro { "ro" } else { "rw" };
            let script = inputs.block_script.display();
            let path = path.display();
            format!(
                "format=raw,vdev={prefix}{letter},access={access},script={script},target={path}"
            )
        });
    let drive = format!("format=raw,vdev=hdc,devtype=cdrom,backendtype=qdisk,target={cdrom}");
    disk_specs.chain((!cdrom.is_empty()).then_some(drive)).collect()
}

fn format_vif_spec(inputs: &ConfigInputs<'_>, nic: &Nic) -> String {
    let mut vif = format!("mac={},script={}", nic.mac, inputs.vif_script.unwrap_or(NOOP_SCRIPT));
    if let Some(ip) = nic.ip {
        vif.push_str(&format!(",ip={ip}"));
    }
    let link = nic.nicparams.link.as_deref().unwrap_or_default();
    match (
        nic.nicparams.mode.map(NicMode::link_kind),
        nic.nicparams.vlan.as_deref().unwrap_or_default(),
    ) {
        (Some(LinkKind::Bridge | LinkKind::OwnBridge), _) => {
            vif.push_str(&format!(",bridge={link}"));
        }
        // Xen's script wants a dot before the untagged VLAN, which is optional in Ganeti.
        (Some(LinkKind::Switch), vlan) => {
            let dot = if vlan.starts_with(|first: char| first.is_ascii_digit()) { "." } else { "" };
            vif.push_str(&format!(",bridge={link}{dot}{vlan}"));
        }
        (Some(LinkKind::RoutingTable | LinkKind::PciPool | LinkKind::None) | None, _) => {}
    }
    match &inputs.spec.hvparams {
        HvParams::XenHvm(params) if params.emulates_nics() => {
            format!("{vif},type=ioemu,model={}", params.nic_type)
        }
        _ => format!("{vif},type=vif"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_end_its_quotes() {
        assert_eq!(quote("a\" b='c' \\"), r#""a\" b='c' \\""#);
    }
}
