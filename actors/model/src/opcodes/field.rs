//! The types of opcode fields, and the roles that give a field special handling.
//!
//! Each type has a row in the table below: the allowed values, for error messages, and the default.
//! A field without a default is mandatory.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Serialize;
use serde::de::DeserializeOwned;
#[cfg(test)]
use serde_json::Value;

use super::ganeti_json::{GanetiFields, OpJsonError};
use super::{
    AllocatorDirection, AllocatorMode, DeviceChange, DiskRequest, DiskValues, EvacuationMode,
    InstanceCreate, NicRequest, RebootType, RecreatedDisk, ReplaceMode,
};
use crate::config::{
    Address, AddressRange, AllocPolicy, DiskTemplate, GroupPolicyChange, JobPlacement, JoinOptions,
    MacPrefix, MasterIpChoice, NicMode, NicOverrides, NodeChange, OrNone, PolicyChange,
    SettingChanges, Subnet,
};
use crate::ids::{GroupUuid, NodeUuid};
use crate::names::{ClusterName, GroupName, InstanceName, NetworkName, NodeName};
use crate::oob::OobAction;
use crate::params::{
    BackendOverrides, DefaultsChange, HypervisorKind, MigrationMode, PrivateParams, RawHvParams,
    SecretParams,
};
use crate::storage_units::StorageKind;
use crate::units::{MiB, Seconds};

/// A type that an opcode field can have.
pub(super) trait Field: Serialize + DeserializeOwned {
    /// Describes the valid values, for error messages.
    fn expected() -> String;

    /// The default value; `None` if a field of this type is required.
    fn default_value() -> Option<Self> {
        None
    }

    /// Whether this value is left out when the opcode is serialized.
    fn is_omitted(&self) -> bool {
        false
    }

    /// An example of a valid value.
    #[cfg(test)]
    fn sample() -> Value;
}

macro_rules! fields {
    ($($ty:ty: $expected:literal, such as $sample:tt $(, else $default:expr)?;)*) => { $(
        impl Field for $ty {
            fn expected() -> String { $expected.to_owned() }
            $(fn default_value() -> Option<Self> { Some($default) })?
            #[cfg(test)]
            fn sample() -> Value { serde_json::json!($sample) }
        }
    )* };
}

