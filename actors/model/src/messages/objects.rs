//! Messages about objects of any kind.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::accounts::{Project, Quota, Resources};
use crate::config::backups::Repository;
use crate::config::bin::BinEntry;
use crate::config::{Cluster, Instance, Network, NodeGroup};
use crate::errors::Fault;
use crate::ids::{InstanceUuid, JobId};
use crate::names::{InstanceName, NodeName, ProjectName};
use crate::objects::{ObjectRef, Version};
use crate::opcodes::NewJob;
use crate::workflows::{ApplySpec, Provenance};

/// Asks for the current version of an object. The answer is `None` if it does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryVersion {
    pub object: ObjectRef,
}

/// Asks for the objects that a manifest can describe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryConfiguration {
    pub instances: InstanceScope,
    /// Where to continue after a partial answer ([`Configuration::rest`]).
    pub from: Option<InstanceUuid>,
}

/// The instances that a [`Configuration`] has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum InstanceScope {
    All,
    None,
    Project(ProjectName),
    One(InstanceName),
}

/// The objects that a manifest can describe, as they are stored but without secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Configuration {
    /// It has the images and the rule sets.
    pub cluster: Arc<Cluster>,
    pub groups: Vec<Arc<NodeGroup>>,
    pub networks: Vec<Arc<Network>>,
    pub projects: BTreeMap<ProjectName, Project>,
    pub repositories: Vec<Repository>,
    pub instances: Vec<Instance>,
    /// The versions of the objects other than instances.
    pub versions: BTreeMap<ObjectRef, Version>,
    /// What manifests have created of these objects.
    pub provenance: BTreeMap<ObjectRef, Provenance>,
    /// The first instance that did not fit into the answer.
    pub rest: Option<InstanceUuid>,
}

/// Asks what the changes of a manifest would do. Each sees the configuration after those before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlanApply {
    pub spec: ApplySpec,
}

/// The answer to [`PlanApply`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ApplyPlan {
    /// In the order of the changes. It ends with the first stage in which one would be refused.
    pub changes: Vec<ChangePlan>,
    /// The projects whose usage would change.
    pub quotas: Vec<QuotaEffect>,
    /// The nodes whose guests could not all restart elsewhere, as things are now.
    pub failing_n_plus_one_before: Vec<String>,
    pub failing_n_plus_one_after: Vec<String>,
}

/// What one change would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangePlan {
    /// For a new instance: its nodes, with the primary first.
    pub nodes: Vec<NodeName>,
    /// Whether the running guest would get a part of it only at its next start.
    pub needs_restart: bool,
    pub warnings: Vec<String>,
    /// Why it would be refused.
    pub fault: Option<Fault>,
}

/// How the usage of a project would change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuotaEffect {
    pub project: ProjectName,
    pub before: Resources,
    pub after: Resources,
    /// The quota after the changes.
    pub quota: Quota,
}

/// Lists the bin, with what was deleted last at the top.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryBin {}

/// Asks for the job that reverses the changes of an earlier one. Nothing is submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlanUndo {
    pub job: JobId,
}

super::messages! {
    PlanUndo = "cluster.plan-undo", Operate, Result<NewJob, Fault>;
    QueryBin = "cluster.query-bin", Read, Result<Vec<BinEntry>, Fault>;
    QueryConfiguration = "cluster.query-configuration", Operate, Result<Configuration, Fault>;
    PlanApply = "cluster.plan-apply", Operate, Result<ApplyPlan, Fault>;
    QueryVersion = "cluster.query-version", Read, Result<Option<Version>, Fault>;
}
