//! Creates an instance from an export, or from a backup, which is described in the same format.
//!
//! The nodes are first queried for the export. Its configuration completes the opcode, which is
//! then checked and placed like any other creation.

use gantry_engine::state::{ClusterState, NO_NETWORK};
use gantry_model::config::InstanceSettings;
use gantry_model::config::backups::{BackupId, Repository};
use gantry_model::config::exports::{FoundExport, HANDSHAKE_KEYS};
use gantry_model::config::os::OsScript;
use gantry_model::config::{Address, Disk, Network, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NetworkUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{CreateMode, InstanceCreate, IpChoice, NicRequest};
use gantry_model::params::{HypervisorKind, PrivateParams};
use gantry_model::rpc::calls::{BackupAction, DumpDirection, InstanceDump, NodeExport};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use super::{Plan, disks, kept_locks, live, missing};
use crate::instance::checks::addresses::AddressRules;
use crate::instance::checks::nics::all_addresses_lock;
use crate::instance::create::inheritance::machine::{
    ImportedMachine, original_name, read_identity,
};
use crate::instance::settings::with_changes;
use crate::node::listing::{QueriedNodes, find_online};
use crate::repository::{RepositoryTask, parse_backup_id};
use crate::steps::disk_sizes::reads_as_zeros;
use crate::steps::exports::{compression_level, ini};
use crate::steps::guest;
use crate::steps::mirror::Replicas;
use crate::steps::transfer::with_retries;
use crate::{HookEnv, format_names, repository, require_answer, wrong_input};

/// The source of an imported instance's disks.
#[derive(Serialize, Deserialize)]
pub(super) struct Import {
    source: Node,
    /// For a restore: the repository, and the name of the instance that was backed up.
    backup: Option<(Repository, InstanceName)>,
    /// Whether the guest starts while that backup is still being restored.
    is_live: bool,
    /// The handshake, if the disks come from another cluster.
    handshake: Option<PrivateParams>,
    path: String,
    stamp: u64,
    old_name: String,
    /// The name of the dump for each disk, if it has one.
    dumps: Vec<Option<String>>,
    compression: u8,
    /// The instance's addresses outside of networks. The job has no locks for them, so it reserves
    /// them.
    pub(super) unmanaged_addresses: Vec<(NetworkUuid, Address)>,
    pub(super) machine: ImportedMachine,
    pub(super) warnings: Vec<String>,
}

pub(super) fn is_import(op: &InstanceCreate) -> bool {
    op.mode != CreateMode::Create
}

/// Returns the repository and the name of the backed-up instance, if `op` restores a backup.
fn backup_source(
    op: &InstanceCreate,
    state: &ClusterState,
) -> Result<Option<(Repository, InstanceName)>, Fault> {
    if op.mode != CreateMode::Restore {
        return Ok(None);
    }
    let instance = path(op).parse().map_err(|error| wrong_input(format!("src_path: {error}")))?;
    Ok(Some((repository::find(state, op.repository.as_ref())?.clone(), instance)))
}

/// Returns the query for the master node that finds a backup or another cluster's offer, or `None`
/// for a local export.
fn master_query(
    op: &InstanceCreate,
    state: &ClusterState,
) -> Result<Option<TypedQuery<FoundExport>>, Fault> {
    if op.mode == CreateMode::RemoteImport {
        return Ok(Some(TypedQuery::cross_cluster_offer(&op.source_handshake)));
    }
    let id = parse_backup_id(op.backup.as_ref())?;
    Ok(backup_source(op, state)?
        .map(|(repository, instance)| TypedQuery::backup(&repository, instance, id)))
}

fn imports_nics(op: &InstanceCreate) -> bool {
    is_import(op) && !op.no_nics
}

impl Plan {
    /// Whether a new disk reads as zeros by the time its content is written.
    pub(super) fn is_blank(&self, disk: &Disk, done: &[StepRecord]) -> bool {
        self.wipes_disks || reads_as_zeros(disk, done)
    }
}

pub(super) fn check_arguments(op: &InstanceCreate) -> Result<(), Fault> {
    let is_absolute = op.src_path.as_ref().is_some_and(|path| path.starts_with('/'));
    let has_options = op.src_node.is_some() || op.src_path.is_some() || op.compress != "none";
    let is_restore = op.mode == CreateMode::Restore;
    parse_backup_id(op.backup.as_ref())?;
    let is_remote = op.mode == CreateMode::RemoteImport;
    let has_handshake = HANDSHAKE_KEYS.map(|key| op.source_handshake.contains(key));
    let imports = is_import(op);
    let problem = if has_handshake != [is_remote; 4] {
        "mode remote-import and source_handshake, with node, address, authority and secret, need \
         each other"
    } else if is_remote && (op.src_node.is_some() || op.src_path.is_some()) {
        "src_node and src_path need mode import"
    } else if op.live && !(is_restore && op.start) {
        "live needs mode restore, and start"
    } else if !is_restore && (op.repository.is_some() || op.backup.is_some()) {
        "repository and backup need mode restore"
    } else if is_restore && (op.src_node.is_some() || op.compress != "none") {
        "src_node and compress need mode import"
    } else if !imports && (has_options || op.identify_defaults || op.no_nics) {
        "src_node, src_path, compress, identify_defaults and no_nics need mode import"
    } else if !imports && op.keep_identity.is_some() {
        "keep_identity needs mode import or restore"
    } else if imports && (op.no_install || disks::is_adoption(op)) {
        "an import cannot use no_install or adopt"
    } else if imports && op.no_nics && !op.nics.is_empty() {
        "no_nics and nics are both given"
    } else if imports && is_absolute && op.src_node.is_none() {
        "an absolute --src-dir needs --src-node"
    } else {
        return Ok(());
    };
    Err(wrong_input(problem))
}

/// Locks all networks and addresses, because it is not yet known which ones the export uses.
pub(super) fn locks(op: &InstanceCreate, state: &ClusterState) -> Vec<(LockName, LockMode)> {
    let names = state.networks.keys().map(|network| LockName::network(*network));
    let names = names.chain([all_addresses_lock()]).filter(|_| imports_nics(op));
    names.map(|name| (name, LockMode::Exclusive)).collect()
}

/// Keeps a prune from removing the backup. A repository that does not exist is refused later.
pub(super) fn repository_lock(
    op: &InstanceCreate,
    state: &ClusterState,
) -> Option<(LockName, LockMode)> {
    let (repository, _) = backup_source(op, state).ok()??;
    Some((LockName::repository(&repository.name), LockMode::Shared))
}

fn path(op: &InstanceCreate) -> &str {
    op.src_path.as_deref().unwrap_or(op.instance_name.as_str())
}

pub(super) fn queries(
    op: &InstanceCreate,
    state: &ClusterState,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    if let Some(query) = master_query(op, state)? {
        return Ok(vec![(crate::master(state)?.uuid, query.into())]);
    }
    Ok(QueriedNodes::select(op.src_node.as_slice(), state)?
        .queries(TypedQuery::export(path(op)).query()))
}

fn find_export<'a>(
    op: &InstanceCreate,
    state: &'a ClusterState,
    facts: &'a Facts,
) -> Result<(&'a Node, &'a FoundExport), Fault> {
    if let Some(query) = master_query(op, state)? {
        let master = crate::master(state)?;
        return require_answer(facts, master, &query).map(|found| (master.as_ref(), found));
    }
    let path = path(op);
    let query = TypedQuery::export(path);
    if let Some(name) = &op.src_node {
        require_answer(facts, find_online(state, name)?, &query)?;
    }
    let (answers, node_errors) =
        QueriedNodes::select(op.src_node.as_slice(), state)?.answers(facts, &query);
    let found: Vec<_> =
        answers.into_iter().filter_map(|(node, export)| Some((node, export.as_deref()?))).collect();
    match found[..] {
        [only] => Ok(only),
        [] => {
            let on_node = op.src_node.as_ref().map(|name| format!(" on node {name}"));
            let text = format!(
                "there is no export {path}{}; `gnt-backup list` shows all, and --src-dir names one",
                on_node.unwrap_or_default()
            );
            Err(Fault::new(FaultCode::UnknownEntity, [vec![text], node_errors].concat().join("\n")))
        }
        _ => Err(wrong_input(format!(
            "several nodes have an export {path}: {}; choose one with --src-node",
            format_names(found.iter().map(|(node, _)| &node.name)).unwrap_or_default()
        ))),
    }
}

