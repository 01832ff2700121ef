//! Applies changes of second factors.
//!
//! The master only finds out which step a code belongs to. Whether that step may be used is decided
//! here, so concurrent logins and a new master all see the same used codes and the same lockout.

use gantry_model::accounts::{AccountLogin, Authenticator, SecondFactorChange, UserName};
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::units::Timestamp;

use crate::state::ClusterState;
use crate::state::find::refuse;

impl ClusterState {
    pub(super) fn check_login(&self, login: &AccountLogin) -> Result<(), Fault> {
        if self.accounts.login_of(&login.user).as_ref() != Some(login) {
            let text = "the password or the second factor has changed; log in again";
            return refuse(FaultCode::Forbidden, text);
        }
        Ok(())
    }

    /// The authenticator of a user who may try a code at `now`.
    ///
    /// # Errors
    /// `Forbidden` if the user has none, and with the detail `LockedOut` during a lockout.
    pub fn unlocked_authenticator(
        &self,
        user: &UserName,
        now: Timestamp,
    ) -> Result<&Authenticator, Fault> {
        let Some(authenticator) = self.authenticators.get(user) else {
            return Err(Fault::new(FaultCode::Forbidden, format!("{user} has no second factor")));
        };
        let Some(end) = authenticator.locked_until(now) else { return Ok(authenticator) };
        let text = format!(
            "too many wrong codes; wait until {}, or use a recovery code",
            end.to_utc_text()
        );
        Err(Fault::new(FaultCode::Forbidden, text).with_detail(FaultDetail::LockedOut))
    }

    pub(in crate::state) fn change_second_factor(
        &mut self,
        change: &SecondFactorChange,
        at: Timestamp,
    ) -> Result<(), Fault> {
        match change {
            SecondFactorChange::Add { login, factor, secret, confirmed } => {
                self.check_login(login)?;
                let user = self.user_mut(&login.user)?;
                if user.second_factor.replace(factor.clone()).is_some() {
                    let text = format!("{} has a second factor; remove that first", login.user);
                    return refuse(FaultCode::AlreadyExists, text);
                }
                user.n_factor_changes += 1;
                let authenticator = Authenticator {
                    secret: secret.clone(),
                    last_used: *confirmed,
                    n_wrong_codes: 0,
                    last_wrong_code: Timestamp::default(),
                };
                self.authenticators.insert(login.user.clone(), authenticator);
            }
            SecondFactorChange::UseCode(user, step) => {
                let old = self.unlocked_authenticator(user, at)?.clone();
                if *step <= old.last_used {
                    let text = "this code was used already; wait for the next one";
                    return refuse(FaultCode::Forbidden, text);
                }
                let new = Authenticator { last_used: *step, n_wrong_codes: 0, ..old };
                self.authenticators.insert(user.clone(), new);
            }
            SecondFactorChange::CountWrongCode(user) => {
                let old = self.unlocked_authenticator(user, at)?.clone();
                let n_wrong_codes = old.n_wrong_codes.saturating_add(1);
                let new = Authenticator { n_wrong_codes, last_wrong_code: at, ..old };
                self.authenticators.insert(user.clone(), new);
            }
            SecondFactorChange::UseRecoveryCode(user, hash) => {
                let factor = self.user_mut(user)?.second_factor.as_mut();
                if !factor.is_some_and(|factor| factor.recovery_codes.remove(hash)) {
                    let text = "this recovery code is wrong, or was used already";
                    return refuse(FaultCode::Forbidden, text);
                }
                self.end_lockout(user);
            }
        }
        Ok(())
    }

    pub(super) fn remove_second_factor(&mut self, name: &UserName) -> Result<(), Fault> {
        let user = self.user_mut(name)?;
        if user.second_factor.take().is_none() {
            return refuse(FaultCode::WrongState, format!("{name} has no second factor"));
        }
        user.n_factor_changes += 1;
        self.authenticators.remove(name);
        Ok(())
    }

    pub(super) fn end_lockout(&mut self, user: &UserName) {
        if let Some(authenticator) = self.authenticators.get_mut(user) {
            authenticator.n_wrong_codes = 0;
        }
    }
}
