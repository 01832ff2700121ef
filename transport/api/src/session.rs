//! Logins.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user of the cluster, or of the gateway's users file.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    pub user: String,
    pub password: String,
}

/// Who is logged in.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Session {
    /// Null without a login.
    pub user: Option<String>,
    /// The user's right for the whole cluster.
    pub cluster: Option<Right>,
    /// The user's highest right for any instance.
    pub instances: Option<Right>,
    /// Whether the user has logged in with a password of the cluster, and so can change it and
    /// create tokens.
    pub has_account: bool,
    /// Whether the gateway offers single sign-on.
    pub has_oidc: bool,
}

/// What a user may do. Each right includes those before it. `operate` is power and consoles,
/// `manage` creates and changes the instances of a project, and `write` is root on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Right {
    List,
    Read,
    Operate,
    Manage,
    Write,
}
