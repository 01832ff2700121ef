//! Browser login and logout.

use gantry_api as api;
use hyper::StatusCode;
use hyper::header::{LOCATION, SET_COOKIE};

use super::content::Json;
use super::second_factor::parse_code;
use super::views;
use crate::auth::oidc::Oidc;
use crate::auth::{Caller, Credential, cookies};
use crate::call::Call;
use crate::response;
use crate::response::{ApiError, ApiResult, HttpResponse, ResponseExt as _};

fn session_response(call: &Call, caller: Option<&Caller>) -> Json<api::Session> {
    let session = api::Session {
        user: caller.map(|caller| caller.name.clone()),
        cluster: caller.and_then(|caller| caller.rights.cluster_level).map(views::right),
        instances: caller.and_then(|caller| caller.rights.highest_level()).map(views::right),
        has_account: caller
            .is_some_and(|caller| matches!(caller.credential, Credential::Account(..))),
        has_oidc: call.gateway.access.oidc.is_some(),
    };
    Json::new(call, &session)
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Session>> {
    let caller = match call.gateway.access.identify(&call.headers, call.client_address).await {
        Ok(caller) => Some(caller).filter(|caller| !caller.is_anonymous()),
        Err(error) if matches!(error.code, "unauthorized" | "code_required" | "forbidden") => {
            crate::dispatch::audit_denial(&call, error).await;
            None
        }
        Err(error) => return Err(error),
    };
    Ok(session_response(&call, caller.as_ref()))
}

/// Records the login, starts a new session and returns the value of the `Set-Cookie` header.
async fn log_in(call: &mut Call, caller: ApiResult<Caller>) -> ApiResult<String> {
    call.caller = match caller {
        Ok(caller) => caller,
        // The login form learns in this way that it must ask for a code.
        Err(error) if error.code == "code_required" => return Err(error),
        Err(error) => return Err(crate::dispatch::audit_denial(call, error).await),
    };
    // Logins are rate-limited too, so that they cannot push changes out of the audit log.
    call.gateway.access.count_change(&call.caller)?;
    call.gateway.audit.record(call.audit_entry()).await;
    call.gateway.access.close_session(&call.headers);
    Ok(call.gateway.access.open_session(&call.caller))
}

pub(crate) async fn open(mut call: Call, login: api::Login) -> ApiResult<Json<api::Session>> {
    let api::Login { user, password, code } = &login;
    let code = code.as_deref().map(|code| parse_code(&call, code)).transpose()?;
    let caller =
        call.gateway.access.authenticate_user(user, password, code, call.client_address).await;
    let cookie = log_in(&mut call, caller).await?;
    Ok(session_response(&call, Some(&call.caller)).with_header(SET_COOKIE, &cookie))
}

pub(crate) async fn close(call: Call) -> ApiResult {
    let cookie = call.gateway.access.close_session(&call.headers);
    Ok(response::empty(StatusCode::NO_CONTENT).with_header(SET_COOKIE, &cookie))
}

fn require_provider(call: &Call) -> ApiResult<&Oidc> {
    let no_provider = || ApiError::not_found("this gateway has no OIDC provider");
    call.gateway.access.oidc.as_ref().ok_or_else(no_provider)
}

fn redirect(location: &str) -> HttpResponse {
    response::empty(StatusCode::SEE_OTHER).with_header(LOCATION, location)
}

pub(crate) async fn start_oidc_login(call: Call) -> ApiResult {
    let secret = crate::random_secret();
    let cookie = cookies::LOGIN.set(&secret);
    Ok(redirect(&require_provider(&call)?.login_url(&secret).await?)
        .with_header(SET_COOKIE, &cookie))
}

/// Completes an OIDC login. On failure, the page gets only an error code, so that a crafted link
/// cannot inject text into it.
pub(crate) async fn complete_oidc_login(mut call: Call) -> ApiResult {
    let secret = cookies::LOGIN.read(&call.headers).unwrap_or_default();
    let state = call.text("state").unwrap_or_default();
    let code = call.text("code").unwrap_or_default();
    let grant = require_provider(&call)?.redeem(secret, state, code);
    let caller = call.gateway.access.authenticate_code(grant, call.client_address).await;
    let response = match log_in(&mut call, caller).await {
        Ok(cookie) => redirect("/ui/").with_header(SET_COOKIE, &cookie),
        Err(error) => {
            tracing::warn!(
                address = %call.client_address,
                reason = error.text,
                "an OIDC login has failed"
            );
            redirect(&format!("/ui/?failed={}", error.code))
        }
    };
    Ok(response.with_header(SET_COOKIE, &cookies::LOGIN.remove()))
}