/// Members choose names freely, so what is found by name alone may be another project's.
fn check_same_project(op: &InstanceCreate, found: &FoundExport) -> Result<(), Fault> {
    let requested = with_changes(InstanceSettings::default(), op.settings.as_ref())?.project;
    let name = path(op);
    if op.mode == CreateMode::Restore && op.backup.is_none() {
        return repository::check_project_of_latest(found, name, requested.as_ref());
    }
    if op.mode == CreateMode::Import
        && op.src_path.is_none()
        && let Some((requested, stored)) = requested.zip(found.config.project())
        && requested != stored
    {
        return Err(wrong_input(format!(
            "the export {name} was made in project {stored}; `--src-dir {name}` imports it into \
             {requested} anyway"
        )));
    }
    Ok(())
}

fn unmanaged_addresses(nic: &NicRequest) -> impl Iterator<Item = (NetworkUuid, Address)> {
    let is_unmanaged = nic.requested_network().is_none();
    nic.requested_addresses().filter(move |_| is_unmanaged).map(|ip| (NO_NETWORK, Address(ip)))
}

/// Whether the new instance could have the address, in whichever node group it is placed.
fn is_available(op: &InstanceCreate, state: &ClusterState, network: &Network, ip: Address) -> bool {
    let conflicts_check = op.conflicts_check;
    state.groups.keys().filter_map(|group| state.defaults_in(*group)).all(|defaults| {
        let rules = AddressRules { state, defaults, instance: None, conflicts_check };
        rules.check_in_network(network, ip, &[]).is_ok()
    })
}

