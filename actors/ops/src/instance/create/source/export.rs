//! Imports an export that a node keeps.

use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::config::exports::FoundExport;
use gantry_model::config::exports::section::INSTANCE;
use gantry_model::config::os::OsScript;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::InstanceCreate;
use gantry_model::params::PrivateParams;
use gantry_model::rpc::calls::{DumpDirection, InstanceDump, NodeExport};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use crate::instance::create::inheritance::{Original, Relation};
use crate::instance::create::{Plan, kept_locks, requested_settings};
use crate::node::listing::{QueriedNodes, find_online};
use crate::steps::exports::compression_level;
use crate::steps::mirror::Replicas;
use crate::steps::transfer::with_retries;
use crate::{HookEnv, format_names, require_answer, wrong_input};

/// The export that an opcode names.
pub(crate) struct Export {
    /// `None` asks all nodes.
    node: Option<NodeName>,
    path: String,
    /// Whether `path` is only the name of the new instance.
    is_implied: bool,
    /// The name under which the export is removed afterwards.
    removal: Option<InstanceName>,
}

/// The import of an export that was found.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Import {
    pub(super) dumps: Dumps,
    stamp: u64,
    removal: Option<InstanceName>,
    old_name: String,
    compression: u8,
}

/// Where the content of each disk was found.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct Dumps {
    pub(super) node: Node,
    pub(super) path: String,
    /// For each disk: the name of its dump, if it has one.
    pub(super) files: Vec<Option<String>>,
    /// Whether they are removed before a guest uses the disks.
    pub(super) is_removed: bool,
}

impl Export {
    pub(super) fn parse(op: &InstanceCreate) -> Result<Self, Fault> {
        let path = op.src_path.clone().unwrap_or_else(|| op.instance_name.to_string());
        if path.starts_with('/') && op.src_node.is_none() {
            return Err(wrong_input("an absolute --src-dir needs --src-node"));
        }
        let removal = op.remove_export.then(|| path.parse::<InstanceName>()).transpose();
        let removal = removal.ok().filter(|name| name.iter().all(|name| name.as_str() == path));
        let removal = removal
            .ok_or_else(|| wrong_input("remove_export: src_path must be the name of an export"))?;
        Ok(Self { node: op.src_node.clone(), path, is_implied: op.src_path.is_none(), removal })
    }

    /// A file that becomes a disk must have no other reader.
    pub(super) fn lock(&self) -> (LockName, LockMode) {
        let name = self.path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let mode = if self.removal.is_some() { LockMode::Exclusive } else { LockMode::Shared };
        (LockName::export(name), mode)
    }

    pub(super) fn queries(
        &self,
        state: &ClusterState,
    ) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let nodes = QueriedNodes::select(self.node.as_slice(), state)?;
        Ok(nodes.queries(TypedQuery::export(&self.path).query()))
    }

    fn find<'a>(
        &self,
        state: &'a ClusterState,
        facts: &'a Facts,
    ) -> Result<(&'a Node, &'a FoundExport), Fault> {
        let path = &self.path;
        let query = TypedQuery::export(path);
        if let Some(name) = &self.node {
            require_answer(facts, find_online(state, name)?, &query)?;
        }
        let (answers, node_errors) =
            QueriedNodes::select(self.node.as_slice(), state)?.answers(facts, &query);
        let found: Vec<_> = answers
            .into_iter()
            .filter_map(|(node, export)| Some((node, export.as_deref()?)))
            .collect();
        match found[..] {
            [only] => Ok(only),
            [] => {
                let on_node = self.node.as_ref().map(|name| format!(" on node {name}"));
                let text = format!(
                    "there is no export {path}{}; `gnt-backup list` shows all, and --src-dir \
                     names one",
                    on_node.unwrap_or_default()
                );
                Err(Fault::new(
                    FaultCode::UnknownEntity,
                    [vec![text], node_errors].concat().join("\n"),
                ))
            }
            _ => Err(wrong_input(format!(
                "several nodes have an export {path}: {}; choose one with --src-node",
                format_names(found.iter().map(|(node, _)| &node.name)).unwrap_or_default()
            ))),
        }
    }

    pub(super) fn original(
        &self,
        op: &InstanceCreate,
        state: &ClusterState,
        facts: &Facts,
    ) -> Result<Original, Fault> {
        let (_, found) = self.find(state, facts)?;
        // Members choose names freely, so what is found by name alone may be another project's.
        if let Some((requested, stored)) =
            requested_settings(op)?.project.zip(found.config.project())
            && self.is_implied
            && requested != stored
        {
            let name = &self.path;
            return Err(wrong_input(format!(
                "the export {name} was made in project {stored}; `--src-dir {name}` imports it \
                 into {requested} anyway"
            )));
        }
        Original::from_export(Relation::Import, found, op)
    }

    pub(super) fn plan(
        &self,
        op: &InstanceCreate,
        state: &ClusterState,
        facts: &Facts,
        files: Vec<Option<String>>,
    ) -> Result<Import, Fault> {
        let (node, found) = self.find(state, facts)?;
        Ok(Import {
            dumps: Dumps {
                node: node.clone(),
                path: found.path.clone(),
                files,
                is_removed: self.removal.is_some(),
            },
            removal: self.removal.clone(),
            stamp: found.stamp,
            old_name: found.config.get(INSTANCE, "name").unwrap_or_default().to_owned(),
            compression: compression_level(&op.compress, state)?,
        })
    }
}

