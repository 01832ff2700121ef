//! Manifests, which describe many objects at once, and their plans.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    NewImage, NewInstance, NewNetwork, NewProject, Quota, RepositoryPatch, Resources, RuleSet,
};

/// The objects that a cluster should have. A field that is left out gets its default in a new
/// object, and stays as it is in an existing one.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// Tells this manifest from others. Pruning deletes only what one of this name has created.
    pub name: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rule_sets: Vec<RuleSet>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<NewImage>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NewNetwork>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<NewProject>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup_schedules: Vec<BackupSchedule>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<NewInstance>,
}

/// The schedule of a repository. The repository must exist, because its key is not for a file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSchedule {
    pub repository: String,
    pub settings: RepositoryPatch,
}

/// What it takes to make the cluster match a manifest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ManifestPlan {
    /// Identifies these changes, and the versions of their objects.
    pub digest: String,
    /// Empty if the cluster matches the manifest.
    pub changes: Vec<ManifestChange>,
    /// What the manifest does not have, and is kept.
    pub notes: Vec<String>,
    /// The projects whose usage changes.
    pub quotas: Vec<QuotaEffect>,
    /// Null for members, and if nothing changes.
    pub n_plus_one: Option<NPlusOne>,
    /// The id for `/3/workflows/{workflow_id}`. Null in a mere plan, and if nothing changes.
    pub workflow: Option<u64>,
}

/// What happens to one object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ManifestChange {
    /// Such as `instance web1`.
    pub object: String,
    pub action: ManifestAction,
    /// The differences, such as `vcpus: 1 -> 2`. The wording may change.
    pub details: Vec<String>,
    /// For a new instance: its nodes, with the primary first.
    pub nodes: Vec<String>,
    /// Whether the running guest gets a part of the change only at its next start.
    pub needs_restart: bool,
    pub warnings: Vec<String>,
}

/// Only pruning leads to `delete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ManifestAction {
    Create,
    Update,
    Delete,
}

/// How the usage of a project changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QuotaEffect {
    pub project: String,
    pub before: Resources,
    pub after: Resources,
    pub quota: Quota,
}

/// The nodes whose guests could not all restart elsewhere if the node failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NPlusOne {
    pub failing_before: Vec<String>,
    pub failing_after: Vec<String>,
}