/// Replaces the MAC and IP addresses of the export that are already in use. Returns lines for the
/// job log.
///
/// A copy stays in the networks of its original, so it needs other addresses. An opcode that
/// specifies any NIC is taken to ask for a copy. A restore also gets other IP addresses, because
/// its networks may have changed since the backup.
fn replace_used_addresses(
    op: &InstanceCreate,
    nics: &mut [NicRequest],
    state: &ClusterState,
) -> Result<Vec<String>, Fault> {
    let mut lines = Vec::new();
    for (index, nic) in nics.iter_mut().enumerate() {
        let requested = op.nics.get(index).cloned().unwrap_or_default();
        if let Some(mac) =
            nic.mac.take_if(|mac| requested.mac.is_none() && state.macs.contains_key(mac))
        {
            if op.nics.is_empty() {
                let text = format!(
                    "MAC address {mac} already in use in cluster; to import a copy, add --net \
                     0:mac=generate"
                );
                return Err(Fault::new(FaultCode::ResourceNotUnique, text));
            }
            lines.push(format!(
                " - INFO: Interface {index} gets a new MAC address, because {mac} is in use"
            ));
        }
        if op.nics.is_empty() && op.mode != CreateMode::Restore {
            continue;
        }
        let network =
            state.networks.values().find(|network| Some(&network.name) == nic.requested_network());
        for (choice, requested) in [(&mut nic.ip, requested.ip), (&mut nic.ip6, requested.ip6)] {
            if let Some(IpChoice::Address(ip)) = *choice
                && requested.is_none()
                && network.is_some_and(|network| !is_available(op, state, network, Address(ip)))
            {
                *choice = Some(IpChoice::Pool);
                lines.push(format!(
                    " - WARNING: Interface {index} gets another address of its network, because \
                     {ip} is not available"
                ));
            }
        }
    }
    Ok(lines)
}

