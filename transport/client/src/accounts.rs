//! Reads and changes the users, tokens and projects of the remote API.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::accounts::{
    AccountChange, AccountLogin, Accounts, LoginCode, Resources, TOKEN_PREFIX, Token, TokenRequest,
};
use gantry_model::messages::{
    AccountsOutcome, AddSecondFactor, ChangeAccounts, QueryAccounts, QueryProjectUsage,
    UseLoginCode, cluster_path,
};
use gantry_model::names::ProjectName;
use uuid::Uuid;

use crate::client::flatten_reply;
use crate::{Client, ClientError, READ_TIMEOUT};

/// A token that becomes valid once [`Client::change_accounts`] has applied its `change`.
pub struct NewToken {
    /// Identifies the token in lists.
    pub id: Uuid,
    /// What its user presents. The cluster only stores a hash of it.
    pub secret: String,
    /// Adds the token.
    pub change: AccountChange,
}

impl NewToken {
    /// Generates an id and a secret.
    #[must_use]
    pub fn generate(request: TokenRequest) -> Self {
        let id = Uuid::new_v4();
        let secret =
            format!("{TOKEN_PREFIX}{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
        let change =
            AccountChange::AddToken { id, secret_hash: Token::hash_secret(&secret), request };
        Self { id, secret, change }
    }
}

impl Client {
    /// Returns the current accounts. They are not sent again if `known` is still current.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_accounts(
        &self,
        known: Option<Arc<Accounts>>,
    ) -> Result<Arc<Accounts>, ClientError> {
        let query = QueryAccounts { known: known.as_ref().map(|accounts| accounts.revision) };
        Ok(self.read(&cluster_path(), &query).await?.or(known).unwrap_or_default())
    }

    /// Applies all changes or none.
    ///
    /// # Errors
    /// [`ClientError::Fault`] if one is rejected. [`ClientError::Ask`] if there is no reply; they
    /// may then have been applied.
    pub async fn change_accounts(&self, changes: Vec<AccountChange>) -> Result<(), ClientError> {
        let message = ChangeAccounts { changes, expected: None, request: None };
        self.change_accounts_with(&message).await.map(drop)
    }

    /// Like [`Client::change_accounts`], with a precondition or a request id.
    ///
    /// # Errors
    /// The same, and `ChangedMeanwhile` if the precondition does not hold.
    pub async fn change_accounts_with(
        &self,
        message: &ChangeAccounts,
    ) -> Result<AccountsOutcome, ClientError> {
        self.ask(&cluster_path(), message, READ_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Gives a user a second factor, and returns the login that replaces the one in `message`.
    ///
    /// # Errors
    /// [`ClientError::Fault`] with `WrongInput` if the code is wrong. [`ClientError::Ask`] if there
    /// is no reply; the factor may then have been added.
    pub async fn add_second_factor(
        &self,
        message: &AddSecondFactor,
    ) -> Result<AccountLogin, ClientError> {
        self.ask(&cluster_path(), message, READ_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Checks a code of a second factor. It is not retried, because a code is accepted only once.
    ///
    /// # Errors
    /// [`ClientError::Fault`] with `Forbidden` if the code is refused, and [`ClientError::Ask`] if
    /// there is no reply.
    pub async fn use_login_code(
        &self,
        login: AccountLogin,
        code: LoginCode,
    ) -> Result<(), ClientError> {
        let message = UseLoginCode { login, code };
        self.ask(&cluster_path(), &message, READ_TIMEOUT).await.and_then(flatten_reply)
    }

    /// Returns what counts against the quota of each of these projects.
    ///
    /// # Errors
    /// [`ClientError::GaveUp`] if there is no reply.
    pub async fn query_project_usage(
        &self,
        projects: Vec<ProjectName>,
    ) -> Result<BTreeMap<ProjectName, Resources>, ClientError> {
        self.read(&cluster_path(), &QueryProjectUsage { projects }).await
    }
}
