//! Hashes the password of a guest for cloud-init.

use gantry_api as api;
use sha_crypt::{Algorithm, Params, PasswordHasher as _, ShaCrypt};
use uuid::Uuid;

use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::v3::input::check_password;

/// Ten times the default, because the hash is not secret. More would delay each login to a guest.
const HASH_ROUNDS: u32 = 50_000;

/// Replaces the password of a login with user data that has its hash.
pub(super) async fn hash_password(
    call: &Call,
    login: &mut Option<api::GuestLogin>,
) -> ApiResult<()> {
    let Some(login) = login else { return Ok(()) };
    let Some(password) = login.password.take() else { return Ok(()) };
    check_password("/login/password", &password)?;
    if login.user_data.is_some() {
        let problem = "it cannot be combined with user_data; set the password there";
        return Err(ApiError::invalid("/login/password", problem));
    }
    call.gateway.access.count_change(&call.caller)?;
    let hash = call.gateway.access.run_hash(move || hash_for_shadow(&password)).await?;
    login.user_data =
        Some(format!("#cloud-config\npassword: '{hash}'\nchpasswd:\n  expire: false\n"));
    Ok(())
}

fn hash_for_shadow(password: &str) -> String {
    let params = Params::new(HASH_ROUNDS).expect("it is within the limits");
    // Twelve bytes give the 16 characters of salt that crypt(3) keeps.
    let salt = Uuid::new_v4().into_bytes();
    let hash = ShaCrypt::new(Algorithm::Sha512Crypt, params)
        .hash_password_with_salt(password.as_bytes(), &salt[..12]);
    hash.expect("it takes any password").to_string()
}