fields! {
    bool: "true or false", such as true, else false;
    u8: "a whole number up to 255", such as 1;
    u32: "a whole number (0 or more)", such as 1;
    u64: "a whole number (0 or more)", such as 1;
    String: "text", such as "n1:1811";
    MiB: "a number of MiB", such as 1;
    Seconds: "a number of seconds from 0 to 366 days", such as 1.5;
    IpAddr: "an IP address", such as "192.0.2.1";
    InstanceName: "the name of an instance", such as "web1";
    NodeName: "the name of a node", such as "node2";
    GroupName: "the name of a node group", such as "default";
    ClusterName: "the name of a cluster", such as "cluster.example";
    crate::names::ImageName: "the name of an image", such as "debian-13";
    crate::names::RepositoryName: "the name of a repository", such as "offsite";
    NetworkName: "the name of a network", such as "net1";
    crate::names::ProjectName: "the name of a project", such as "shop";
    crate::config::private_network::NodePort: "a port such as 8080/tcp or 53/udp", such as "80/tcp";
    std::num::NonZeroU16: "a port from 1 to 65535", such as 80;
    crate::names::RuleSetName: "the name of a rule set", such as "web";
    crate::names::PciPoolName: "the name of a pool of PCI devices", such as "gpu";
    crate::config::pci::NodeDevice: "NODE=ADDRESS, such as node1=0000:03:00.0",
        such as "node2=0000:03:00.0";
    crate::config::firewall::Rule: "a rule such as in:accept,proto=tcp,port=22,peer=192.0.2.0/24",
        such as "in:accept";
    Address: "an IP address", such as "192.0.2.1";
    AddressRange: "an IP address, or a range FIRST-LAST", such as "192.0.2.1";
    Subnet: "a subnet such as 192.0.2.0/24", such as "192.0.2.0/24";
    MacPrefix: "a MAC prefix such as aa:00:00", such as "aa:00:00";
    OrNone<Address>: "an IP address, or none", such as "none";
    OrNone<Subnet>: "a subnet such as 2001:db8::/64, or none", such as "none";
    OrNone<MacPrefix>: "a MAC prefix such as aa:00:00, or none", such as "none";
    NicMode: "bridged, routed, openvswitch, user or sriov", such as "bridged";
    AllocPolicy: "preferred, last_resort or unallocable", such as "preferred";
    GroupPolicyChange: "an object as in the policy of a node group", such as {};
    EvacuationMode: "primary-only, secondary-only or all", such as "all";
    AllocatorDirection: "in or out", such as "in";
    AllocatorMode: "allocate, multi-allocate, relocate, node-evacuate or change-group",
        such as "allocate";
    (crate::config::os::ListChange, String): "[add or remove, a name]", such as ["add", "a"];
    (u32, u32): "a pair of user ids", such as [1, 2];
    DeviceChange<NicRequest>: "[action, interface, values]", such as ["add", {}];
    DeviceChange<DiskValues>: "[action, disk, values]", such as ["remove", {}];
    InstanceCreate: "the fields of OP_INSTANCE_CREATE",
        such as { "instance_name": "web1", "disk_template": "diskless" };
    NodeUuid: "the id of a node", such as "00000000-0000-4000-8000-000000000001";
    GroupUuid: "the id of a node group", such as "00000000-0000-4000-8000-000000000001";
    DiskTemplate: "the name of a disk template", such as "diskless";
    DiskRequest: "a disk with size, mode and name", such as { "size": 1 };
    NicRequest: "an interface with mac, ip, ip6, name, network, mode, link and vlan", such as {};
    super::CreateMode: "create, import, remote-import or restore",
        such as "create", else Self::Create;
    super::Compression: "text", such as "gzip", else Self::None;
    RebootType: "soft, hard or full", such as "hard";
    ReplaceMode: "replace_on_primary, replace_on_secondary, replace_new_secondary or replace_auto",
        such as "replace_auto";
    RecreatedDisk: "a number, or a list of a number and an object with size or mode", such as 0;
    MigrationMode: "live or non-live", such as "live";
    OobAction: "health, power-cycle, power-off, power-on or power-status", such as "power-on";
    crate::params::GuestProfile: "linux or windows", such as "linux";
    HypervisorKind: "the name of a hypervisor", such as "kvm";
    StorageKind: "file, sharedfile, lvm-pv, lvm-vg, rados or gluster", such as "lvm-vg";
    RawHvParams: "an object of parameters", such as {}, else Self::default();
    BackendOverrides: "an object of backend parameters", such as {}, else Self::default();
    SettingChanges: "an object, each value text", such as { "notes": "a" };
    DefaultsChange: "hypervisors with an object of parameters", such as {};
    NicOverrides: "an object with mode, link and vlan", such as {};
    PolicyChange: "an object as in the policy of a cluster", such as {};
    crate::verify::Code: "an error code such as ENODERPC", such as "ENODERPC";
    crate::verify::SkippableCheck: "nplusone_mem or hvparam_assessment", such as "nplusone_mem";
    crate::names::ReceiverName: "the name of a receiver", such as "ops";
    crate::notifications::ReceiverKind: "mail, webhook or heartbeat", such as "mail";
    crate::notifications::Severity: "warning or error", such as "error";
    crate::notifications::MailTls: "starttls, implicit or none", such as "starttls";
    JobPlacement: "master or spread", such as "master";
    MasterIpChoice: "an IP address, or none", such as "none";
    PrivateParams: "an object of strings", such as {}, else Self::default();
    SecretParams: "an object of strings", such as {}, else Self::default();
    JoinOptions: "the node options of a join token", such as {}, else Self::default();
    Box<NodeChange>: "the node options of a join token", such as {};
}

impl<T: Field> Field for Option<T> {
    fn expected() -> String {
        T::expected()
    }

    fn default_value() -> Option<Self> {
        Some(None)
    }

    fn is_omitted(&self) -> bool {
        self.is_none()
    }