impl Import {
    /// The step that follows the registration, before which the export may be the only copy.
    pub(super) fn removal_step(&self) -> Option<Step> {
        let name = self.removal.clone()?;
        let hint = format!(
            "the instance exists, and may share its disks with the export; run `gnt-backup remove \
             {name}` before you start it"
        );
        let remove =
            StepAction::call(self.dumps.node.uuid, NodeExport::Remove { name, except: None });
        Some(Step::new("remove the export", remove).with_failure_hint(hint))
    }

    /// As in Ganeti, a failure of the `rename` script is only a warning.
    pub(super) fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let dumps = self.dumps.steps(plan, done, None, self.compression);
        if dumps.is_empty() {
            return dumps;
        }
        let instance = plan.instance.uuid;
        let node = plan.node.uuid;
        let source_node = self.dumps.node.uuid;
        let path = self.dumps.path.clone();
        let stamp = self.stamp;
        let offer =
            StepAction::call(source_node, NodeExport::Offer { path, stamp, instance, to: node });
        let withdraw = StepAction::call(source_node, NodeExport::Withdraw { instance });
        let offer = Step::new("offer the export", offer);
        let dumps = dumps.iter().flat_map(|dump| with_retries(dump, &offer, done)).collect();
        let offer = offer.undone_by(withdraw.clone());
        let mut steps = vec![offer.keep_locks(kept_locks(&plan.instance, false))];
        steps.extend(
            Replicas::from_volumes(plan.instance.volumes(node), node).wrap_in_promotion(dumps),
        );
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

impl Dumps {
    /// Returns a step for each dump. With a `handshake`, they come from another cluster.
    pub(super) fn steps(
        &self,
        plan: &Plan,
        done: &[StepRecord],
        handshake: Option<&PrivateParams>,
        compression: u8,
    ) -> Vec<Step> {
        let node = plan.node.uuid;
        let volumes = plan.instance.volumes(node);
        let from = if handshake.is_some() { &self.path } else { self.node.name.as_str() };
        let mut steps = Vec::new();
        for ((disk, volume), file) in plan.instance.disks.iter().zip(&volumes).zip(&self.files) {
            let Some(file) = file.clone() else { continue };
            let script = plan.scripts.as_ref();
            let call = InstanceDump {
                disk: volume.clone(),
                size: disk.size,
                direction: DumpDirection::Import {
                    is_blank: plan.is_blank(disk, done),
                    // A script would change the export through the disk.
                    may_take_file: self.is_removed && plan.scripts.is_none(),
                },
                script: script
                    .and_then(|scripts| scripts.dump_call(OsScript::Import, volume, &volumes)),
                export_node: self.node.uuid,
                export_node_address: self.node.bulk_address_for(&plan.node),
                foreign: handshake.cloned(),
                file,
                compression,
            };
            let step =
                Step::new(format!("import disk {}", disk.index), StepAction::call(node, call));
            steps.push(step.with_message(format!("Importing disk/{} from {from}", disk.index)));
        }
        steps
    }

    pub(super) fn hook_env(&self, env: HookEnv) -> HookEnv {
        let files = self.files.iter().flatten().map(|file| format!("'{}/{file}'", self.path));
        // Ganeti passes a list as Python prints it.
        let files = format!("[{}]", files.collect::<Vec<_>>().join(", "));
        (env.set("ADD_MODE", "import").set("SRC_NODE", &self.node.name))
            .set("SRC_PATH", &self.path)
            .set("SRC_IMAGES", files)
    }
}
