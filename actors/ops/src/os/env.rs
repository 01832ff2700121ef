//! The environment of OS scripts, as defined in ganeti-os-interface(7).
//!
//! The node adds the disk paths, the private and secret parameters, and the variables that depend
//! on the OS definition.

use std::collections::BTreeMap;

use gantry_engine::state::ClusterState;
use gantry_model::config::Instance;
use gantry_model::config::os::parameter_variable;
use gantry_model::errors::Fault;
use gantry_model::params::{ParamRef, ParameterSet as _};
use gantry_model::units::Timestamp;

use crate::steps::guest;

#[derive(Default)]
struct Env(BTreeMap<String, String>);

impl Env {
    fn set(&mut self, name: impl Into<String>, value: impl ToString) {
        self.0.insert(name.into(), value.to_string());
    }

    /// Leaves the variable unset for `None`, because scripts test whether it is set.
    fn set_optional(&mut self, name: String, value: Option<impl ToString>) {
        self.0.extend(value.map(|value| (name, value.to_string())));
    }
}

fn format_seconds(time: Timestamp) -> String {
    format!("{}.{:06}", time.0 / 1_000_000, time.0 % 1_000_000)
}

pub(super) fn build_instance_env(
    state: &ClusterState,
    instance: &Instance,
) -> Result<BTreeMap<String, String>, Fault> {
    let defaults = guest::defaults(state, instance.primary)?;
    let mut env = Env::default();
    let cluster = defaults.cluster;
    let hvparams = defaults.cluster.hvparams_of(instance);
    let frontend = |name| match hvparams.get(name) {
        Some(ParamRef::Text(text)) => Some(text),
        _ => None,
    };
    env.set("INSTANCE_NAME", &instance.name);
    env.set("INSTANCE_OS", &instance.os);
    env.set("INSTANCE_UUID", instance.uuid);
    env.set("INSTANCE_CTIME", format_seconds(instance.ctime));
    env.set("INSTANCE_MTIME", format_seconds(instance.mtime));
    env.set("INSTANCE_PRIMARY_NODE", instance.primary);
    env.set(
        "INSTANCE_SECONDARY_NODES",
        String::from_iter(instance.secondary.map(|node| node.to_string())),
    );
    env.set("HYPERVISOR", instance.hypervisor());
    let disks: Vec<_> = instance.disks.iter().filter(|disk| !disk.is_firmware()).collect();
    env.set("DISK_COUNT", disks.len());
    for (index, disk) in disks.into_iter().enumerate() {
        let name = |part| format!("DISK_{index}_{part}");
        env.set(name("ACCESS"), disk.mode.as_str());
        env.set(name("UUID"), disk.uuid);
        env.set(name("SIZE"), disk.size.0);
        env.set(
            name("BACKEND_TYPE"),
            if disk.template().is_file_based() { "file:loop" } else { "block" },
        );
        env.set_optional(name("NAME"), disk.name.as_ref());
        env.set_optional(name("URI"), disk.location.userspace_uri());
        env.set_optional(name("FRONTEND_TYPE"), frontend("disk_type"));
    }
    env.set("NIC_COUNT", instance.nics.len());
    for (index, nic) in instance.nics.iter().enumerate() {
        let name = |part: &str| format!("NIC_{index}_{part}");
        let params = defaults.nic_parameters(nic);
        let link = Some(&params.link).filter(|link| !link.is_empty());
        env.set(name("MAC"), nic.mac);
        env.set(name("UUID"), nic.uuid);
        env.set(name("MODE"), params.mode);
        env.set_optional(name("NAME"), nic.name.as_ref());
        env.set_optional(name("IP"), nic.ip);
        env.set_optional(name("IP6"), nic.ip6);
        env.set_optional(name("LINK"), link);
        env.set_optional(
            name("BRIDGE"),
            link.filter(|_| params.mode.link_kind().is_linux_bridge()),
        );
        env.set_optional(name("FRONTEND_TYPE"), frontend("nic_type"));
        let network = nic.network.and_then(|network| state.networks.get(&network));
        for (part, value) in network.into_iter().flat_map(|network| network.script_variables()) {
            env.set(name(&part), value);
        }
    }
    for (name, value) in instance.beparams.apply_to(&cluster.beparams).rows() {
        env.set(format!("INSTANCE_BE_{name}"), value);
    }
    for (name, value) in hvparams.rows() {
        env.set(format!("INSTANCE_HV_{name}"), value);
    }
    for (name, value) in cluster.settings.os.effective_parameters(&instance.os, &instance.osparams)
    {
        env.set(parameter_variable(&name), value);
    }
    Ok(env.0)
}
