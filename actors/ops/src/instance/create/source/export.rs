//! Creates an instance from an export, or from a backup.
//!
//! The nodes are first queried for the export. Its configuration completes the opcode, which is
//! then checked and placed like any other creation.

use gantry_engine::state::{ClusterState, NO_NETWORK};
use gantry_model::config::InstanceSettings;
use gantry_model::config::backups::{BackupId, Repository};
use gantry_model::config::description::FoundBackup;
use gantry_model::config::exports::{FoundExport, HANDSHAKE_KEYS};
use gantry_model::config::os::OsScript;
use gantry_model::config::{Address, Disk, Node};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{NetworkUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{CreateMode, InstanceCreate, NicRequest};
use gantry_model::params::PrivateParams;
use gantry_model::rpc::calls::{BackupAction, DumpDirection, InstanceDump, NodeExport};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use super::inheritance::{self, InheritedMachine, Original, Relation};
use super::{Plan, disks, kept_locks, live};
use crate::instance::checks::nics::all_addresses_lock;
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
    pub(super) machine: InheritedMachine,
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

fn backup_query(
    op: &InstanceCreate,
    state: &ClusterState,
) -> Result<Option<TypedQuery<FoundBackup>>, Fault> {
    let id = parse_backup_id(op.backup.as_ref())?;
    Ok(backup_source(op, state)?
        .map(|(repository, instance)| TypedQuery::backup(&repository, instance, id)))
}

fn offer_query(op: &InstanceCreate) -> Option<TypedQuery<FoundExport>> {
    let is_remote = op.mode == CreateMode::RemoteImport;
    is_remote.then(|| TypedQuery::cross_cluster_offer(&op.source_handshake))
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
    let backup = backup_query(op, state)?.map(FactQuery::from);
    if let Some(query) = backup.or(offer_query(op).map(FactQuery::from)) {
        return Ok(vec![(crate::master(state)?.uuid, query)]);
    }
    Ok(QueriedNodes::select(op.src_node.as_slice(), state)?
        .queries(TypedQuery::export(path(op)).query()))
}

fn find_export<'a>(
    op: &InstanceCreate,
    state: &'a ClusterState,
    facts: &'a Facts,
) -> Result<(&'a Node, &'a FoundExport), Fault> {
    if let Some(query) = offer_query(op) {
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
fn check_same_project(op: &InstanceCreate, stored: &InstanceSettings) -> Result<(), Fault> {
    let requested = with_changes(InstanceSettings::default(), op.settings.as_ref())?.project;
    let name = path(op);
    if op.mode == CreateMode::Restore && op.backup.is_none() {
        return repository::check_project_of_latest(stored, name, requested.as_ref());
    }
    if op.mode == CreateMode::Import
        && op.src_path.is_none()
        && let Some((requested, stored)) = requested.zip(stored.project.clone())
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
    let (source, path, stamp, original) = if let Some(query) = backup_query(op, state)? {
        let master = crate::master(state)?;
        let found = require_answer(facts, master, &query)?;
        let original = Original {
            relation: Relation::Restore,
            description: repository::read_description(found)?,
            is_trusted: found.is_signed,
            harmless_private: found.harmless_private.clone(),
            export: Default::default(),
            dump_bytes: None,
        };
        (master.as_ref(), found.id.to_string(), found.id.0, original)
    } else {
        let (node, found) = find_export(op, state, facts)?;
        let (description, export) = ini::read(&found.config, op)?;
        let original = Original {
            relation: if op.mode == CreateMode::Import { Relation::Import } else { Relation::Move },
            description,
            is_trusted: false,
            harmless_private: found.harmless_private.clone(),
            export,
            dump_bytes: Some(found.dump_bytes.clone()),
        };
        (node, found.path.clone(), found.stamp, original)
    };
    check_same_project(op, &original.description.settings)?;
    let filled = inheritance::for_import(op, original, state, facts)?;
    super::check_values(&filled.op)?;
    let import = Import {
        machine: filled.machine,
        source: source.clone(),
        backup: backup_source(op, state)?,
        is_live: op.live,
        handshake: (op.mode == CreateMode::RemoteImport).then(|| op.source_handshake.clone()),
        path,
        stamp,
        old_name: filled.old_name.to_string(),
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
