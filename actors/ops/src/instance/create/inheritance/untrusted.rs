//! Restricts the settings that an export, an OVF package or an unsigned backup may contain.
//!
//! Anyone may have written such a source, so it may only describe the guest. A value that affects
//! the node, such as a path, a program or a QEMU argument, must be the cluster's default or come
//! from the operator.

use gantry_model::config::cloud_init;
use gantry_model::config::description::InstanceDescription;
use gantry_model::config::images::image_name_of;
use gantry_model::config::{Cluster, LinkKind, NicMode, OrDefault};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{DiskRequest, InstanceCreate, IpChoice, NicRequest};
use gantry_model::params::{
    CDROM_PARAMS, CLUSTER_ONLY_PARAMS, DiskType, EMPTY_DRIVE, HvOverrides, HypervisorKind,
    PrivateParams,
};

use super::{Inherited, Original};
use crate::steps::os_parameters::OS_IMAGE;
use crate::wrong_input;

/// Hypervisor parameters that affect only the guest, provided that the value is a single word. A
/// new parameter is untrusted until it is listed here.
#[rustfmt::skip]
const SAFE_IF_WORD: &[&str] = &[
    "acpi", "blockdev_prefix", "boot_order", "cdrom_disk_type", "cpu_cores", "cpu_sockets",
    "cpu_threads", "disk_aio", "disk_cache", "disk_discard", "disk_error", "disk_type", "firmware",
    "guest_type", "keymap", "kvm_pci_reservations", "machine_version", "max_memory", "max_vcpus",
    "migration_downtime", "nic_type", "num_ttys", "pae", "reboot_behavior", "scsi_controller_type",
    "serial_console", "serial_speed", "soundhw", "spice_image_compression",
    "spice_jpeg_wan_compression", "spice_playback_compression", "spice_streaming_video",
    "spice_use_vdagent", "spice_zlib_glz_wan_compression", "startup_timeout", "tpm", "tsc_mode",
    "usb_mouse", "use_guest_agent", "use_localtime", "user_shutdown", "vga", "vhost_net",
    "vif_type", "viridian", "virtio_net_queues", "vnet_hdr",
    "cdrom_boot_once", "disk_iothread", "enroll_certificates", "hyperv", "watchdog",
];

/// Hypervisor parameters that affect only the guest, whatever their value is.
const ALWAYS_SAFE: &[&str] = &["cpu_type", "kernel_args", "migration_caps", "root_path"];

/// Hypervisor parameters whose empty value refers to nothing on the node and disables no
/// protection.
const HARMLESS_IF_EMPTY: &[&str] = &[
    "cdrom2_image_path",
    "cdrom_image_path",
    "floppy_image_path",
    "initrd_path",
    "kernel_path",
    "pci_pass",
    "usb_devices",
];

/// Ganeti exports all parameters, including these defaults, which the user did not choose.
const GANETI_DEFAULTS: &[(&str, &str)] =
    &[("kvm_path", "/usr/bin/kvm"), ("security_model", "none"), ("use_chroot", "False")];

/// Whether the text is a single word, and so not a path, a URL, an option list or shell code.
fn is_word(text: &str) -> bool {
    !text.starts_with(['-', '.'])
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._+-".contains(letter))
}

fn is_word_list(text: &str) -> bool {
    text.split(',').all(is_word)
}

/// Returns the names of the private parameters whose values are plain words.
pub fn find_harmless_private(private: &PrivateParams) -> Vec<String> {
    let is_harmless = |name: &&str| private.reveal(name).is_some_and(is_word_list);
    private.names().filter(is_harmless).map(str::to_owned).collect()
}

fn affects_only_guest(name: &str, value: &str) -> bool {
    // A passthrough disk lets the guest send commands to a device of the node.
    let is_passthrough = DiskType::from_name(value).is_some_and(DiskType::is_passthrough);
    ALWAYS_SAFE.contains(&name)
        || (SAFE_IF_WORD.contains(&name) && is_word(value) && !is_passthrough)
        || (HARMLESS_IF_EMPTY.contains(&name) && value.is_empty())
        || (CDROM_PARAMS.contains(&name) && value == EMPTY_DRIVE)
        || (CDROM_PARAMS.contains(&name) && image_name_of(value).is_some_and(is_word))
}

