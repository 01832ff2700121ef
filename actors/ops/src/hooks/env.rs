//! The environment of hook scripts, with Ganeti's variable names and value formats.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::{Disk, Instance, Network, Nic, NicParams};
use gantry_model::names::InstanceName;
use gantry_model::params::ParameterSet as _;

/// The cluster states from which a hook's environment is built.
#[derive(Clone, Copy)]
pub struct HookStates<'a> {
    /// The state before the opcode.
    pub before: &'a ClusterState,
    /// The state to describe: `before` for the `GANETI_` variables, and the projected state after
    /// the opcode for the `GANETI_POST_` variables.
    pub current: &'a ClusterState,
}

impl HookStates<'_> {
    /// Returns the variables of an instance, from the earlier state if it has been removed.
    pub(crate) fn instance(&self, name: &InstanceName) -> HookEnv {
        let found = [self.current, self.before]
            .into_iter()
            .find_map(|state| Some((state, state.instance_by_name(name)?)));
        found.map(|(state, instance)| HookEnv::for_instance(state, instance)).unwrap_or_default()
    }

    /// Returns the variables of the cluster, from the earlier state because it may be destroyed.
    pub(crate) fn cluster(&self) -> HookEnv {
        let name = self.before.cluster.as_ref().map(|cluster| cluster.name.to_string());
        HookEnv::for_target(name.unwrap_or_default())
    }
}

/// Environment variables, keyed by their names without the `GANETI_` prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookEnv(BTreeMap<String, String>);

impl HookEnv {
    /// Creates an environment with `OP_TARGET`, the object of the opcode.
    pub(crate) fn for_target(target: impl ToString) -> Self {
        Self::default().set("OP_TARGET", target)
    }

    /// Sets a variable.
    pub(crate) fn set(mut self, name: impl Into<String>, value: impl ToString) -> Self {
        self.0.insert(name.into(), value.to_string());
        self
    }

    /// Adds the variables of a network, with `prefix` before each name.
    pub(crate) fn with_network(self, prefix: &str, network: &Network) -> Self {
        let variables = network.script_variables().into_iter();
        variables.fold(self, |env, (name, value)| env.set(format!("{prefix}{name}"), value))
    }

    /// Sets a variable to `True` or `False`.
    pub(crate) fn set_flag(self, name: &str, flag: bool) -> Self {
        self.set_optional_flag(name, Some(flag))
    }

    /// Sets a variable to `True`, `False` or `None`.
    pub(crate) fn set_optional_flag(self, name: &str, flag: Option<bool>) -> Self {
        let word = match flag {
            Some(true) => "True",
            Some(false) => "False",
            None => "None",
        };
        self.set(name, word)
    }

    /// Returns the variables with `prefix` before each name.
    pub(super) fn into_prefixed(self, prefix: &str) -> BTreeMap<String, String> {
        self.0.into_iter().map(|(name, value)| (format!("{prefix}{name}"), value)).collect()
    }

    /// Builds all variables of an instance, including the values that it inherits from the cluster.
    pub(crate) fn for_instance(state: &ClusterState, instance: &Instance) -> Self {
        let Some(defaults) = state.defaults_on(instance.primary) else { return Self::default() };
        let cluster = defaults.cluster;
        let beparams = instance.beparams.apply_to(&cluster.beparams);
        let hvparams = cluster.hvparams_of(instance);
        let secondary = instance.secondary.map(|node| state.name_of_node(node));
        let secondary = secondary.unwrap_or_default();
        let mut env = Self::for_target(&instance.name)
            .set("INSTANCE_NAME", &instance.name)
            .set("INSTANCE_PRIMARY", state.name_of_node(instance.primary))
            // Ganeti sets the first name, but its manual documents the second.
            .set("INSTANCE_SECONDARIES", &secondary)
            .set("INSTANCE_SECONDARY", secondary)
            .set("INSTANCE_OS_TYPE", &instance.os)
            .set("INSTANCE_STATUS", instance.admin_state.as_str())
            .set("INSTANCE_MINMEM", beparams.minmem)
            .set("INSTANCE_MAXMEM", beparams.maxmem)
            .set("INSTANCE_MEMORY", beparams.maxmem)
            .set("INSTANCE_VCPUS", beparams.vcpus)
            .set("INSTANCE_DISK_TEMPLATE", instance.disk_template)
            .set("INSTANCE_HYPERVISOR", instance.hypervisor())
            .set("INSTANCE_TAGS", instance.tags.join(" "))
            .set("INSTANCE_NIC_COUNT", instance.nics.len())
            .set("INSTANCE_DISK_COUNT", instance.disks.len());
        for (idx, nic) in instance.nics.iter().enumerate() {
            env = env.with_nic(idx, nic, &defaults.nic_parameters(nic));
            if let Some(network) = nic.network.and_then(|network| state.networks.get(&network)) {
                let prefix = format!("INSTANCE_NIC{idx}_");
                env = env
                    .set(format!("{prefix}NETWORK"), network.uuid)
                    .with_network(&prefix, network);
            }
        }
        for disk in &instance.disks {
            env = env.with_disk(disk);
        }
        for (name, value) in beparams.rows() {
            env = env.set(format!("INSTANCE_BE_{name}"), value);
        }
        for (name, value) in hvparams.rows() {
            env = env.set(format!("INSTANCE_HV_{name}"), value);
        }
        env
    }

    fn with_nic(self, idx: usize, nic: &Nic, params: &NicParams) -> Self {
        let name = |part: &str| format!("INSTANCE_NIC{idx}_{part}");
        let mut env = self
            .set(name("UUID"), nic.uuid)
            .set(name("IP"), nic.ip.map(|ip| ip.to_string()).unwrap_or_default())
            .set(name("MAC"), nic.mac)
            .set(name("MODE"), params.mode)
            .set(name("LINK"), &params.link)
            .set(name("VLAN"), &params.vlan);
        if let Some(ip6) = nic.ip6 {
            env = env.set(name("IP6"), ip6);
        }
        if let Some(nic_name) = &nic.name {
            env = env.set(name("NAME"), nic_name);
        }
        if params.mode.link_kind().is_interface() {
            env = env.set(name("BRIDGE"), &params.link);
        }
        env
    }

    fn with_disk(self, disk: &Disk) -> Self {
        let name = |part: &str| format!("INSTANCE_DISK{}_{part}", disk.index);
        let mut env = self
            .set(name("UUID"), disk.uuid)
            .set(name("SIZE"), disk.size.0)
            .set(name("MODE"), disk.mode.as_str())
            .set(name("DEV_TYPE"), disk.template());
        if let Some(disk_name) = &disk.name {
            env = env.set(name("NAME"), disk_name);
        }
        for (part, value) in disk.location.id() {
            env = env.set(name(part), value);
        }
        env
    }
}
