//! What a cluster refuses until its adoption is committed, because Ganeti cannot express it.
//!
//! The matches are exhaustive, so that a new kind of change has to be classified here. A new
//! hypervisor parameter, node parameter or instance setting is refused without any code.

use gantry_model::config::adoption::{AdoptionPhase, GanetiParameters};
use gantry_model::config::disks::{DiskOverrides, PORT_LAST};
use gantry_model::config::firewall::AntiSpoof;
use gantry_model::config::images::image_name_of;
use gantry_model::config::machine::Board;
use gantry_model::config::{
    Cluster, DiskTemplate, GroupSettings, InstanceSettings, JobPlacement, Network, NetworkOptions,
    Nic, NicMode, NodeOverrides,
};
use gantry_model::deltas::{ConfigDelta, Hardware, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::StepAction;
use gantry_model::params::{HypervisorKind, InheritedOverrides, ParamRef};
use gantry_model::rpc::calls::NodeCall;

use crate::state::ClusterState;

const NODE_PARAMETERS: [&str; 8] = [
    "cpu_speed",
    "exclusive_storage",
    "oob_program",
    "ovs",
    "ovs_link",
    "ovs_name",
    "spindle_count",
    "ssh_port",
];

/// Ganeti stores two characters for each address of a network, and so limits its size.
const PREFIX_LEN_MIN: u8 = 16;

/// Ganeti has the options, but its configuration stores them only for the cluster.
const OWN_STATES: &str = "the hypervisor or disk state of a node or group";

/// Names what Ganeti cannot take back.
struct Unsupported(String);

type Verdict = Result<(), Unsupported>;

fn forbid(what: impl Into<String>) -> Verdict {
    Err(Unsupported(what.into()))
}

fn forbid_if(is_used: bool, what: &str) -> Verdict {
    if is_used { forbid(what) } else { Ok(()) }
}

impl ClusterState {
    /// Checks that Ganeti could take the cluster back after this step.
    ///
    /// # Errors
    /// `WrongState`, which names the feature. Never fails outside the trial of an adoption.
    pub fn check_way_back(&self, action: &StepAction) -> Result<(), Fault> {
        match action {
            StepAction::Config(deltas) => self.check_deltas_for_ganeti(deltas),
            // The parameters of a single start are not in the configuration.
            StepAction::Call { call, .. } => match &**call {
                NodeCall::InstanceStart(start) => self.check_in_trial(|known| {
                    forbid_if(start.spec.cloud_init.is_some(), "cloud-init")?;
                    check_hvparams(known, start.spec.hvparams.kind(), start.spec.hvparams.values())
                }),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    pub(in crate::state) fn check_deltas_for_ganeti(
        &self,
        deltas: &[ConfigDelta],
    ) -> Result<(), Fault> {
        self.check_in_trial(|known| {
            deltas.iter().try_for_each(|delta| self.check_delta(known, delta))
        })
    }

    /// The refusal of a feature during the trial of an adoption.
    pub fn way_back_fault(feature: &str) -> Fault {
        let text = format!(
            "Ganeti could not take the cluster back with {feature}; first run `gantry adopt \
             commit`, which gives up the way back"
        );
        Fault::new(FaultCode::WrongState, text)
    }

    fn check_in_trial(
        &self,
        check: impl FnOnce(&GanetiParameters) -> Verdict,
    ) -> Result<(), Fault> {
        match &self.adoption {
            Some(adoption) if adoption.phase == AdoptionPhase::Trial => {
                check(&adoption.parameters).map_err(|Unsupported(what)| Self::way_back_fault(&what))
            }
            _ => Ok(()),
        }
    }

    fn check_delta(&self, known: &GanetiParameters, delta: &ConfigDelta) -> Verdict {
        match delta {
            ConfigDelta::Expect(_) | ConfigDelta::Request(_) => Ok(()),
            ConfigDelta::ClusterDestroy | ConfigDelta::ClusterHandOver { .. } => {
                forbid("its configuration gone")
            }
            // Ganeti has its own certificates and ssh keys for each node.
            ConfigDelta::NodeAdd(_) | ConfigDelta::NodeRemove { .. } => forbid("other nodes"),
            ConfigDelta::TokenIssue(token) => forbid_if(token.readd.is_none(), "other nodes"),
            ConfigDelta::NodeChange { change, .. } => {
                forbid_if(change.witness == Some(true), "a witness")?;
                let mut states = change.hv_state.iter().chain(&change.disk_state);
                forbid_if(states.any(|state| !state.is_empty()), OWN_STATES)?;
                change.ndparams.iter().try_for_each(check_ndparams)
            }
            ConfigDelta::FenceSecrets { secrets, .. } => {
                forbid_if(!secrets.is_empty(), "fence agents")
            }
            ConfigDelta::GroupAdd(group) => check_group(&group.settings),
            ConfigDelta::GroupSet { settings, .. } => check_group(settings),
            ConfigDelta::NetworkSet { network, .. } => check_network(network),
            ConfigDelta::Repository(_) => forbid("backup repositories"),
            ConfigDelta::Notification(_) => forbid("notifications"),
            ConfigDelta::Account(_) | ConfigDelta::SecondFactor(_) => {
                forbid("users, tokens or projects in its configuration")
            }
            ConfigDelta::Acme(_) => forbid("a certificate from ACME"),
            ConfigDelta::Image(_) => forbid("stored images"),
            ConfigDelta::RuleSet { .. } => forbid("firewall rules"),
            ConfigDelta::PciPool { .. } => forbid("pools of PCI devices"),
            ConfigDelta::ClusterSet { cluster, .. } => {
                let is_renamed = self.cluster.as_ref().is_some_and(|old| old.name != cluster.name);
                forbid_if(is_renamed, "another name")?;
                check_cluster(known, cluster)
            }
            ConfigDelta::ClusterChange { change, .. } => {
                let mut settings = self.cluster.iter().map(|cluster| cluster.settings.clone());
                let (Some(mut settings), Some(new)) = (settings.next(), &change.master_ip) else {
                    return Ok(());
                };
                settings.set_master_ip(new);
                forbid_if(settings.master_ip.is_none(), "no master IP")
            }
            ConfigDelta::InstanceAdd(instance) => {
                check_settings(&instance.settings)?;
                check_hardware(known, &Hardware::from_instance(instance))
            }
            ConfigDelta::InstanceChange { change, .. } => check_instance_change(known, change),
            ConfigDelta::Adoption(_)
            | ConfigDelta::Fencing { .. }
            | ConfigDelta::NodeAssign { .. }
            | ConfigDelta::GroupRename { .. }
            | ConfigDelta::GroupRemove { .. }
            | ConfigDelta::NetworkConnect { .. }
            | ConfigDelta::NetworkRemove { .. }
            | ConfigDelta::AddressesReserve { .. }
            | ConfigDelta::AddressesRelease { .. }
            | ConfigDelta::PortsReserve { .. }
            | ConfigDelta::PortsRelease { .. }
            | ConfigDelta::FilterSet(_)
            | ConfigDelta::FilterRemove { .. }
            | ConfigDelta::OsPrivate { .. }
            | ConfigDelta::JobsSubmit(_)
            | ConfigDelta::TokenRedeem { .. }
            | ConfigDelta::Trust(_)
            | ConfigDelta::MemoryCheck { .. }
            | ConfigDelta::InstanceRemove { .. }
            | ConfigDelta::DiskDetach(_)
            | ConfigDelta::DiskAttach { .. }
            | ConfigDelta::Replicas { .. }
            | ConfigDelta::RecoveryPoint { .. }
            | ConfigDelta::Tags { .. } => Ok(()),
        }
    }
}

fn check_instance_change(known: &GanetiParameters, change: &InstanceChange) -> Verdict {
    match change {
        InstanceChange::Snapshots(snapshots) => forbid_if(!snapshots.is_empty(), "snapshots"),
        InstanceChange::AsyncReplica(replica) => {
            forbid_if(replica.is_some(), "asynchronous replicas")
        }
        InstanceChange::Deleted(deleted) => forbid_if(deleted.is_some(), "a bin"),
        InstanceChange::Suspension(suspension) => {
            forbid_if(suspension.is_some(), "suspended instances")
        }
        InstanceChange::Settings(settings) => check_settings(settings),
        InstanceChange::Hardware(hardware) => check_hardware(known, hardware),
        InstanceChange::AdminState(_)
        | InstanceChange::Start { .. }
        | InstanceChange::Restore { .. }
        | InstanceChange::Move { .. }
        | InstanceChange::BeginMigration(_)
        | InstanceChange::AbandonMigration { .. }
        | InstanceChange::Os { .. }
        | InstanceChange::DiskSize { .. }
        | InstanceChange::DiskDamage { .. }
        | InstanceChange::Identity(_)
        | InstanceChange::FormerAddresses(_)
        | InstanceChange::Rename { .. } => Ok(()),
    }
}

fn check_settings(settings: &InstanceSettings) -> Verdict {
    let what = "protection, notes, a start order, scheduled snapshots, rate limits, projects, PCI \
                devices or affinity rules";
    forbid_if(*settings != InstanceSettings::default(), what)
}

fn check_hardware(known: &GanetiParameters, hardware: &Hardware) -> Verdict {
    check_hvparams(known, hardware.hvparams.kind(), hardware.hvparams.values())?;
    check_template(hardware.disk_template)?;
    forbid_if(hardware.machine.board != Board::for_ganeti(), "the devices of this machine")?;
    forbid_if(
        hardware.machine.identity.uuid.is_some(),
        "a kept machine UUID (use --identity new)",
    )?;
    let mut ports = hardware.disks.iter().flat_map(|disk| disk.location.ports());
    forbid_if(ports.any(|port| port > PORT_LAST), "more than 4000 ports")?;
    hardware.nics.iter().try_for_each(check_nic)
}

fn check_nic(nic: &Nic) -> Verdict {
    let mut request = nic.to_request(None);
    request.antispoof.take_if(|antispoof| *antispoof == AntiSpoof::Off);
    request.extra_options().into_iter().try_for_each(|(key, _)| forbid(key))?;
    forbid_if(nic.nicparams.mode == Some(NicMode::User), "mode=user")?;
    let has_ipv6 = nic.addresses().any(|ip| ip.is_ipv6());
    forbid_if(nic.network.is_some() && has_ipv6, "an IPv6 address from a network")
}

fn check_template(template: DiskTemplate) -> Verdict {
    forbid_if(template.ganeti_name() != template.as_str(), &format!("{template} disks"))
}

fn check_cluster(known: &GanetiParameters, cluster: &Cluster) -> Verdict {
    let settings = &cluster.settings;
    forbid_if(cluster.nicparams.mode == NicMode::User, "mode=user")?;
    forbid_if(settings.auto_failover, "automatic failover")?;
    forbid_if(settings.balance_schedule.is_some(), "balancing on a schedule")?;
    forbid_if(settings.bin.time.0 > 0, "a bin")?;
    forbid_if(settings.job_placement != JobPlacement::Master, "jobs on other nodes")?;
    forbid_if(settings.master_ip.is_none(), "no master IP")?;
    check_levels(&settings.ndparams, &settings.diskparams)?;
    cluster.enabled_disk_templates.iter().copied().try_for_each(check_template)?;
    cluster.policy.disk_templates.iter().copied().try_for_each(check_template)?;
    for kind in &cluster.enabled_hypervisors {
        check_hvparams(known, *kind, cluster.hvparams.values(*kind))?;
    }
    let mut by_os = settings.os.hvparams.values().flatten();
    by_os.try_for_each(|overrides| check_hvparams(known, overrides.kind(), overrides.values()))
}

fn check_group(settings: &GroupSettings) -> Verdict {
    forbid_if(!settings.hv_state.is_empty() || !settings.disk_state.is_empty(), OWN_STATES)?;
    settings.policy.disk_templates.iter().flatten().copied().try_for_each(check_template)?;
    check_levels(&settings.ndparams, &settings.diskparams)
}

/// Checks the parameters that both the cluster and a group can set.
fn check_levels(ndparams: &NodeOverrides, diskparams: &DiskOverrides) -> Verdict {
    let rbd = diskparams.rbd.filled();
    forbid_if(!rbd.namespace.is_empty() || !rbd.user_id.is_empty(), "RBD namespaces or users")?;
    check_ndparams(ndparams)
}

fn check_ndparams(ndparams: &NodeOverrides) -> Verdict {
    match ndparams.to_texts().keys().find(|name| !NODE_PARAMETERS.contains(&name.as_str())) {
        Some(name) => forbid(format!("the node parameter {name}")),
        None => Ok(()),
    }
}

fn check_network(network: &Network) -> Verdict {
    forbid_if(network.private.is_some(), "a private network")?;
    let Some(subnet) = network.subnet else { return forbid("a network without IPv4") };
    forbid_if(subnet.prefix_len() < PREFIX_LEN_MIN, "a network larger than /16")?;
    let is_outside = network.gateway.is_some_and(|gateway| !network.covers(gateway));
    forbid_if(is_outside, "a gateway outside its network")?;
    forbid_if(!network.pools.ranges().is_empty(), "address pools")?;
    let mut reserved = network.reserved.ranges().iter();
    forbid_if(reserved.any(|range| !subnet.range().covers(*range)), "reserved IPv6 addresses")?;
    forbid_if(network.options != NetworkOptions::default(), "a network's MTU or DNS settings")
}

fn check_hvparams(
    known: &GanetiParameters,
    kind: HypervisorKind,
    values: Vec<(&str, ParamRef<'_>)>,
) -> Verdict {
    let Some(names) = known.get(&kind) else { return forbid(format!("the hypervisor {kind}")) };
    for (name, value) in values {
        let text = value.to_text();
        let is_supported = if names.contains(name) {
            has_ganeti_value(name, &text)
        } else {
            kind.specs().iter().any(|spec| spec.name == name && spec.default == value)
        };
        if !is_supported {
            return forbid(format!("{name}={text}"));
        }
    }
    Ok(())
}

/// Whether Ganeti has this value for one of its own parameters.
fn has_ganeti_value(name: &str, value: &str) -> bool {
    match name {
        "cdrom_image_path" | "cdrom2_image_path" => {
            value != "empty" && image_name_of(value).is_none()
        }
        "cpu_type" => !value.starts_with("x86-64-v"),
        "machine_version" => !value.contains("q35"),
        "nic_type" => !["e1000-82545em", "e1000e", "vmxnet3"].contains(&value),
        "scsi_controller_type" => ["lsi", "megasas", "virtio-scsi-pci"].contains(&value),
        "security_model" => value != "auto",
        "usb_devices" => !value.contains("usb-"),
        _ => true,
    }
}