/// Removes the values that only the cluster may set from the original's description.
///
/// # Errors
/// `WrongInput` if it customizes values that affect the node, and `op` does not set them.
pub(super) fn confine(
    original: &mut Original,
    op: &InstanceCreate,
    cluster: &Cluster,
) -> Result<(), Fault> {
    let description = &mut original.description;
    let mut options = Vec::new();
    let is_used = |kind: &HypervisorKind| op.hypervisor.is_none_or(|requested| requested == *kind);
    if let Some(kind) = description.hypervisor.filter(is_used) {
        let values = confine_hypervisor(description, op, cluster, kind);
        let may_share_kernel =
            matches!(kind, HypervisorKind::Chroot | HypervisorKind::Lxc | HypervisorKind::External);
        if !values.is_empty() {
            options.push(format!("-H {kind}:{}", values.join(",")));
        } else if may_share_kernel && op.hypervisor.is_none() {
            options.push(format!("-H {kind}"));
        }
    }
    options.extend(confine_os(description, &original.harmless_private, op, cluster));
    if options.is_empty() {
        return Ok(());
    }
    Err(wrong_input(format!(
        "the source has settings that reach the node, and only a signed backup may bring \
         those. Check them, and give each again with this value or another one: {}",
        options.join(" ")
    )))
}

/// Rejects a routed address that the operator did not give: the node would send its own packets for
/// that address to the guest. Also rejects user networking, which connects from the node itself.
pub(super) fn check_routes(
    requested: &InstanceCreate,
    nics: &[NicRequest],
    cluster: &Cluster,
) -> Result<(), Fault> {
    for (index, nic) in nics.iter().enumerate() {
        let mode = nic.mode.and_then(OrDefault::into_own).unwrap_or(cluster.nicparams.mode);
        let is_routed =
            mode.link_kind() == LinkKind::RoutingTable && nic.requested_network().is_none();
        let given = requested.nics.get(index).cloned().unwrap_or_default();
        let is_chosen = given.mode.is_some() || mode == cluster.nicparams.mode;
        if mode == NicMode::User && nic.requested_network().is_none() && !is_chosen {
            return Err(wrong_input(format!(
                "the source would let the guest reach the node's own services; if that is right, \
                 add --net {index}:mode=user"
            )));
        }
        for (key, choice, given) in [("ip", nic.ip, given.ip), ("ip6", nic.ip6, given.ip6)] {
            if let Some(IpChoice::Address(ip)) = choice
                && is_routed
                && given.is_none()
            {
                return Err(wrong_input(format!(
                    "the source would make the node route {ip} to the guest; if that is right, \
                     add --net {index}:{key}={ip}"
                )));
            }
        }
    }
    Ok(())
}

/// The metadata NIC exposes the cluster's private defaults, so only the operator can add it.
pub(super) fn remove_communication_nics(requested: &InstanceCreate, new: &mut Inherited) {
    if requested.instance_communication
        || requested.nics.iter().any(NicRequest::is_for_communication)
    {
        return;
    }
    while let Some(index) = new.op.nics.iter().position(NicRequest::is_for_communication) {
        new.remove_nic(index);
        new.warnings.push(
            " - WARNING: The interface for the metadata service is left out; --communication yes \
             keeps it"
                .to_owned(),
        );
    }
}

/// Asks the operator to confirm the parameters that a disk had for its provider.
pub(super) fn provider_parameters_fault(index: usize, disk: &DiskRequest) -> Fault {
    let pairs: String = disk
        .ext_params
        .iter()
        .map(|(key, value)| (key.as_str(), value))
        .chain(disk.name.as_ref().map(|name| ("name", name)))
        .map(|(key, value)| format!(",{}={}", shell_quote(key), shell_quote(value)))
        .collect();
    wrong_input(format!(
        "only a signed backup may bring the parameters of a provider. Check them, and give all \
         disks again, such as --disk {index}:size={}{pairs}",
        disk.size.0
    ))
}

