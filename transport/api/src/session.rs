//! Logins.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user and a password from the gateway's users file.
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
    /// Whether the gateway offers single sign-on.
    pub has_oidc: bool,
}

/// What a user may do. Each right includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Right {
    List,
    Read,
    Operate,
    Write,
}
