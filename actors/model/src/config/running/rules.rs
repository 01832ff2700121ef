//! Says which parts of a running guest's spec follow the configuration.
//!
//! By default, a field or parameter keeps its value until the guest restarts: a migration carries
//! it along, and a different configured value is a pending change. The lists here are the
//! exceptions.
//!
//! The running spec comes from the source node, which must gain nothing on the target with it. So
//! whatever names something on a node is replaced by the configured value, or must equal it, or
//! must be among the instance's [`Grants`].

use super::Grants;
use super::settings::{Values, shorten};
use crate::config::{GuestSpec, Nic, Volume};
use crate::ids::DiskUuid;
use crate::params::{CdMedium, HvParams, ParamKind, ParamRef, ParamSpec};

/// The exceptions among the fields of a struct.
pub(super) trait FieldRules {
    /// The fields that are never a pending change.
    const NEVER_PENDING: &'static [&'static str];

    /// Copies the fields that are always current.
    fn take_current(&mut self, configured: &Self);
}

/// Declares the exceptions. Neither kind is ever a pending change.
///
/// - `current`: the field changes live or belongs to the host. The target of a migration gets the
///   configured value.
/// - `internal`: nobody configures the field. The target gets the running value.
macro_rules! field_rules {
    ($($owner:ident { current: [$($current:ident),*], internal: [$($internal:ident),*], })*) => {
        $(impl FieldRules for $owner {
            const NEVER_PENDING: &'static [&'static str] =
                &[$(stringify!($current),)* $(stringify!($internal),)*];

            fn take_current(&mut self, configured: &Self) {
                $(self.$current.clone_from(&configured.$current);)*
            }
        })*
    };
}

field_rules! {
    // Neither `limits` nor the CDs are exceptions: hotplug changes them in the running spec, and
    // without it they are pending.
    GuestSpec {
        current: [instance, name, epoch, network_port, tags, uid_pool, networks, metadata,
            host_key_seed, pci_pools],
        internal: [machine, dimms, balloon, cpu_level],
    }
    Volume {
        current: [uuid, instance, index, size, replica, location],
        internal: [],
    }
    // The addresses are not current: anti-spoofing must allow those that the guest still uses.
    Nic {
        current: [uuid, name, firewall],
        internal: [],
    }
}

/// Hypervisor parameters that are always current, because they change live or no guest uses them.
const CURRENT_PARAMS: &[&str] = &[
    "migration_bandwidth",
    "migration_caps",
    "migration_downtime",
    "migration_mode",
    "migration_port",
    "user_shutdown",
];

/// Hypervisor parameters that ask for something at a start. The node clears them in the running
/// spec, so they are never pending, and the target of a migration does not get them.
const START_PARAMS: &[&str] = &["cdrom_boot_once", "enroll_certificates"];

/// Hypervisor parameters that the guest cannot see. They are pending until it restarts or migrates.
/// A program or a user must be here, so that a node cannot choose one for another node.
const HOST_PARAMS: &[&str] = &[
    "bootloader_args",
    "bootloader_path",
    "cpu_pool",
    "device_model",
    "disk_aio",
    "disk_cache",
    "disk_discard",
    "disk_error",
    "keymap",
    "kvm_path",
    "security_domain",
    "security_model",
    "use_chroot",
    "vif_script",
];

/// Like [`HOST_PARAMS`], but only if the guest keeps its kind of display, which decides its
/// devices. They change together, so that an address never loses its password.
pub(super) const DISPLAY_PARAMS: &[&str] = &[
    "one_time_password",
    "spice_bind",
    "spice_ip_version",
    "spice_password_file",
    "spice_tls_ciphers",
    "spice_use_tls",
    "spice_x509_path",
    "vnc_bind_address",
    "vnc_password_file",
    "vnc_tls",
    "vnc_x509_path",
    "vnc_x509_verify",
];

/// Like [`HOST_PARAMS`], but only if both values are set. The guest has already loaded these files.
const BOOT_FILE_PARAMS: &[&str] = &["initrd_path", "kernel_path"];

/// Hypervisor parameters that can name something on a node, although their kind does not say so.
const RESOURCE_PARAMS: &[&str] =
    &["kvm_extra", "pci_pass", "provider", "provider_options", "usb_devices"];

/// Whether a guest can migrate with a value that is not the `configured` one, because that value
/// names nothing on the target node or does not get there.
pub(super) fn may_differ(declared: &ParamSpec, running: &str, configured: &str) -> bool {
    let name = declared.name;
    if running.is_empty() || HOST_PARAMS.contains(&name) {
        return true;
    }
    if declared.kind == ParamKind::Listen && DISPLAY_PARAMS.contains(&name) {
        return !configured.is_empty();
    }
    if BOOT_FILE_PARAMS.contains(&name) {
        return !configured.is_empty();
    }
    match declared.kind {
        // Every node may have every stored ISO.
        ParamKind::Medium => !matches!(CdMedium::parse(running), CdMedium::Location(_)),
        ParamKind::Path | ParamKind::RequiredPath | ParamKind::Listen => {
            DISPLAY_PARAMS.contains(&name)
        }
        _ => !RESOURCE_PARAMS.contains(&name),
    }
}