/// Completes the opcode from the export. Returns that opcode, the instance's OS and the source of
/// its disks.
pub(super) fn complete_opcode(
    op: &InstanceCreate,
    state: &ClusterState,
    facts: &Facts,
) -> Result<(InstanceCreate, String, Import), Fault> {
    if op.mode == CreateMode::Restore
        && let Ok(existing) = guest::find(state, &op.instance_name)
    {
        let name = &existing.name;
        let text = if guest::primary_even_if_offline(state, existing)?.offline {
            format!(
                "instance {name} exists on an offline node; if that is lost, first run \
                 `gnt-instance remove --ignore-failures {name}`, or use another name with --from"
            )
        } else {
            format!(
                "instance {name} exists; use `gantry backup restore-disks`, or another name with \
                 --from"
            )
        };
        return Err(Fault::new(FaultCode::AlreadyExists, text));
    }
    let (source, found) = find_export(op, state, facts)?;
    check_same_project(op, found)?;
    let mut filled = ini::complete_import(op, found, guest::cluster(state)?)?;
    missing::eject_media(state, facts, op, &mut filled)?;
    super::check_values(&filled.op)?;
    filled.warnings.extend(replace_used_addresses(op, &mut filled.op.nics, state)?);
    let has_original = state.instance_names.keys().any(|name| name.as_str() == filled.old_name);
    if op.mode == CreateMode::Restore
        && has_original
        && op.start
        && !op.live
        && !filled.op.nics.is_empty()
    {
        filled.op.start = false;
        filled.warnings.push(format!(
            " - WARNING: The copy stays stopped, because its guest may use the addresses of \
             {}; `gnt-instance startup {}` starts it",
            filled.old_name, op.instance_name
        ));
    }
    let mut machine = ImportedMachine::read(state, &found.config, &filled)?;
    // An import is planned, and its user can create the network first.
    if op.mode == CreateMode::Restore {
        missing::remove_interfaces(state, op, &mut filled, &mut machine);
    }
    filled.warnings.extend(machine.duplicate_warning(state));
    let is_copy = !machine.keeps_identity() && read_identity(&found.config)?.is_some();
    if is_copy && op.keep_identity.is_none() && filled.op.hypervisor == Some(HypervisorKind::Kvm) {
        let original = original_name(&found.config, &filled).to_owned();
        filled.warnings.push(format!(
            " - INFO: As a copy of {original}, the machine gets a new identity; --identity keep \
             prevents that"
        ));
    }
    let import = Import {
        machine,
        source: source.clone(),
        backup: backup_source(op, state)?,
        is_live: op.live,
        handshake: (op.mode == CreateMode::RemoteImport).then(|| op.source_handshake.clone()),
        path: found.path.clone(),
        stamp: found.stamp,
        old_name: filled.old_name,
        dumps: filled.dumps,
        compression: compression_level(&op.compress, state)?,
        unmanaged_addresses: filled
            .op
            .nics
            .iter()
            .filter(|_| imports_nics(op))
            .flat_map(unmanaged_addresses)
            .collect(),
        warnings: filled.warnings,
    };
    Ok((filled.op, filled.os, import))
}

impl Import {
    pub(super) fn hook_env(&self, env: HookEnv) -> HookEnv {
        if self.handshake.is_some() {
            return env.set("ADD_MODE", "remote-import");
        }
        let files = self.dumps.iter().flatten().map(|file| format!("'{}/{file}'", self.path));
        // Ganeti passes a list as Python prints it.
        let files = format!("[{}]", files.collect::<Vec<_>>().join(", "));
        (env.set("ADD_MODE", "import").set("SRC_NODE", &self.source.name))
            .set("SRC_PATH", &self.path)
            .set("SRC_IMAGES", files)
    }

    /// Returns all steps from `add` on, if this is a live restore.
    pub(super) fn live_steps(
        &self,
        plan: &Plan,
        add: &Step,
        done: &[StepRecord],
    ) -> Option<Vec<Step>> {
        let (repository, name) = self.backup.as_ref().filter(|_| self.is_live)?;
        let id = BackupId(self.stamp);
        Some(live::steps(plan, add.clone(), repository, name, id, &self.dumps, done))
    }

    pub(super) fn repository_lock(&self) -> Option<(LockName, LockMode)> {
        self.backup
            .as_ref()
            .map(|(repository, _)| (LockName::repository(&repository.name), LockMode::Shared))
    }

