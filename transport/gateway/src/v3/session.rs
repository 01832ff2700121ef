//! Browser login and logout.

use hyper::StatusCode;
use hyper::header::{LOCATION, SET_COOKIE};
use serde_json::json;

use crate::answer::{self, Answer, Outcome, Refusal, With as _};
use crate::auth::oidc::Oidc;
use crate::auth::rights::Level;
use crate::auth::{Caller, cookie};
use crate::call::Call;

/// Holds the secret of a pending OIDC login. It is `SameSite=Lax`, because the browser must send
/// it with the provider's redirect.
const LOGIN_COOKIE: &str = "__Host-gantry-login";
const LOGIN_ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Lax";

fn described(call: &Call, caller: Option<&Caller>) -> Answer {
    let level = |of: fn(&Caller) -> Option<Level>| caller.and_then(of).map(Level::as_str);
    let document = json!({
        "user": caller.map(|it| &it.name),
        "cluster": level(|it| it.rights.everywhere),
        "instances": level(|it| it.rights.highest()),
        "has_oidc": call.gateway.access.oidc.is_some(),
    });
    answer::bytes(answer::JSON, format!("{document}\n"))
}

pub(crate) async fn show(call: Call) -> Outcome {
    let caller = match call.gateway.access.identify(&call.headers, call.from).await {
        Ok(caller) => Some(caller).filter(|it| !it.is_anonymous()),
        Err(refusal) if matches!(refusal.code, "unauthorized" | "forbidden") => {
            crate::dispatch::recorded(&call, refusal).await;
            None
        }
        Err(refusal) => return Err(refusal),
    };
    Ok(described(&call, caller.as_ref()))
}

/// Records the login, starts a new session and returns the value of the `Set-Cookie` header.
async fn log_in(call: &mut Call, caller: Outcome<Caller>) -> Outcome<String> {
    call.caller = match caller {
        Ok(caller) => caller,
        Err(refusal) => return Err(crate::dispatch::recorded(call, refusal).await),
    };
    // Logins are rate-limited too, so that they cannot push changes out of the audit log.
    call.gateway.access.count_change(&call.caller)?;
    call.gateway.audit.note(call.audit_entry()).await;
    call.gateway.access.close_session(&call.headers);
    Ok(call.gateway.access.open_session(&call.caller))
}

pub(crate) async fn open(mut call: Call) -> Outcome {
    let (Some(user), Some(password)) = (call.body["user"].as_str(), call.body["password"].as_str())
    else {
        return Err(Refusal::bad("the body must have the texts \"user\" and \"password\""));
    };
    let caller = call.gateway.access.by_password(user, password, call.from).await;
    let cookie = log_in(&mut call, caller).await?;
    Ok(described(&call, Some(&call.caller)).with(SET_COOKIE, &cookie))
}

pub(crate) async fn close(call: Call) -> Outcome {
    let cookie = call.gateway.access.close_session(&call.headers);
    Ok(answer::empty(StatusCode::NO_CONTENT).with(SET_COOKIE, &cookie))
}

fn provider(call: &Call) -> Outcome<&Oidc> {
    let absent = || Refusal::not_found("this gateway has no OIDC provider");
    call.gateway.access.oidc.as_ref().ok_or_else(absent)
}

fn redirect(to: &str) -> Answer {
    answer::empty(StatusCode::SEE_OTHER).with(LOCATION, to)
}

pub(crate) async fn start(call: Call) -> Outcome {
    let secret = crate::secret();
    let cookie = format!("{LOGIN_COOKIE}={secret}; {LOGIN_ATTRIBUTES}; Max-Age=600");
    Ok(redirect(&provider(&call)?.login_url(&secret).await?).with(SET_COOKIE, &cookie))
}

/// Completes an OIDC login. On failure, the page gets only an error code, so that a crafted link
/// cannot inject text into it.
pub(crate) async fn callback(mut call: Call) -> Outcome {
    let secret = cookie(&call.headers, LOGIN_COOKIE).unwrap_or_default();
    let [state, code] = ["state", "code"].map(|name| call.text(name).unwrap_or_default());
    let grant = provider(&call)?.redeem(secret, state, code);
    let caller = call.gateway.access.by_code(grant, call.from).await;
    let answer = match log_in(&mut call, caller).await {
        Ok(cookie) => redirect("/ui/").with(SET_COOKIE, &cookie),
        Err(refusal) => {
            tracing::warn!(address = %call.from, why = refusal.text, "an OIDC login has failed");
            redirect(&format!("/ui/?failed={}", refusal.code))
        }
    };
    Ok(answer.with(SET_COOKIE, &format!("{LOGIN_COOKIE}=; {LOGIN_ATTRIBUTES}; Max-Age=0")))
}
