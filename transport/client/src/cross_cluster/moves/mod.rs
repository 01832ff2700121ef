//! Moves instances to another cluster: the options, the events and the plan.

mod error;
mod instance;

use std::collections::BTreeMap;

use gantry_model::config::metadata::NIC_PREFIX;
use gantry_model::config::{AdminState, DiskTemplate};
use gantry_model::ids::JobId;
use gantry_model::names::{ClusterName, InstanceName, NodeName};
use gantry_model::opcodes::{
    Compression, CreateMode, InstanceCreate, NicRequest, SHUTDOWN_TIMEOUT,
};
use gantry_model::params::{BackendOverrides, HvOverrides, PrivateParams, RawHvParams};
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use serde::Deserialize;

pub use self::error::{MoveError, MoveFailure, MoveState};
use self::instance::{InstanceMove, Mover};
use super::jobs::JobOptions;
use crate::{Client, View};

/// The options of a move. The defaults are those of `gantry backup move`: the destination chooses
/// the nodes, and the instance keeps its name, interfaces and parameters.
#[derive(Clone, Debug)]
pub struct MoveOptions {
    /// The name in the destination cluster. Only for a single instance.
    pub new_name: Option<InstanceName>,
    /// The node that runs the instance. With `None`, an allocator chooses.
    pub primary_node: Option<NodeName>,
    /// The node for the replicas of its disks.
    pub secondary_node: Option<NodeName>,
    /// The allocator; `None` is the destination's default.
    pub allocator: Option<String>,
    /// The disk template; `None` is the first one that the destination has enabled. An instance
    /// without disks stays diskless.
    pub disk_template: Option<DiskTemplate>,
    /// Unless empty, these replace all interfaces. Only for a single instance.
    pub nics: Vec<NicRequest>,
    /// The hypervisor, with the parameters that change.
    pub hypervisor: Option<HvOverrides>,
    /// The backend parameters that change.
    pub backend_parameters: BackendOverrides,
    /// The OS parameters that change.
    pub os_parameters: BTreeMap<String, String>,
    /// The private OS parameters that change, or that the destination wants to have repeated.
    pub private_os_parameters: PrivateParams,
    /// Whether to move an instance even if it violates the destination's instance policy.
    pub ignore_ipolicy: bool,
    /// The compression on the network: `none`, `gzip`, `gzip-fast` or `gzip-slow`.
    pub compress: Compression,
    /// How long each guest may take to shut down before it is killed.
    pub shutdown_timeout: Millis,
    /// Whether to keep the original, marked offline, instead of removing it.
    pub keep_source: bool,
    /// The settings of the jobs in both clusters.
    pub jobs: JobOptions,
}

impl Default for MoveOptions {
    fn default() -> Self {
        Self {
            new_name: None,
            primary_node: None,
            secondary_node: None,
            allocator: None,
            disk_template: None,
            nics: Vec::new(),
            hypervisor: None,
            backend_parameters: BackendOverrides::default(),
            os_parameters: BTreeMap::new(),
            private_os_parameters: PrivateParams::default(),
            ignore_ipolicy: false,
            compress: Compression::None,
            shutdown_timeout: SHUTDOWN_TIMEOUT.0,
            keep_source: false,
            jobs: JobOptions::default(),
        }
    }
}

impl MoveOptions {
    /// Checks that the options suit a move of `n_instances`, which needs no cluster.
    ///
    /// # Errors
    /// [`MoveError::SeveralInstances`].
    pub fn check(&self, n_instances: usize) -> Result<(), MoveError> {
        if n_instances > 1 && (self.new_name.is_some() || !self.nics.is_empty()) {
            return Err(MoveError::SeveralInstances);
        }
        Ok(())
    }

    /// Builds the opcode that creates the new instance, still without the handshake.
    fn build_create_op(&self, original: &SourceInstance, template: DiskTemplate) -> InstanceCreate {
        let name = self.new_name.as_ref().unwrap_or(&original.name).clone();
        let is_diskless = original.disk_template == DiskTemplate::Diskless;
        let template = if is_diskless { DiskTemplate::Diskless } else { template };
        let mut nic_names = original.nic_names.iter().flatten();
        InstanceCreate {
            mode: CreateMode::RemoteImport,
            start: false,
            pnode: self.primary_node.clone(),
            snode: self.secondary_node.clone(),
            iallocator: self.allocator.clone(),
            nics: self.nics.clone(),
            hypervisor: self.hypervisor.as_ref().map(HvOverrides::kind),
            hvparams: self.hypervisor.as_ref().map(RawHvParams::from).unwrap_or_default(),
            beparams: self.backend_parameters.clone(),
            osparams: self.os_parameters.clone(),
            osparams_private: self.private_os_parameters.clone(),
            ignore_ipolicy: self.ignore_ipolicy,
            compress: self.compress.clone(),
            instance_communication: nic_names.any(|nic_name| nic_name.starts_with(NIC_PREFIX)),
            ..InstanceCreate::new(name, template)
        }
    }
}

