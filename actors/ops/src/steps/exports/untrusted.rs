//! What an export, an OVF package or an unsigned backup may say about its instance.
//!
//! Anybody may have written it, so it only describes the guest. What reaches the node, such as a
//! path, a program or an argument of QEMU, must be the cluster's default or come from the operator.

use gantry_model::config::exports::section::{HYPERVISOR, OS, UNCHANGED};
use gantry_model::config::exports::{ExportConfig, FoundExport};
use gantry_model::config::images::image_of;
use gantry_model::config::{Cluster, NicMode, OrDefault};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{InstanceCreate, IpChoice, NicRequest};
use gantry_model::params::{CLUSTER_ONLY, DiskType, HvOverrides, HypervisorKind};

use super::config::read;
use crate::steps::os_parameters::OS_IMAGE;
use crate::wrong_input;

/// They only reach the guest if their value is one word. A new parameter is untrusted until it is
/// listed.
#[rustfmt::skip]
const GUEST_WORDS: &[&str] = &[
    "acpi", "blockdev_prefix", "boot_order", "cdrom_disk_type", "cpu_cores", "cpu_sockets",
    "cpu_threads", "disk_aio", "disk_cache", "disk_discard", "disk_error", "disk_type", "firmware",
    "guest_type", "keymap", "kvm_pci_reservations", "machine_version", "max_memory", "max_vcpus",
    "migration_downtime", "nic_type", "num_ttys", "pae", "reboot_behavior", "scsi_controller_type",
    "serial_console", "serial_speed", "soundhw", "spice_image_compression",
    "spice_jpeg_wan_compression", "spice_playback_compression", "spice_streaming_video",
    "spice_use_vdagent", "spice_zlib_glz_wan_compression", "startup_timeout", "tpm", "tsc_mode",
    "usb_mouse", "use_guest_agent", "use_localtime", "user_shutdown", "vga", "vhost_net",
    "vif_type", "viridian", "virtio_net_queues", "vnet_hdr",
];

/// They only reach the guest, whatever their value is.
const GUEST_TEXTS: &[&str] = &["cpu_type", "kernel_args", "migration_caps", "root_path"];

/// Without a value they name nothing on the node, and turn no protection off.
const HARMLESS_IF_EMPTY: &[&str] = &[
    "cdrom2_image_path",
    "cdrom_image_path",
    "floppy_image_path",
    "initrd_path",
    "kernel_path",
    "pci_pass",
    "usb_devices",
];

/// Ganeti writes all parameters into an export. These values mean that nobody has chosen one.
const GANETI_DEFAULTS: &[(&str, &str)] =
    &[("kvm_path", "/usr/bin/kvm"), ("security_model", "none"), ("use_chroot", "False")];

/// No path, URL, list of options or shell code.
fn is_word(text: &str) -> bool {
    !text.starts_with(['-', '.'])
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._+-".contains(letter))
}

fn is_word_list(text: &str) -> bool {
    text.split(',').all(is_word)
}

/// The value of [`FoundExport::harmless_private`].
pub fn harmless_private(config: &ExportConfig) -> Vec<String> {
    let is_harmless = |name: &&str| config.private.reveal(name).is_some_and(is_word_list);
    config.private.names().filter(is_harmless).map(str::to_owned).collect()
}

fn stays_in_guest(name: &str, value: &str) -> bool {
    // With these, the guest sends commands to a device of the node.
    let is_passthrough = DiskType::from_word(value).is_some_and(DiskType::is_passthrough);
    GUEST_TEXTS.contains(&name)
        || (GUEST_WORDS.contains(&name) && is_word(value) && !is_passthrough)
        || (HARMLESS_IF_EMPTY.contains(&name) && value.is_empty())
}

/// The description without the values that the cluster decides. `os` is the instance's.
///
/// # Errors
/// If somebody has chosen values that reach the node, and `op` does not replace or repeat them.
pub(super) fn confine(
    found: &FoundExport,
    op: &InstanceCreate,
    cluster: &Cluster,
    os: &str,
) -> Result<ExportConfig, Fault> {
    let mut config = found.config.clone();
    let mut options = Vec::new();
    let kind: Option<HypervisorKind> = read(&config, HYPERVISOR)?;
    if let Some(kind) = kind.filter(|kind| op.hypervisor.is_none_or(|given| given == *kind)) {
        let values = confine_hypervisor(&mut config, op, cluster, kind, os);
        let is_container = matches!(kind, HypervisorKind::Chroot | HypervisorKind::Lxc);
        if !values.is_empty() {
            options.push(format!("-H {kind}:{}", values.join(",")));
        } else if is_container && op.hypervisor.is_none() {
            options.push(format!("-H {kind}"));
        }
    }
    options.extend(confine_os(&mut config, &found.harmless_private, op, cluster, os));
    if options.is_empty() {
        return Ok(config);
    }
    Err(wrong_input(format!(
        "the source has settings that reach the node, and only a signed backup may bring \
         those. Check them, and give each again with this value or another one: {}",
        options.join(" ")
    )))
}