    #[cfg(test)]
    fn sample() -> Value {
        T::sample()
    }
}

impl<T: Field> Field for Vec<T> {
    fn expected() -> String {
        format!("a list, each element {}", T::expected())
    }

    fn default_value() -> Option<Self> {
        Some(Self::new())
    }

    #[cfg(test)]
    fn sample() -> Value {
        Value::Array(vec![T::sample()])
    }
}

impl<T: Field> Field for BTreeMap<String, T> {
    fn expected() -> String {
        format!("an object, each value {}", T::expected())
    }

    fn default_value() -> Option<Self> {
        Some(Self::new())
    }

    #[cfg(test)]
    fn sample() -> Value {
        serde_json::json!({ "a": T::sample() })
    }
}

/// References to the fields of an opcode that need special handling.
#[derive(Default)]
pub(super) struct FieldRefs<'a> {
    /// Names of existing nodes, each with the name of its field.
    pub(super) nodes: Vec<(&'static str, &'a mut NodeName)>,
    /// Names of existing instances, each with the name of its field.
    pub(super) instances: Vec<(&'static str, &'a mut InstanceName)>,
    /// Parameters that are never displayed.
    pub(super) private: Vec<&'a mut PrivateParams>,
    /// Parameters that are sealed before the opcode is stored.
    pub(super) secret: Option<&'a mut SecretParams>,
}

/// Special handling of a field, selected with `as` in `opcode!`.
pub(super) trait Role<T: Field> {
    /// Takes the field's value out of a client's document.
    fn read(fields: &mut GanetiFields, name: &'static str) -> Result<Option<T>, OpJsonError> {
        fields.take_optional(name)
    }

    /// Adds references to the names or confidential parameters in the field.
    fn collect_refs<'a>(_name: &'static str, _value: &'a mut T, _refs: &mut FieldRefs<'a>) {}

    /// The secret parameters in the field.
    fn secret(_value: &T) -> Option<&SecretParams> {
        None
    }
}

/// No special handling.
pub(super) struct Plain;
/// The name of an existing object. A UUID may accompany the name, or replace a node's name.
pub(super) struct Existing;
/// Parameters whose values may also be strings, as on the command line.
pub(super) struct Typed;
/// Values that are never displayed.
pub(super) struct Private;
/// Values that are neither displayed nor stored permanently.
pub(super) struct Secret;
/// Opcodes that this one submits.
pub(super) struct Nested;
/// A field that Ganeti calls `static`, which is a keyword in Rust.
pub(super) struct Static;

impl<T: Field> Role<T> for Plain {}

impl Role<bool> for Static {
    fn read(fields: &mut GanetiFields, name: &'static str) -> Result<Option<bool>, OpJsonError> {
        Ok(fields.take_optional("static")?.or(fields.take_optional(name)?))
    }
}

impl Role<InstanceName> for Existing {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<InstanceName>, OpJsonError> {
        fields.take_existing_instance(name)
    }

    fn collect_refs<'a>(name: &'static str, value: &'a mut InstanceName, refs: &mut FieldRefs<'a>) {
        refs.instances.push((name, value));
    }
}

impl Role<NodeName> for Existing {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<NodeName>, OpJsonError> {
        fields.take_existing_node(name)
    }

    fn collect_refs<'a>(name: &'static str, value: &'a mut NodeName, refs: &mut FieldRefs<'a>) {
        refs.nodes.push((name, value));
    }
}

impl Role<Option<NodeName>> for Existing {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<Option<NodeName>>, OpJsonError> {
        fields.take_existing_node(name).map(Some)
    }

    fn collect_refs<'a>(
        name: &'static str,
        value: &'a mut Option<NodeName>,
        refs: &mut FieldRefs<'a>,
    ) {
        refs.nodes.extend(value.iter_mut().map(|node| (name, node)));
    }
}

impl Role<Vec<InstanceName>> for Existing {
    fn collect_refs<'a>(
        name: &'static str,
        value: &'a mut Vec<InstanceName>,
        refs: &mut FieldRefs<'a>,
    ) {
        refs.instances.extend(value.iter_mut().map(|instance| (name, instance)));
    }
}

