//! The workflow that carries out the changes that `gantry apply` has planned.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::accounts::AccountChange;
use crate::names::{ManifestName, ProjectName};
use crate::objects::{Expectation, ObjectRef};
use crate::opcodes::OpRequest;

/// Maximum number of changes in one workflow. All are in one log entry, and a creation has about a
/// KiB.
pub const APPLY_CHANGES_MAX: usize = 2_000;

/// Tells manifests apart.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ManifestId {
    pub name: ManifestName,
    /// Set if a member applies it. Members choose their names freely, so theirs must never be taken
    /// for those of an administrator or of another project.
    pub project: Option<ProjectName>,
}

/// What a manifest has created of an object, and may therefore delete.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Provenance {
    pub manifest: ManifestId,
    /// Whether it has created the object itself. For a repository, this means its schedule.
    pub is_whole: bool,
    /// The disks and interfaces that it has created.
    pub devices: BTreeSet<Uuid>,
}

/// The changes that make the cluster match a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ApplySpec {
    pub manifest: ManifestId,
    /// The versions that the changes were derived from. The workflow starts only if all hold.
    pub expected: Vec<Expectation>,
    /// Sorted by stage.
    pub changes: Vec<ObjectChange>,
}

impl ApplySpec {
    /// A copy that only says what changes. Opcodes are large, and can have URLs with secrets.
    #[must_use]
    pub fn without_work(&self) -> Self {
        let changes = self.changes.iter().map(|change| ObjectChange {
            object: change.object.clone(),
            work: Work::Job(Vec::new()),
            ..*change
        });
        Self { manifest: self.manifest.clone(), expected: Vec::new(), changes: changes.collect() }
    }
}

/// One change of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ObjectChange {
    pub object: ObjectRef,
    pub action: ChangeAction,
    pub stage: ApplyStage,
    pub work: Work,
}

/// What happens to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChangeAction {
    Create,
    Update,
    Delete,
}

/// The order of changes. Those of one stage run at the same time, and may rely on earlier stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ApplyStage {
    /// Rule sets, images and empty projects.
    Independent,
    Networks,
    /// The settings of projects, which name networks and images, and backup schedules.
    Settings,
    /// They may free what new instances need.
    ChangedInstances,
    NewInstances,
    /// Nothing is deleted until everything else has succeeded.
    DeletedInstances,
    DeletedNetworks,
    DeletedIndependent,
}

/// How a change is made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Work {
    Job(Vec<OpRequest>),
    Accounts(Vec<AccountChange>),
}

/// How far an [`ApplySpec`] has been carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ApplyProgress {
    /// The number of changes that have been made or submitted.
    pub n_started: usize,
    pub n_changes: usize,
}
