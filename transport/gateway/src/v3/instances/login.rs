//! Turns the login of a guest into the parameters of cloud-init.

use gantry_api as api;
use gantry_model::config::cloud_init::{CloudInit, SSH_KEYS, USER_DATA};
use sha_crypt::{Algorithm, Params, PasswordHasher as _, ShaCrypt};
use uuid::Uuid;

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::input::check_password;

/// Ten times the default, because the hash is not secret. More would delay each login to a guest.
const HASH_ROUNDS: u32 = 50_000;

pub(super) async fn to_parameters(
    call: &Call,
    login: Option<api::GuestLogin>,
) -> ApiResult<api::Parameters> {
    let api::GuestLogin { user, ssh_keys, password, mut user_data } = login.unwrap_or_default();
    if let Some(password) = password {
        check_password("/login/password", &password)?;
        if user_data.is_some() {
            let problem = "it cannot be combined with user_data; set the password there";
            return Err(ApiError::invalid("/login/password", problem));
        }
        call.gateway.access.count_change(&call.caller)?;
        let hash = call.gateway.access.run_hash(move || hash_for_shadow(&password)).await?;
        user_data =
            Some(format!("#cloud-config\npassword: '{hash}'\nchpasswd:\n  expire: false\n"));
    }
    let ssh_keys = (!ssh_keys.is_empty()).then(|| ssh_keys.join("\n"));
    let mut parameters = api::Parameters::new();
    for (pointer, name, value) in [
        ("/login/user", "user", user),
        ("/login/ssh_keys", SSH_KEYS, ssh_keys),
        ("/login/user_data", USER_DATA, user_data),
    ] {
        parameters.extend(value.map(|value| (name.to_owned(), value)));
        // A private key that was pasted by mistake must not reach a job or the audit log.
        CloudInit::from_parameters(&parameters)
            .map_err(|error| ApiError::invalid(pointer, error))?;
    }
    Ok(parameters)
}

fn hash_for_shadow(password: &str) -> String {
    let params = Params::new(HASH_ROUNDS).expect("it is within the limits");
    // Twelve bytes give the 16 characters of salt that crypt(3) keeps.
    let salt = Uuid::new_v4().into_bytes();
    let hash = ShaCrypt::new(Algorithm::Sha512Crypt, params)
        .hash_password_with_salt(password.as_bytes(), &salt[..12]);
    hash.expect("it takes any password").to_string()
}