impl Role<Vec<NodeName>> for Existing {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<Vec<NodeName>>, OpJsonError> {
        fields.take_existing_nodes(name).map(Some)
    }

    fn collect_refs<'a>(
        name: &'static str,
        value: &'a mut Vec<NodeName>,
        refs: &mut FieldRefs<'a>,
    ) {
        refs.nodes.extend(value.iter_mut().map(|node| (name, node)));
    }
}

impl Role<BackendOverrides> for Typed {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<BackendOverrides>, OpJsonError> {
        let mut overrides = BackendOverrides::default();
        fields.for_each_parameter(name, |name, text| match name {
            // The old name from before there were `minmem` and `maxmem`.
            "memory" => overrides.set("minmem", text).and_then(|()| overrides.set("maxmem", text)),
            _ => overrides.set(name, text),
        })?;
        Ok(Some(overrides))
    }
}

impl Role<RawHvParams> for Typed {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<RawHvParams>, OpJsonError> {
        fields.take_raw_hv_parameters(name)
    }
}

impl Role<Option<BTreeMap<String, String>>> for Typed {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<Option<BTreeMap<String, String>>>, OpJsonError> {
        fields.take_changed_parameters(name).map(Some)
    }
}

impl Role<Option<SettingChanges>> for Typed {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<Option<SettingChanges>>, OpJsonError> {
        Ok(Some(fields.take_changed_parameters(name)?.map(SettingChanges::from_iter)))
    }
}

type GroupedParams = BTreeMap<String, BTreeMap<String, String>>;

impl Role<Option<GroupedParams>> for Typed {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<Option<GroupedParams>>, OpJsonError> {
        fields.take_grouped_parameters(name).map(Some)
    }
}

impl Role<Option<BTreeMap<String, GroupedParams>>> for Typed {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<Option<BTreeMap<String, GroupedParams>>>, OpJsonError> {
        let Some(by_os) = fields.take(name) else { return Ok(Some(None)) };
        let by_hypervisor = |value: &_| {
            fields.parse_groups(name, value, |params| fields.parameters_as_text(name, params))
        };
        Ok(Some(Some(fields.parse_groups(name, &by_os, by_hypervisor)?)))
    }
}

impl Role<Vec<InstanceCreate>> for Nested {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<Vec<InstanceCreate>>, OpJsonError> {
        fields.take_instance_creations(name).map(Some)
    }

    fn collect_refs<'a>(
        _: &'static str,
        value: &'a mut Vec<InstanceCreate>,
        refs: &mut FieldRefs<'a>,
    ) {
        for op in value {
            super::declare::Parameters::collect_refs(op, refs);
        }
        // Only a top-level opcode can have sealed parameters; the logical unit refuses these.
        refs.secret = None;
    }
}

impl Role<PrivateParams> for Private {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<PrivateParams>, OpJsonError> {
        fields.take_private_parameters(name)
    }

    fn collect_refs<'a>(_: &'static str, value: &'a mut PrivateParams, refs: &mut FieldRefs<'a>) {
        refs.private.push(value);
    }
}

type ByOs = Option<BTreeMap<String, PrivateParams>>;

impl Role<ByOs> for Private {
    fn read(fields: &mut GanetiFields, name: &'static str) -> Result<Option<ByOs>, OpJsonError> {
        fields.take_private_parameters_by_os(name).map(Some)
    }

    fn collect_refs<'a>(_: &'static str, value: &'a mut ByOs, refs: &mut FieldRefs<'a>) {
        refs.private.extend(value.iter_mut().flat_map(BTreeMap::values_mut));
    }
}

impl Role<SecretParams> for Secret {
    fn read(
        fields: &mut GanetiFields,
        name: &'static str,
    ) -> Result<Option<SecretParams>, OpJsonError> {
        Ok(fields.take_private_parameters(name)?.map(SecretParams::from))
    }

    fn collect_refs<'a>(_: &'static str, value: &'a mut SecretParams, refs: &mut FieldRefs<'a>) {
        refs.secret = Some(value);
    }

    fn secret(value: &SecretParams) -> Option<&SecretParams> {
        Some(value)
    }
}