/// One of the two clusters of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The cluster that the instance leaves.
    Source,
    /// The cluster that it moves to.
    Destination,
}

impl std::fmt::Display for Side {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Source => "source",
            Self::Destination => "destination",
        })
    }
}

/// The progress of a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveEvent {
    /// The destination checks in a dry run that it could create and start this instance.
    Checking(InstanceName),
    /// The guest is being shut down and copied. An interruption from here until
    /// [`MoveEvent::Moved`] leaves it stopped.
    Moving {
        /// Its name in the source cluster.
        instance: InstanceName,
        /// Its name in the destination cluster.
        new_name: InstanceName,
    },
    /// The move waits for this job. [`Client::watch`] shows its log and the progress of a copy.
    JobSubmitted {
        /// The cluster of the job.
        side: Side,
        /// The job's number.
        job: JobId,
    },
    /// The instance is in the destination cluster, with its previous admin state.
    Moved {
        /// Its name in the source cluster.
        instance: InstanceName,
        /// Its name in the destination cluster.
        new_name: InstanceName,
    },
}

/// The fields of a source instance that a move needs.
#[derive(Deserialize)]
struct SourceInstance {
    name: InstanceName,
    admin_state: AdminState,
    disk_template: DiskTemplate,
    #[serde(rename = "nic.names")]
    nic_names: Vec<Option<String>>,
    protected: Option<bool>,
}

impl View for SourceInstance {
    const RESOURCE: Resource = Resource::Instance;
    const OPTIONAL_FIELDS: &'static [&'static str] = &["protected"];
}

/// A move whose names have been checked, and that has not changed anything yet.
#[derive(Debug)]
#[must_use = "nothing moves until the plan is run"]
pub struct MovePlan {
    mover: Mover,
    destination_name: ClusterName,
    moves: Vec<InstanceMove>,
}

/// Plans to move the instances with these full names from `source` to `destination`. Changes
/// nothing. Both clients need an administrator's rights.
///
/// # Errors
/// [`MoveError::Query`] if an instance is unknown or a cluster does not answer, and other variants
/// if the names or options are not possible.
pub async fn plan_move(
    source: &Client,
    destination: &Client,
    instances: &[InstanceName],
    options: MoveOptions,
) -> Result<MovePlan, MoveError> {
    options.check(instances.len())?;
    let in_source = |source| MoveError::Query { side: Side::Source, source };
    let in_destination = |source| MoveError::Query { side: Side::Destination, source };
    let names: Vec<String> = instances.iter().map(ToString::to_string).collect();
    let originals: Vec<SourceInstance> = source.list(&names).await.map_err(in_source)?;
    let cluster = destination.query_cluster().await.map_err(in_destination)?.cluster;
    let default_template = cluster.enabled_disk_templates.first().copied();
    let template = options.disk_template.or(default_template).ok_or(MoveError::NoDiskTemplate)?;
    let taken: Vec<InstanceName> =
        destination.list_column(Resource::Instance, "name", &[]).await.map_err(in_destination)?;
    if cluster.uuid == source.query_cluster().await.map_err(in_source)?.cluster.uuid {
        return Err(MoveError::SameCluster);
    }
    let mut moves = Vec::new();
    for (index, name) in instances.iter().enumerate() {
        if instances[..index].contains(name) {
            continue;
        }
        let Some(original) = originals.iter().find(|original| original.name == *name) else {
            return Err(MoveError::NoSuchInstance(name.clone()));
        };
        let create = options.build_create_op(original, template);
        if taken.contains(&create.instance_name) {
            let instance = create.instance_name;
            return Err(MoveError::NameTaken { cluster: cluster.name, instance });
        }
        moves.push(InstanceMove::new(original, create));
    }
    let mover = Mover { source: source.clone(), destination: destination.clone(), options };
    Ok(MovePlan { mover, destination_name: cluster.name, moves })
}

impl MovePlan {
    /// The name of the destination cluster.
    #[must_use]
    pub fn destination_name(&self) -> &ClusterName {
        &self.destination_name
    }

    /// Moves the instances one after the other. Each guest is down while its disks are copied.
    /// **The originals are removed with their snapshots**, unless [`MoveOptions::keep_source`] is
    /// set. If the future is dropped, the current instance may stay offline; `docs/exports.md` says
    /// how to continue.
    ///
    /// # Errors
    /// A [`MoveFailure`] for the first instance whose move fails.
    pub async fn run(self, mut on_event: impl FnMut(MoveEvent)) -> Result<(), MoveFailure> {
        for mut instance_move in self.moves {
            instance_move.run(&self.mover, &mut on_event).await?;
        }
        Ok(())
    }
}
