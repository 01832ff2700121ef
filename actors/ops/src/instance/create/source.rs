//! Where the content of a new instance comes from.
//!
//! A [`Source`] is parsed once from the flat fields of the opcode, and becomes a [`Content`] in the
//! plan. The file of each variant has its locks, queries and steps.

mod adopt;
pub(super) mod backup;
pub(super) mod clone;
mod export;
mod install;
mod remote;
#[cfg(test)]
mod tests;

use gantry_engine::state::ClusterState;
use gantry_model::config::exports::HANDSHAKE_KEYS;
use gantry_model::config::{Cluster, Disk, DiskLocation, Instance, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::{Compression, CreateMode, InstanceCreate};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use self::backup::{Backup, Restore};
use self::clone::{CloneSource, Filling};
use self::export::{Export, Import};
use self::remote::{Move, Remote};
use super::inheritance::{self, Inherited};
use super::{Creation, Plan, check_values, disks};
use crate::instance::checks::osparams::OsParams;
use crate::os::OsScripts;
use crate::repository::parse_backup_id;
use crate::steps::imaging::InstallImage;
use crate::{HookEnv, os, wrong_input};

/// What the disks of a new instance are filled from.
pub(super) enum Source {
    /// Nothing. The instance's OS is only a label.
    Empty,
    /// An image, the scripts of an OS, or both.
    Install,
    /// Existing volumes become the disks.
    Adopt,
    Export(Export),
    /// An instance that another cluster offers.
    Remote(Remote),
    Backup(Backup),
    Clone(Box<CloneSource>),
}

/// What the steps need to know about a [`Source`].
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) enum Content {
    Empty,
    Install(Option<Box<InstallImage>>),
    /// The volume of each disk.
    Adopt(Vec<DiskLocation>),
    Export(Box<Import>),
    Remote(Box<Move>),
    Backup(Box<Restore>),
    Clone(Box<Filling>),
}

impl Source {
    /// Fails with `WrongInput` if the opcode has fields that belong to different sources.
    pub(super) fn parse(op: &InstanceCreate) -> Result<Self, Fault> {
        let id = parse_backup_id(op.backup.as_ref())?;
        if let Some(problem) = find_misplaced_field(op) {
            return Err(wrong_input(problem));
        }
        Ok(match op.mode {
            CreateMode::Create if disks::is_adoption(op) => Self::Adopt,
            CreateMode::Create if op.no_install => Self::Empty,
            CreateMode::Create => Self::Install,
            CreateMode::Import => Self::Export(Export::parse(op)?),
            CreateMode::RemoteImport => Self::Remote(Remote(op.source_handshake.clone())),
            CreateMode::Restore => Self::Backup(Backup::parse(op, id)?),
        })
    }

    /// Whether the instance is described outside of the cluster's state, so that its disks and NICs
    /// are not known until a node has been asked.
    pub(super) fn is_external(&self) -> bool {
        matches!(self, Self::Export(_) | Self::Remote(_) | Self::Backup(_))
    }

    /// Checks the opcode's OS and its parameters.
    pub(super) fn check_os(&self, op: &InstanceCreate) -> Result<(), Fault> {
        let params = OsParams::new(&op.osparams, &op.osparams_private, &op.osparams_secret);
        if !self.is_external() {
            install::check_arguments(op, self, &params)
        } else if op.profile.is_some() || op.boot_cdrom {
            Err(wrong_input("profile and boot_cdrom need mode create"))
        } else {
            params.check()
        }
    }

    /// The lock that protects the source for as long as the job runs.
    pub(super) fn lock(&self, state: &ClusterState) -> Option<(LockName, LockMode)> {
        match self {
            Self::Empty | Self::Install | Self::Adopt | Self::Remote(_) => None,
            Self::Export(export) => Some(export.lock()),
            Self::Backup(backup) => backup.lock(state),
            Self::Clone(source) => Some(source.lock()),
        }
    }

