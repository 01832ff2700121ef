//! Users, their rights and their tokens.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::SecondFactor;
use crate::names::ProjectName;
use crate::text::as_text;
use crate::units::Timestamp;

/// The allowed length of a password, in characters. Even the shortest password is hard to guess at
/// the gateway's rate limit.
pub const PASSWORD_LENGTHS: RangeInclusive<usize> = 8..=1024;

/// The start of every token's secret. It lets scanners find one that has leaked.
pub const TOKEN_PREFIX: &str = "gantry-token-";

/// How many days a token is valid, unless its user chooses otherwise.
pub const TOKEN_DAYS_DEFAULT: u32 = 90;

/// The longest validity of a token, in days. Its cluster is unlikely to last longer.
pub const TOKEN_DAYS_MAX: u32 = 3_650;

/// Maximum length of a user name. Jobs keep 200 characters of it, with a suffix.
const NAME_BYTES_MAX: usize = 190;

/// The name of a local user, or `oidc:USER` or `oidc:@GROUP` for the OpenID provider.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UserName(String);

/// Text that is not a [`UserName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a user name starts with a letter or digit, and has up to {NAME_BYTES_MAX} of those and of \
     . _ - + @; or it is oidc:USER or oidc:@GROUP"
)]
pub struct InvalidUserName;

impl UserName {
    /// The entry for a user or an `@group` of the OpenID provider.
    #[must_use]
    pub fn from_provider(name: &str) -> Option<Self> {
        format!("oidc:{name}").parse().ok()
    }

    /// Whether the user logs in at the OpenID provider.
    #[must_use]
    pub fn is_from_provider(&self) -> bool {
        self.0.starts_with("oidc:")
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for UserName {
    type Err = InvalidUserName;

    fn from_str(text: &str) -> Result<Self, InvalidUserName> {
        let is_valid = match text.strip_prefix("oidc:") {
            Some(name) => !name.is_empty() && !name.contains(char::is_control),
            None => {
                text.starts_with(char::is_alphanumeric)
                    && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-+@".contains(c))
            }
        };
        if is_valid && text.len() <= NAME_BYTES_MAX {
            Ok(Self(text.to_owned()))
        } else {
            Err(InvalidUserName)
        }
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

as_text!(UserName);

/// What a user may do. Each right includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Right {
    /// The lists of API version 2, which Ganeti shows without a login.
    List,
    Read,
    /// Start, stop and reboot instances, and use their consoles.
    Operate,
    /// Create, change and remove instances. It only exists within a project.
    Manage,
    /// Everything, which amounts to root on all nodes.
    Write,
}

impl Right {
    pub const ALL: [Self; 5] = [Self::List, Self::Read, Self::Operate, Self::Manage, Self::Write];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Manage => "manage",
            Self::Write => "write",
        }
    }
}

/// An Argon2 hash in the PHC string format.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PasswordHash(pub String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PasswordHash").finish_non_exhaustive()
    }
}

/// A user of the remote API and the web interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct User {
    /// Without one, a local user can only use tokens.
    pub password: Option<PasswordHash>,
    /// For the whole cluster. Projects can give further rights.
    pub right: Option<Right>,
    /// With one, the password alone is not a login.
    pub second_factor: Option<SecondFactor>,
    /// How often a second factor was added or removed. Each time ends all logins.
    pub n_factor_changes: u64,
}

/// The credentials that a user had when a gateway checked them. A login is valid as long as
/// [`Accounts::login_of`](super::Accounts::login_of) returns the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AccountLogin {
    pub user: UserName,
    pub password: PasswordHash,
    pub n_factor_changes: u64,
}

/// A credential for programs. It never has more rights than its user has at the time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Token {
    pub id: Uuid,
    pub user: UserName,
    pub description: String,
    /// See [`Token::hash_secret`].
    pub secret_hash: String,
    /// The most that it may do.
    pub right: Right,
    /// The only project that it works in.
    pub project: Option<ProjectName>,
    /// The token that has created it. It expires no later, and is revoked with it.
    pub parent: Option<Uuid>,
    pub created: Timestamp,
    pub expires: Timestamp,
}

impl Token {
    /// A secret has 244 random bits, so a fast hash without a salt is enough.
    #[must_use]
    pub fn hash_secret(secret: &str) -> String {
        blake3::hash(secret.as_bytes()).to_hex().to_string()
    }
}

/// The properties of a new [`Token`] that its creator chooses.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenRequest {
    pub user: UserName,
    pub description: String,
    pub right: Right,
    pub project: Option<ProjectName>,
    /// From 1 to [`TOKEN_DAYS_MAX`].
    pub valid_days: u32,
    /// See [`Token::parent`].
    pub parent: Option<Uuid>,
}