/// The node sends its own packets for a routed address to the guest.
pub(super) fn check_routes(
    given: &InstanceCreate,
    nics: &[NicRequest],
    cluster: &Cluster,
) -> Result<(), Fault> {
    for (index, nic) in nics.iter().enumerate() {
        let mode = nic.mode.and_then(OrDefault::own).unwrap_or(cluster.nicparams.mode);
        let is_routed = mode == NicMode::Routed && nic.own_network().is_none();
        let is_given = given.nics.get(index).is_some_and(|given| given.ip.is_some());
        if let Some(IpChoice::Address(ip)) = nic.ip
            && is_routed
            && !is_given
        {
            return Err(wrong_input(format!(
                "the source would make the node route {ip} to the guest; if that is right, \
                 add --net {index}:ip={ip}"
            )));
        }
    }
    Ok(())
}

/// Returns the values that need the operator, as `name=value`.
fn confine_hypervisor(
    config: &mut ExportConfig,
    op: &InstanceCreate,
    cluster: &Cluster,
    kind: HypervisorKind,
    os: &str,
) -> Vec<String> {
    let inherited = HvOverrides::none(kind).over(&cluster.hypervisor_defaults(os));
    let mut chosen = Vec::new();
    for section in [UNCHANGED, HYPERVISOR] {
        let Some(values) = config.sections.get_mut(section) else { continue };
        values.retain(|name, value| {
            // An unknown one is only named in a warning.
            let Some(spec) = kind.specs().iter().find(|spec| spec.name == name) else {
                return true;
            };
            if stays_in_guest(name, value)
                || inherited.get(name).is_some_and(|own| own.to_text() == *value)
            {
                return true;
            }
            let is_unchosen = section == UNCHANGED
                || value == "None"
                || spec.default.to_text() == *value
                || GANETI_DEFAULTS.contains(&(name, value))
                || CLUSTER_ONLY.contains(&spec.name);
            if !is_unchosen && !op.hvparams.names().any(|given| given == name) {
                chosen.push(format!("{name}={}", quoted(value)));
            }
            false
        });
    }
    chosen
}

/// Scripts run as root, and take paths and mirrors from their parameters. Returns options.
fn confine_os(
    config: &mut ExportConfig,
    harmless_private: &[String],
    op: &InstanceCreate,
    cluster: &Cluster,
    os: &str,
) -> Vec<String> {
    // A reinstallation would copy that file of the node into the guest.
    if let Some(values) = config.sections.get_mut(OS) {
        values.remove(OS_IMAGE);
    }
    if os.is_empty() || image_of(os).is_some() {
        return Vec::new();
    }
    let inherited = cluster.settings.os.filled(os, &Default::default());
    let is_given = |name: &str| {
        let mut hidden = op.osparams_private.names().chain(op.osparams_secret.names());
        op.osparams.contains_key(name) || hidden.any(|given| given == name)
    };
    let needs_operator = |name: &str, value: &str| {
        !is_given(name)
            && !is_word_list(value)
            && inherited.get(name).is_none_or(|own| own != value)
    };
    let public = config.section(OS).filter(|(name, value)| needs_operator(name, value));
    let public: Vec<_> =
        public.map(|(name, value)| format!("{}={}", quoted(name), quoted(value))).collect();
    let private = config
        .private
        .names()
        .filter(|name| !is_given(name) && !harmless_private.iter().any(|known| known == name));
    let private: Vec<_> = private.map(|name| format!("{}=...", quoted(name))).collect();
    let options = [("-O", public), ("--os-parameters-private", private)].into_iter();
    options
        .filter(|(_, values)| !values.is_empty())
        .map(|(option, values)| format!("{option} {}", values.join(",")))
        .collect()
}

/// The operator may paste it into a shell, inside a list of parameters.
fn quoted(text: &str) -> String {
    let visible = text.replace(char::is_control, "?").replace(',', "\\,");
    shlex::try_quote(&visible).map(String::from).unwrap_or_default()
}