/// Removes untrusted values. Returns those that the operator must confirm, as `name=value`.
fn confine_hypervisor(
    description: &mut InstanceDescription,
    op: &InstanceCreate,
    cluster: &Cluster,
    kind: HypervisorKind,
) -> Vec<String> {
    let inherited = HvOverrides::none(kind).apply_to(&cluster.hypervisor_defaults(&description.os));
    let mut to_confirm = Vec::new();
    for (values, are_defaults) in
        [(&mut description.default_hvparams, true), (&mut description.hvparams, false)]
    {
        values.retain(|name, value| {
            let value = &value.to_text();
            // An unknown parameter only causes a warning later.
            let Some(spec) = kind.specs().iter().find(|spec| spec.name == name) else {
                return true;
            };
            if affects_only_guest(name, value)
                || inherited.get(name).is_some_and(|default| default.to_text() == *value)
            {
                return true;
            }
            let is_default = are_defaults
                || spec.default.to_text() == *value
                || GANETI_DEFAULTS.contains(&(name, value))
                || CLUSTER_ONLY_PARAMS.contains(&spec.name);
            if !is_default && !op.hvparams.names().any(|overridden| overridden == name) {
                to_confirm.push(format!("{name}={}", shell_quote(value)));
            }
            false
        });
    }
    to_confirm
}

/// Returns the command-line options with the OS parameters that the operator must confirm. OS
/// scripts run as root, and take paths and mirrors from their parameters.
fn confine_os(
    description: &mut InstanceDescription,
    harmless_private: &[String],
    op: &InstanceCreate,
    cluster: &Cluster,
) -> Vec<String> {
    // A reinstall would copy this file from the node into the guest.
    description.osparams.remove(OS_IMAGE);
    let os = &description.os;
    // The other parameters of an image would reach the scripts of an OS in a later reinstall.
    let is_image = os.is_empty() || image_name_of(os).is_some();
    let is_for_guest = |name: &str| {
        is_image && (cloud_init::PARAMETERS.contains(&name) || name == cloud_init::HOST_KEY_SEED)
    };
    let inherited = cluster.settings.os.effective_parameters(os, &Default::default());
    let is_settled = |name: &str| {
        let mut hidden = op.osparams_private.names().chain(op.osparams_secret.names());
        is_for_guest(name)
            || op.osparams.contains_key(name)
            || hidden.any(|overridden| overridden == name)
    };
    let needs_operator = |name: &str, value: &str| {
        !is_settled(name)
            && !is_word_list(value)
            && inherited.get(name).is_none_or(|default| default != value)
    };
    let public = description.osparams.iter().filter(|(name, value)| needs_operator(name, value));
    let public: Vec<_> = public
        .map(|(name, value)| format!("{}={}", shell_quote(name), shell_quote(value)))
        .collect();
    let private = description
        .osparams_private
        .names()
        .filter(|name| !is_settled(name) && !harmless_private.iter().any(|known| known == name));
    let private: Vec<_> = private.map(|name| format!("{}=...", shell_quote(name))).collect();
    let options = [("-O", public), ("--os-parameters-private", private)].into_iter();
    options
        .filter(|(_, values)| !values.is_empty())
        .map(|(option, values)| format!("{option} {}", values.join(",")))
        .collect()
}

/// Quotes a value so that the operator can paste it into a shell, inside a parameter list.
fn shell_quote(text: &str) -> String {
    let visible = text.replace(char::is_control, "?").replace(',', "\\,");
    shlex::try_quote(&visible).map(String::from).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::affects_only_guest;

    #[test]
    fn a_stored_iso_is_trusted_but_a_path_is_not() {
        assert!(affects_only_guest("cdrom_image_path", "image:debian-13"));
        assert!(!affects_only_guest("cdrom_image_path", "image:../debian"));
        assert!(!affects_only_guest("cdrom_image_path", "/srv/debian.iso"));
    }
}