    /// The queries about the original. `None` if there is no original.
    pub(super) fn original_queries(
        &self,
        state: &ClusterState,
    ) -> Result<Option<Vec<(NodeUuid, FactQuery)>>, Fault> {
        Ok(Some(match self {
            Self::Empty | Self::Install | Self::Adopt => return Ok(None),
            Self::Export(export) => export.queries(state)?,
            Self::Remote(remote) => vec![(crate::master(state)?.uuid, remote.query().into())],
            Self::Backup(backup) => vec![(crate::master(state)?.uuid, backup.query(state)?.into())],
            Self::Clone(source) => source.queries(state)?,
        }))
    }

    /// Completes the opcode from the answers about the original, if there is one.
    pub(super) fn inherit(
        &self,
        op: &InstanceCreate,
        state: &ClusterState,
        facts: &Facts,
    ) -> Result<Option<Inherited>, Fault> {
        let original = match self {
            Self::Empty | Self::Install | Self::Adopt => return Ok(None),
            Self::Export(export) => export.original(op, state, facts)?,
            Self::Remote(remote) => remote.original(op, state, facts)?,
            Self::Backup(backup) => backup.original(op, state, facts)?,
            Self::Clone(source) => return source.inherit(state, facts).map(Some),
        };
        let inherited = inheritance::for_import(op, original, state, facts)?;
        check_values(&inherited.op, self)?;
        Ok(Some(inherited))
    }

    /// The queries for a node that may become the primary.
    pub(super) fn node_queries(&self, op: &InstanceCreate, cluster: &Cluster) -> Vec<FactQuery> {
        let mut queries = match self {
            Self::Install => Vec::from_iter(install::image_query(op)),
            Self::Adopt => adopt::queries(op, cluster),
            Self::Empty | Self::Export(_) | Self::Remote(_) | Self::Backup(_) | Self::Clone(_) => {
                Vec::new()
            }
        };
        queries.extend(self.runs_scripts(op).then_some(FactQuery::OsDefinitions));
        queries
    }

    fn runs_scripts(&self, op: &InstanceCreate) -> bool {
        let os = op.os_type.as_deref().unwrap_or_default();
        matches!(self, Self::Install | Self::Export(_) | Self::Remote(_))
            && os::has_scripts(os, op.disk_template, op.disks.len())
    }
}

fn find_misplaced_field(op: &InstanceCreate) -> Option<&'static str> {
    let is_restore = op.mode == CreateMode::Restore;
    let is_remote = op.mode == CreateMode::RemoteImport;
    let imports = op.mode != CreateMode::Create;
    let has_place = op.src_node.is_some() || op.src_path.is_some();
    let compresses = op.compress != Compression::None;
    let has_handshake = HANDSHAKE_KEYS.map(|key| op.source_handshake.contains(key));
    Some(if has_handshake != [is_remote; 4] {
        "mode remote-import and source_handshake, with node, address, authority and secret, need \
         each other"
    } else if is_remote && has_place {
        "src_node and src_path need mode import"
    } else if op.remove_export && op.mode != CreateMode::Import {
        "remove_export needs mode import"
    } else if op.live && !(is_restore && op.start) {
        "live needs mode restore, and start"
    } else if !is_restore && (op.repository.is_some() || op.backup.is_some()) {
        "repository and backup need mode restore"
    } else if is_restore && (op.src_node.is_some() || compresses) {
        "src_node and compress need mode import"
    } else if !imports && (has_place || compresses || op.identify_defaults || op.no_nics) {
        "src_node, src_path, compress, identify_defaults and no_nics need mode import"
    } else if !imports && op.keep_identity.is_some() {
        "keep_identity needs mode import or restore"
    } else if imports && (op.no_install || disks::is_adoption(op)) {
        "an import cannot use no_install or adopt"
    } else if op.no_nics && !op.nics.is_empty() {
        "no_nics and nics are both given"
    } else {
        return None;
    })
}

