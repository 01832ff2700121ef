//! Users, tokens and projects. Changes to them are not jobs, and take effect at once.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Right, Time};

/// A user of the cluster. Those in a gateway's users file are not included.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct User {
    pub name: String,
    /// For the whole cluster.
    pub right: Option<Right>,
    pub has_password: bool,
    pub has_second_factor: bool,
    pub projects: Vec<String>,
}

/// A new user.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// `oidc:NAME` and `oidc:@GROUP` log in at the OpenID provider.
    pub name: String,
    /// At least 8 characters. Without one, a local user can only use tokens.
    pub password: Option<String>,
    /// For the whole cluster; `manage` is only for projects.
    pub right: Option<Right>,
}

/// Changes to a user.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UserPatch {
    /// It ends the user's sessions, but not the tokens.
    pub password: Option<String>,
    pub right: Option<Right>,
    /// Leaves the user only the projects.
    pub remove_right: bool,
}

/// Replaces the password of the user who is logged in, and ends all sessions of that user.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    pub old_password: String,
    /// At least 8 characters.
    pub new_password: String,
}

/// A token, without its secret. It never has more rights than its user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    pub id: Uuid,
    pub user: String,
    pub description: String,
    /// The most that it may do.
    pub right: Right,
    /// The only project that it works in.
    pub project: Option<String>,
    /// The token that has created it. It expires no later, and is revoked with it.
    pub parent: Option<Uuid>,
    pub created: Time,
    pub expires: Time,
}

/// A new token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// What it is for.
    pub description: String,
    /// The most that it may do.
    pub right: Right,
    /// The only project that it works in.
    pub project: Option<String>,
    /// The default is 90. If a token asks, the new one expires with it at the latest.
    #[schemars(range(min = 1, max = 3650))]
    pub valid_days: Option<u32>,
    /// The default is the user who asks. Another one needs `write`.
    pub user: Option<String>,
}

/// A token with its secret, which is never shown again.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssuedToken {
    pub token: Token,
    /// Send it as `Authorization: Bearer SECRET`.
    pub secret: String,
}

/// Instances that a group of users manages, within a quota.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Project {
    pub name: String,
    pub description: String,
    pub members: Vec<Member>,
    /// Those that members may use.
    pub networks: Vec<String>,
    /// Those that members may use.
    pub images: Vec<String>,
    /// For the instances that members create; by default the cluster's.
    pub disk_template: Option<String>,
    pub quota: Quota,
    /// It includes stopped instances, and what running jobs are about to add.
    pub usage: Resources,
    /// What the user may do with its instances.
    pub right: Right,
}

/// A user in a project.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Member {
    pub user: String,
    pub role: Role,
}

/// The roles give the rights `read`, `operate` and `manage` for the project's instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Viewer,
    Operator,
    Manager,
}

/// The role of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Membership {
    pub role: Role,
}

/// The most that all instances of a project may have together. Null means no limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Quota {
    pub instances: Option<u64>,
    pub vcpus: Option<u64>,
    pub memory_mib: Option<u64>,
    pub disk_mib: Option<u64>,
    pub snapshots: Option<u64>,
    pub pci_devices: Option<u64>,
}

/// What all instances of a project have together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Resources {
    pub instances: u64,
    pub vcpus: u64,
    pub memory_mib: u64,
    pub disk_mib: u64,
    pub snapshots: u64,
    pub pci_devices: u64,
}

/// A new project.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewProject {
    pub name: String,
    #[serde(default)]
    pub settings: ProjectPatch,
}

/// The settings of a project. Existing instances keep what they have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectPatch {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub images: Option<Vec<String>>,
    /// An empty text means the cluster's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_template: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<QuotaPatch>,
    /// Replaces all members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<Member>>,
}

/// Changes to a quota. A limit that is left out stays as it is, and null removes one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct QuotaPatch {
    #[serde(deserialize_with = "given")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<Option<u64>>,
    #[serde(deserialize_with = "given")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vcpus: Option<Option<u64>>,
    #[serde(deserialize_with = "given")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_mib: Option<Option<u64>>,
    #[serde(deserialize_with = "given")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_mib: Option<Option<u64>>,
    #[serde(deserialize_with = "given")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<Option<u64>>,
    #[serde(deserialize_with = "given")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pci_devices: Option<Option<u64>>,
}

/// Tells a field that is null from one that is left out.
fn given<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<Option<u64>>, D::Error> {
    Option::deserialize(value).map(Some)
}
