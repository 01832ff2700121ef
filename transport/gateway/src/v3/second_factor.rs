//! Version 3 handlers that add and remove a second factor.

use gantry_api as api;
use gantry_model::accounts::{
    AccountChange, N_RECOVERY_CODES, RecoveryCode, SecondFactor, TotpSecret,
};
use gantry_model::messages::AddSecondFactor;
use hyper::header::SET_COOKIE;
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};

use super::content::{Accepted, Json};
use super::users::{apply, confirm_password, own_login};
use crate::auth::{Caller, GivenCode};
use crate::call::Call;
use crate::response::{ApiError, ApiResult};

pub(super) fn parse_code<'a>(call: &'a Call, text: &str) -> ApiResult<GivenCode<'a>> {
    let code = text.parse().map_err(|error| ApiError::invalid("/code", error))?;
    Ok(GivenCode { client: &call.client, code })
}

fn random_bytes<const N: usize>() -> ApiResult<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| ApiError::internal("the system provides no random numbers"))?;
    Ok(bytes)
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::SecondFactor>> {
    let name = &own_login(&call)?.user;
    let accounts = call.accounts().await?;
    let factor = accounts.users.get(name).and_then(|user| user.second_factor.as_ref());
    let n_recovery_codes = factor.map_or(0, |factor| factor.recovery_codes.len() as u32);
    Ok(Json::new(&call, &api::SecondFactor { is_enabled: factor.is_some(), n_recovery_codes }))
}

/// Stores nothing, so an enrolment that is never confirmed leaves nothing behind.
pub(crate) async fn generate_secret(call: Call) -> ApiResult<Json<api::TotpSecret>> {
    let user = &own_login(&call)?.user;
    let cluster = call.client.query_cluster().await?.cluster.name;
    let secret = TotpSecret(random_bytes()?);
    let totp = totp_rs::Builder::new()
        .with_secret(totp_rs::Secret::new_stack(secret.0))
        .with_issuer(Some(cluster.as_str()))
        .with_account_name(user.as_str())
        .build();
    let uri = totp.and_then(|totp| totp.to_url()).map_err(ApiError::internal)?;
    Ok(Json::new(&call, &api::TotpSecret { secret: secret.to_string(), uri }))
}

pub(crate) async fn add(
    call: Call,
    new: api::NewSecondFactor,
) -> ApiResult<Json<api::RecoveryCodes>> {
    let login = own_login(&call)?;
    let secret = new.secret.parse().map_err(|error| ApiError::invalid("/secret", error))?;
    let code = new.code.parse().map_err(|error| ApiError::invalid("/code", error))?;
    confirm_password(&call, login, "/password", &new.password).await?;
    let codes = (0..N_RECOVERY_CODES).map(|_| random_bytes().map(RecoveryCode::from_random));
    let codes = codes.collect::<ApiResult<Vec<_>>>()?;
    let factor = SecondFactor { recovery_codes: codes.iter().map(RecoveryCode::hash).collect() };
    let message = AddSecondFactor { login: login.clone(), factor, secret, code };

    let mut cookie = String::new();
    let adding = async {
        let login = match call.client.add_second_factor(&message).await.map_err(ApiError::from) {
            Err(error) if error.code == "wrong_input" => return Err(error.at("/code")),
            added => added?,
        };
        // The factor exists now, so nothing may fail before the user has the recovery codes.
        cookie = call.gateway.access.open_session(&Caller::from_account(login));
        Ok(Value::Null)
    };
    call.run_audited(json!([{ "add_second_factor": login.user }]), adding).await?;
    let recovery_codes = codes.iter().map(RecoveryCode::to_string).collect();
    Ok(Json::new(&call, &api::RecoveryCodes { recovery_codes }).with_header(SET_COOKIE, &cookie))
}

pub(crate) async fn remove(call: Call, request: api::SecondFactorRemoval) -> ApiResult<Accepted> {
    let login = own_login(&call)?;
    let code = parse_code(&call, &request.code)?;
    confirm_password(&call, login, "/password", &request.password).await?;
    match call.gateway.access.use_code(login, code, call.client_address).await {
        Err(error) if error.code == "unauthorized" => {
            return Err(ApiError::invalid("/code", error.text));
        }
        used => used?,
    }
    let removal = AccountChange::RemoveSecondFactor(login.user.clone());
    apply(&call, vec![AccountChange::CheckLogin(login.clone()), removal]).await
}

pub(crate) async fn reset(call: Call) -> ApiResult<Accepted> {
    apply(&call, vec![AccountChange::RemoveSecondFactor(call.parameter("user_name")?)]).await
}