    fn restore_steps(&self, plan: &Plan, done: &[StepRecord]) -> Option<Vec<Step>> {
        let (repository, name) = self.backup.as_ref()?;
        let id = BackupId(self.stamp);
        let volumes = plan.instance.volumes(plan.node.uuid);
        let mut steps = Vec::new();
        for ((disk, volume), from) in plan.instance.disks.iter().zip(&volumes).zip(&self.dumps) {
            let from = from.clone().filter(|_| !(self.is_live && live::is_restored_live(disk)));
            let Some(from) = from else { continue };
            let index = disk.index;
            let is_blank = plan.is_blank(disk, done);
            let instance = name.clone();
            let target = Box::new(volume.clone());
            let action = BackupAction::Restore { instance, id, from, disk: target, is_blank };
            let step_name = format!("restore disk {index}");
            let message = format!("Restoring disk {index} from backup {id}");
            let task = RepositoryTask::new(
                plan.node.uuid,
                disk.uuid.0,
                repository,
                action,
                step_name,
                message,
            );
            steps.extend(task.steps(done));
        }
        let mut steps = Replicas::from_volumes(volumes, plan.node.uuid).wrap_in_promotion(steps);
        if let Some(first) = steps.first_mut() {
            first.keeps = Some(kept_locks(&plan.instance, false));
        }
        Some(steps)
    }

    /// Returns the steps that fill the disks. As in Ganeti, a failure of the `rename` script is
    /// only a warning.
    pub(super) fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        if let Some(steps) = self.restore_steps(plan, done) {
            return steps;
        }
        let instance = plan.instance.uuid;
        let node = plan.node.uuid;
        let source_node = self.source.uuid;
        let volumes = plan.instance.volumes(node);
        let mut dumps = Vec::new();
        for ((disk, volume), file) in plan.instance.disks.iter().zip(&volumes).zip(&self.dumps) {
            let Some(file) = file.clone() else { continue };
            let script = plan.scripts.as_ref();
            let call = InstanceDump {
                disk: volume.clone(),
                size: disk.size,
                direction: DumpDirection::Import { is_blank: plan.is_blank(disk, done) },
                script: script
                    .and_then(|scripts| scripts.dump_call(OsScript::Import, volume, &volumes)),
                export_node: source_node,
                export_node_address: self.source.address.clone(),
                foreign: self.handshake.clone(),
                file,
                compression: self.compression,
            };
            let step =
                Step::new(format!("import disk {}", disk.index), StepAction::call(node, call));
            let from =
                if self.handshake.is_some() { &self.path } else { self.source.name.as_str() };
            dumps.push(step.with_message(format!("Importing disk/{} from {from}", disk.index)));
        }
        if let (Some(first), Some(_)) = (dumps.first_mut(), &self.handshake) {
            first.keeps = Some(kept_locks(&plan.instance, false));
            return Replicas::from_volumes(volumes, node).wrap_in_promotion(dumps);
        }
        if dumps.is_empty() {
            return dumps;
        }
        let path = self.path.clone();
        let stamp = self.stamp;
        let offer =
            StepAction::call(source_node, NodeExport::Offer { path, stamp, instance, to: node });
        let withdraw = StepAction::call(source_node, NodeExport::Withdraw { instance });
        let offer = Step::new("offer the export", offer);
        let dumps = dumps.iter().flat_map(|dump| with_retries(dump, &offer, done)).collect();
        let offer = offer.undone_by(withdraw.clone());
        let mut steps = vec![offer.keep_locks(kept_locks(&plan.instance, false))];
        steps.extend(Replicas::from_volumes(volumes, node).wrap_in_promotion(dumps));
        steps.push(Step::new("withdraw the export", withdraw).may_fail());
        let scripts = plan
            .scripts
            .clone()
            .map(|scripts| scripts.with_env("OLD_INSTANCE_NAME", &self.old_name));
        steps.extend(
            scripts.iter().flat_map(|scripts| scripts.run_steps(OsScript::Rename, Step::may_fail)),
        );
        steps
    }
}
