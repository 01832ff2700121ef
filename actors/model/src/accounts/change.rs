//! All accounts of a cluster, and the changes to them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    AccountLogin, PasswordHash, Project, ProjectChange, Right, Token, TokenRequest, User, UserName,
};
use crate::ids::Revision;
use crate::names::ProjectName;

/// The users, tokens and projects. Only administrators may read them, because of the hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Accounts {
    /// The log entry of the last change.
    pub revision: Revision,
    pub users: BTreeMap<UserName, User>,
    /// Oldest first. An expired one stays until its user gets another.
    pub tokens: Vec<Token>,
    pub projects: BTreeMap<ProjectName, Project>,
}

impl Accounts {
    /// The current credentials of a user; `None` without a password.
    #[must_use]
    pub fn login_of(&self, name: &UserName) -> Option<AccountLogin> {
        let user = self.users.get(name)?;
        Some(AccountLogin {
            user: name.clone(),
            password: user.password.clone()?,
            n_factor_changes: user.n_factor_changes,
        })
    }

    #[must_use]
    pub fn has_second_factor(&self, name: &UserName) -> bool {
        self.users.get(name).is_some_and(|user| user.second_factor.is_some())
    }
}

/// A change of the [`Accounts`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AccountChange {
    /// Adds a user without a password or rights.
    AddUser(UserName),
    SetPassword(UserName, PasswordHash),
    SetRight(UserName, Option<Right>),
    /// Changes nothing. Refused unless the login is still valid, so that a session cannot act
    /// after an administrator has locked it out.
    CheckLogin(AccountLogin),
    /// Ends the user's logins. Refused if the user has no second factor.
    RemoveSecondFactor(UserName),
    /// Also removes the user's tokens and memberships.
    RemoveUser(UserName),
    AddToken {
        id: Uuid,
        secret_hash: String,
        request: TokenRequest,
    },
    RevokeToken(Uuid),
    /// Adds a project without members or limits.
    AddProject(ProjectName),
    ChangeProject(ProjectName, ProjectChange),
    /// Also revokes the tokens for it. Refused while it has instances.
    RemoveProject(ProjectName),
}
