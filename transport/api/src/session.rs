//! Logins.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user of the cluster, or of the gateway's users file.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    pub user: String,
    pub password: String,
    /// For a user with a second factor: the six digits of the authenticator app, or a recovery
    /// code. Without it, such a user gets the error `code_required`.
    pub code: Option<String>,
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

/// Whether the user who is logged in has a second factor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SecondFactor {
    pub is_enabled: bool,
    /// Those that have not been used.
    pub n_recovery_codes: u32,
}

/// A random secret for an authenticator app. The cluster has not stored it.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct TotpSecret {
    /// In Base32. The codes use SHA-1, six digits and steps of 30 seconds.
    pub secret: String,
    /// The `otpauth:` URI for a QR code.
    pub uri: String,
}

/// Adds a second factor, and ends all sessions of the user. The answer sets a new cookie.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSecondFactor {
    pub password: String,
    /// From `generate_totp_secret`.
    pub secret: String,
    /// The current code for that secret.
    pub code: String,
}

/// Each replaces the authenticator app for one login. They are never shown again.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryCodes {
    pub recovery_codes: Vec<String>,
}

/// Removes the second factor of the user who is logged in, and ends all sessions of that user.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SecondFactorRemoval {
    pub password: String,
    /// The six digits of the authenticator app, or a recovery code.
    pub code: String,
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