impl Creation {
    /// Checks that the source can fill the disks of `instance`. Adopted disks get their sizes.
    pub(super) fn plan_content(
        &self,
        state: &ClusterState,
        facts: &Facts,
        instance: &mut Instance,
        node: &Node,
    ) -> Result<Content, Fault> {
        let op = &self.op;
        let dumps = self.inherited.as_ref().map(|new| new.dumps.clone()).unwrap_or_default();
        Ok(match &self.source {
            Source::Empty => Content::Empty,
            Source::Install => {
                let image =
                    InstallImage::select(state, facts, instance, node, &op.osparams_secret)?;
                Content::Install(image.map(Box::new))
            }
            Source::Adopt => {
                Content::Adopt(adopt::plan(op, state, node, facts, &mut instance.disks)?)
            }
            Source::Export(export) => Content::Export(export.plan(op, state, facts, dumps)?.into()),
            Source::Remote(remote) => Content::Remote(remote.plan(op, state, facts, dumps)?.into()),
            Source::Backup(backup) => Content::Backup(backup.plan(state, facts, dumps)?.into()),
            Source::Clone(source) => source.plan(state, facts, instance, node)?,
        })
    }

    /// Returns the OS scripts that fill the disks. Only an installation needs a helper guest.
    pub(super) fn plan_scripts(
        &self,
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
        node: &Node,
    ) -> Result<Option<OsScripts>, Fault> {
        let Self { op, source, .. } = self;
        if !source.runs_scripts(op) {
            return Ok(None);
        }
        let timeouts = matches!(source, Source::Install)
            .then_some([op.helper_startup_timeout.0, op.helper_shutdown_timeout.0]);
        let secret = &op.osparams_secret;
        OsScripts::for_install(state, facts, instance, node, secret, op.force_variant, timeouts)
            .map(Some)
    }
}

impl Content {
    /// Returns the step that creates or adopts a disk on the primary node.
    pub(super) fn disk_step(&self, plan: &Plan, disk: &Disk) -> Step {
        match self {
            // A device keeps its name, and creating it only checks that it exists.
            Self::Adopt(volumes) if disk.template().is_allocated() => {
                adopt::step(&plan.instance, &plan.node, disk, &volumes[disk.index as usize])
            }
            _ => disks::create_disk_step(&plan.instance, &plan.node, disk),
        }
    }

    /// Whether new disks may be wiped before they are filled. A clone wipes only what remains.
    pub(super) fn allows_wipe(&self) -> bool {
        !matches!(self, Self::Adopt(_) | Self::Clone(_))
    }

    /// Returns the steps that fill the disks, which follow the first `n_before` of the opcode, and
    /// the fault of one that has failed and ends them early.
    pub(super) fn steps(
        &self,
        plan: &Plan,
        done: &[StepRecord],
        n_before: usize,
    ) -> (Vec<Step>, Option<Fault>) {
        let steps = match self {
            Self::Empty | Self::Adopt(_) => Vec::new(),
            Self::Install(image) => install::steps(plan, image.as_deref()),
            Self::Export(import) => import.steps(plan, done),
            Self::Remote(transfer) => transfer.steps(plan, done),
            Self::Backup(restore) => restore.steps(plan, done),
            Self::Clone(filling) => return filling.steps(&plan.instance, done, n_before),
        };
        (steps, None)
    }

    /// The step that removes the source once the instance exists, if that was requested.
    pub(super) fn removal_step(&self) -> Option<Step> {
        let Self::Export(import) = self else { return None };
        import.removal_step()
    }

    /// The restore, if its guest starts before the disks are filled.
    pub(super) fn live_restore(&self) -> Option<&Restore> {
        match self {
            Self::Backup(restore) if restore.is_live => Some(restore),
            _ => None,
        }
    }

    /// Adds what hooks learn about an external source.
    pub(super) fn hook_env(&self, env: HookEnv) -> HookEnv {
        match self {
            Self::Empty | Self::Install(_) | Self::Adopt(_) | Self::Clone(_) => env,
            Self::Export(import) => import.dumps.hook_env(env),
            Self::Remote(_) => env.set("ADD_MODE", "remote-import"),
            Self::Backup(restore) => restore.dumps.hook_env(env),
        }
    }
}
