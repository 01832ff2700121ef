//! Logins with a password and, if the account has a second factor, a code. The master checks the
//! codes, so all gateways agree on which have been used.

use std::net::IpAddr;

use gantry_client::Client;
use gantry_model::accounts::{AccountLogin, LoginCode};
use gantry_model::errors::{FaultCode, FaultDetail};
use hyper::StatusCode;

use super::accounts::Freshness;
use super::{Access, Caller, Credential};
use crate::response::{ApiError, ApiResult};

/// A code, and the client of the request that has it.
pub(crate) struct GivenCode<'a> {
    pub(crate) client: &'a Client,
    pub(crate) code: LoginCode,
}

fn code_required() -> ApiError {
    let text = "this user has a second factor; log in with a code, or use a token";
    ApiError::new(StatusCode::UNAUTHORIZED, "code_required", text)
}

impl Access {
    pub(crate) async fn authenticate_user(
        &self,
        name: &str,
        password: &str,
        code: Option<GivenCode<'_>>,
        from: IpAddr,
    ) -> ApiResult<Caller> {
        let caller = self.verify_password(name, password, from).await?;
        let Credential::AwaitingCode(login) = &caller.credential else { return Ok(caller) };
        self.use_code(login, code.ok_or_else(code_required)?, from).await?;
        self.validate(&Caller::from_account(login.clone()), Freshness::Current).await
    }

    /// Checks the password again before a change that a forgotten browser must not allow.
    pub(crate) async fn confirm_password(
        &self,
        login: &AccountLogin,
        password: &str,
        from: IpAddr,
    ) -> ApiResult<()> {
        self.verify_password(login.user.as_str(), password, from).await.map(drop)
    }

    pub(crate) async fn use_code(
        &self,
        login: &AccountLogin,
        given: GivenCode<'_>,
        from: IpAddr,
    ) -> ApiResult<()> {
        let refund_guess = self.begin_guess(login.user.as_str(), from)?;
        let Err(error) = given.client.use_login_code(login.clone(), given.code).await else {
            refund_guess();
            return Ok(());
        };
        Err(match error.fault() {
            Some(fault) if fault.detail.as_deref() == Some(&FaultDetail::LockedOut) => {
                ApiError::too_many_requests(&fault.message)
            }
            Some(fault) if fault.code == FaultCode::Forbidden => {
                ApiError::unauthorized(&fault.message)
            }
            _ => error.into(),
        })
    }
}
