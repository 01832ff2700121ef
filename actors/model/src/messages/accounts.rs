//! Messages that read and change users, tokens and projects.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::accounts::{
    AccountChange, AccountLogin, Accounts, LoginCode, Resources, SecondFactor, TotpCode, TotpSecret,
};
use crate::errors::Fault;
use crate::ids::Revision;
use crate::names::ProjectName;

/// Asks for the accounts. The answer is `None` if the client has them already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryAccounts {
    /// The revision of the accounts that the client has.
    pub known: Option<Revision>,
}

/// Applies all changes or none. It is not a job, so that a token can be revoked even while the
/// queue is full or drained.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangeAccounts {
    pub changes: Vec<AccountChange>,
    /// The changes are refused unless this holds.
    pub expected: Option<crate::objects::Expectation>,
    /// If it is given, a repeated request changes nothing.
    pub request: Option<gantry_wire::RequestId>,
}

/// What [`ChangeAccounts`] has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AccountsOutcome {
    Changed,
    /// The accounts were as requested already.
    Unchanged,
    /// An earlier request with the same id has made the changes.
    Repeated,
}

/// Gives a user a second factor. Refused with `WrongInput` unless `code` belongs to `secret`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AddSecondFactor {
    pub login: AccountLogin,
    pub factor: SecondFactor,
    pub secret: TotpSecret,
    pub code: TotpCode,
}

/// Checks a code of a user who has given the password, and uses it up. Refused with `Forbidden`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UseLoginCode {
    pub login: AccountLogin,
    pub code: LoginCode,
}

/// Asks what counts against the quotas of these projects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryProjectUsage {
    pub projects: Vec<ProjectName>,
}

super::messages! {
    QueryAccounts = "cluster.query-accounts", Operate, Result<Option<Arc<Accounts>>, Fault>;
    ChangeAccounts = "cluster.change-accounts", Operate, Result<AccountsOutcome, Fault>;
    AddSecondFactor = "cluster.add-second-factor", Operate, Result<AccountLogin, Fault>;
    UseLoginCode = "cluster.use-login-code", Operate, Result<(), Fault>;
    QueryProjectUsage = "cluster.query-project-usage", Operate,
        Result<BTreeMap<ProjectName, Resources>, Fault>;
}