/// Whether a running guest keeps its value when this hypervisor parameter changes.
#[must_use]
pub fn parameter_waits_for_restart(name: &str) -> bool {
    !CURRENT_PARAMS.contains(&name) && !START_PARAMS.contains(&name)
}

impl GuestSpec {
    /// Returns the spec with which another node continues the guest that runs with this one.
    /// `configured` is the spec with which that node would start it.
    ///
    /// Returns `None` if the guest has a hypervisor or a disk that is not configured, or a NIC, a
    /// display, or a file or device of its node that is neither configured nor among `grants`.
    /// A guest with PCI devices of its node never migrates.
    #[must_use]
    pub fn for_migration(&self, configured: &Self, grants: &Grants) -> Option<Self> {
        if self.hvparams.kind() != configured.hvparams.kind()
            || self.has_host_devices()
            || !uses_only_allowed_resources(&self.hvparams, &configured.hvparams, grants)
        {
            return None;
        }
        let mut spec = self.clone();
        spec.take_current(configured);
        spec.limits = configured.limits;
        take_host_params(&mut spec.hvparams, &configured.hvparams);
        for disk in &mut spec.disks {
            disk.take_current(configured.disks.iter().find(|other| other.uuid == disk.uuid)?);
        }
        for nic in &mut spec.nics {
            let other = configured.nics.iter().find(|other| other.uuid == nic.uuid);
            if !grants.allows_nic(nic.uuid, &Values::from_nic(nic), other) {
                return None;
            }
            if let Some(other) = other {
                take_link(nic, other);
            }
            nic.take_current(other.or(grants.removed_nic(nic.uuid))?);
        }
        // A NIC may still be in a network that the instance has left.
        for network in spec.nics.iter().filter_map(|nic| nic.network) {
            if !configured.networks.contains_key(&network)
                && let Some(variables) = self.networks.get(&network)
            {
                if !grants.has_network(network, variables) {
                    return None;
                }
                spec.networks.insert(network, variables.clone());
            }
        }
        Some(spec)
    }

    /// Puts a copy of a disk behind the same device of the guest.
    pub fn replace_disk(&mut self, original: DiskUuid, copy: &Volume) {
        for disk in self.disks.iter_mut().filter(|disk| disk.uuid == original) {
            disk.take_current(copy);
        }
        self.machine.devices.replace_disk(original, copy.uuid);
    }
}

fn uses_only_allowed_resources(running: &HvParams, configured: &HvParams, grants: &Grants) -> bool {
    let keeps_own_display = has_display(running) && displays(running) != displays(configured);
    if keeps_own_display && !grants.has_display(running) {
        return false;
    }
    let values = running.values().into_iter().zip(configured.values());
    values.zip(running.kind().specs()).all(|(((name, running), (_, configured)), declared)| {
        running == configured
            || running == declared.default
            || may_differ(declared, &running.to_text(), &configured.to_text())
            || grants.has_parameter(name, &shorten(&running.to_text()))
    })
}

/// Whether the guest has VNC, and whether it has SPICE.
fn displays(params: &HvParams) -> [bool; 2] {
    ["vnc_bind_address", "spice_bind"]
        .map(|name| params.get(name).is_some_and(|value| value != ParamRef::Text("")))
}

pub(super) fn has_display(params: &HvParams) -> bool {
    displays(params).contains(&true)
}

fn take_host_params(running: &mut HvParams, configured: &HvParams) {
    let empty = ParamRef::Text("");
    let keeps_display = displays(running) == displays(configured);
    let keeps_own_display = !keeps_display && has_display(running);
    for ((name, value), declared) in configured.values().into_iter().zip(configured.kind().specs())
    {
        let is_replaced_file =
            BOOT_FILE_PARAMS.contains(&name) && value != empty && running.get(name) != Some(empty);
        let value = if DISPLAY_PARAMS.contains(&name) {
            if keeps_own_display {
                continue;
            }
            if keeps_display { value } else { declared.default }
        } else if CURRENT_PARAMS.contains(&name) || HOST_PARAMS.contains(&name) || is_replaced_file
        {
            value
        } else {
            continue;
        };
        let is_known = running.put(name, value);
        debug_assert!(is_known, "both have the same hypervisor");
    }
}

/// Connects the NIC as the target node's group does, unless that link is meant for a network or an
/// address that the guest does not have yet.
fn take_link(running: &mut Nic, configured: &Nic) {
    // A virtual function would be another device for the guest.
    if running.network == configured.network
        && running.addresses().eq(configured.addresses())
        && configured.pci_pool().is_none()
    {
        running.nicparams.clone_from(&configured.nicparams);
    }
}
