//! Who has sent a request, and with which rights.

use std::sync::Arc;

use gantry_model::accounts::{AccountLogin, Accounts, UserName};
use uuid::Uuid;

use super::Access;
use super::accounts::Freshness;
use super::oidc::Grant;
use super::rights::Rights;
use super::users::{Password, Users};
use crate::response::{ApiError, ApiResult};

/// How a user has logged in.
#[derive(Clone)]
pub(crate) enum Credential {
    Anonymous,
    /// Valid as long as the users file contains this password.
    Password(Password),
    /// The password of an account, and a code if the account has a second factor.
    Account(AccountLogin),
    /// Only the password of an account that has a second factor. It has no rights.
    AwaitingCode(AccountLogin),
    Token(Uuid),
    Provider(Arc<Grant>),
}

/// A user, with the rights at the time of the request.
#[derive(Clone)]
pub(crate) struct Caller {
    /// Names of OIDC users start with `oidc:`, which no name of a local user can.
    pub(crate) name: String,
    pub(crate) rights: Rights,
    pub(crate) credential: Credential,
    pub(super) session: Option<[u8; 32]>,
}

impl Caller {
    pub(crate) fn anonymous() -> Self {
        Self::new("anonymous:".to_owned(), Credential::Anonymous)
    }

    pub(super) fn new(name: String, credential: Credential) -> Self {
        Self { name, rights: Rights::default(), credential, session: None }
    }

    /// Only for a login whose factors have all been checked.
    pub(crate) fn from_account(login: AccountLogin) -> Self {
        Self::new(login.user.to_string(), Credential::Account(login))
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        matches!(self.credential, Credential::Anonymous)
    }

    /// Whether the name is that of an account. A user in a users file can have the same one.
    pub(crate) fn is_account(&self) -> bool {
        matches!(self.credential, Credential::Account(..) | Credential::Token(_))
    }

    /// The user name that jobs record. The suffix distinguishes it from a Unix account on a node.
    pub(crate) fn author(&self) -> String {
        format!("{}@api", self.name)
    }
}

pub(super) fn login_ended() -> ApiError {
    ApiError::unauthorized("the login has ended; log in again")
}

pub(super) fn invalid_token() -> ApiError {
    ApiError::unauthorized("the token is unknown, has expired, or was revoked")
}

impl Access {
    /// Fails unless the caller's credential is still valid.
    pub(super) async fn look_up_rights(
        &self,
        caller: &Caller,
        freshness: Freshness,
    ) -> ApiResult<Rights> {
        match (&caller.credential, &self.oidc) {
            (Credential::Anonymous, _) if self.allows_anonymous => Ok(Rights::anonymous()),
            (Credential::Password(password), _) => {
                let users = self.users.get(Users::read);
                let user = users.local.get(&caller.name).filter(|(stored, _)| stored == password);
                let (_, rights) = user.ok_or_else(login_ended)?;
                // Scripts of Ganeti's users send many requests, which must not each ask the master.
                if self.is_hidden_by_account(&caller.name, Freshness::Recent).await? {
                    return Err(login_ended());
                }
                Ok(rights.clone())
            }
            (Credential::Account(login), _) => {
                let accounts = self.accounts.get(freshness).await?;
                self.check_login(&accounts, login)?;
                Ok(Rights::of_account(&accounts, &login.user))
            }
            (Credential::AwaitingCode(login), _) => {
                self.check_login(&*self.accounts.get(freshness).await?, login)?;
                Ok(Rights::default())
            }
            (Credential::Token(id), _) => {
                let accounts = self.accounts.get(freshness).await?;
                let token = accounts.tokens.iter().find(|token| token.id == *id);
                let token = token.filter(|token| token.expires > crate::now());
                Ok(Rights::of_token(&accounts, token.ok_or_else(invalid_token)?))
            }
            (Credential::Provider(grant), Some(oidc)) => {
                let rights =
                    self.rights_at_provider(&oidc.current_names(grant).await?, freshness).await?;
                if rights.highest_level().is_none() {
                    let text = format!("{} has no rights in this cluster", caller.name);
                    return Err(ApiError::forbidden(text));
                }
                Ok(rights)
            }
            _ => Err(ApiError::unauthorized("this request needs a login")),
        }
    }

    /// Adds up the rights of a user and of the user's groups.
    async fn rights_at_provider(
        &self,
        names: &[String],
        freshness: Freshness,
    ) -> ApiResult<Rights> {
        let accounts = self.accounts.get(freshness).await?;
        let users = self.users.get(Users::read);
        let mut rights = Rights::default();
        for name in names {
            if let Some(in_file) = users.oidc.get(name) {
                rights.add(in_file);
            }
            if let Some(account) = UserName::from_provider(name) {
                rights.add(&Rights::of_account(&accounts, &account));
            }
        }
        Ok(rights)
    }

    fn check_login(&self, accounts: &Accounts, login: &AccountLogin) -> ApiResult<()> {
        let is_current = accounts.login_of(&login.user).as_ref() == Some(login);
        let is_hidden =
            self.is_in_file(login.user.as_str()) && !accounts.has_second_factor(&login.user);
        if is_current && !is_hidden { Ok(()) } else { Err(login_ended()) }
    }

    /// An account with a second factor hides the user in the file with the same name. Otherwise a
    /// password alone would still be a login under that name.
    async fn is_hidden_by_account(&self, name: &str, freshness: Freshness) -> ApiResult<bool> {
        let Ok(name) = name.parse::<UserName>() else { return Ok(false) };
        tokio::select! {
            biased;
            // No request that needs a login is admitted then, and open consoles should survive.
            _ = self.outage.wait_for_outage() => Ok(false),
            accounts = self.accounts.get(freshness) => Ok(accounts?.has_second_factor(&name)),
        }
    }

    /// A user in the file hides the account with the same name, unless that has a second factor.
    pub(crate) fn is_in_file(&self, name: &str) -> bool {
        self.users.get(Users::read).local.contains_key(name)
    }

    /// Returns a user's password, and the credential that it proves.
    pub(super) async fn find_password(
        &self,
        name: &str,
    ) -> ApiResult<Option<(Password, Credential)>> {
        let users = self.users.get(Users::read);
        if let Some((password, _)) = users.local.get(name)
            && !self.is_hidden_by_account(name, Freshness::Current).await?
        {
            return Ok(Some((password.clone(), Credential::Password(password.clone()))));
        }
        let Ok(name) = name.parse::<UserName>() else { return Ok(None) };
        let accounts = self.accounts.get(Freshness::Current).await?;
        let Some(login) = accounts.login_of(&name) else { return Ok(None) };
        let password = Password::Argon2(login.password.0.clone());
        let credential = if accounts.has_second_factor(&name) {
            Credential::AwaitingCode(login)
        } else {
            Credential::Account(login)
        };
        Ok(Some((password, credential)))
    }
}
