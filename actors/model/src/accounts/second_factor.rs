//! The second factor of a login: time-based codes (RFC 6238), and recovery codes.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use totp_rs::{Builder, Secret};

use super::{AccountLogin, UserName};
use crate::config::trust::SealedText;
use crate::text::as_text;
use crate::units::{Millis, Timestamp};

/// The length of a secret that RFC 4226 recommends.
pub const TOTP_SECRET_BYTES: usize = 20;

/// The only length of a code that all authenticator apps support.
const TOTP_DIGITS: usize = 6;

/// How many recovery codes a user gets. They must fit on a note.
pub const N_RECOVERY_CODES: usize = 10;

/// Each character has five random bits. With fewer, a recovery code would need a slow hash and a
/// limit on guesses.
pub const RECOVERY_CODE_CHARS: usize = 20;

/// Crockford's Base32, which has no letters that look like digits.
const RECOVERY_ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";

/// This many wrong codes in a row start a lockout. A lower value punishes typing errors.
const WRONG_CODES_MAX: u32 = 5;

/// Each further wrong code doubles the lockout, from the first value to the second. A guess is
/// right with a chance of 3 in a million, so a year of guessing has about 1 in 900.
const LOCKOUT_FIRST: Millis = Millis(30_000);
const LOCKOUT_MAX: Millis = Millis(24 * 3_600_000);

/// The secret that the cluster shares with an authenticator app. `Display` gives it in Base32.
#[derive(Clone, PartialEq, Eq)]
pub struct TotpSecret(pub [u8; TOTP_SECRET_BYTES]);

/// Text that is not a [`TotpSecret`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a secret has 32 characters of Base32")]
pub struct InvalidTotpSecret;

/// The number of a period of 30 seconds since 1970. Each has one code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TimeStep(pub u64);

impl TotpSecret {
    /// The step of `code`, if that is the current one or a neighbour.
    #[must_use]
    pub fn find_step(&self, code: &TotpCode, now: Timestamp) -> Option<TimeStep> {
        let totp = Builder::new().with_secret(Secret::new_stack(self.0)).with_skew(1).build();
        totp.expect("the secret is long enough").check(&code.0, now.seconds()).map(TimeStep)
    }
}

impl FromStr for TotpSecret {
    type Err = InvalidTotpSecret;

    fn from_str(text: &str) -> Result<Self, InvalidTotpSecret> {
        let secret = Secret::try_from_base32(text).map_err(|_| InvalidTotpSecret)?;
        secret.as_bytes().try_into().map(Self).map_err(|_| InvalidTotpSecret)
    }
}

impl fmt::Display for TotpSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Secret::new_stack(self.0).to_base32())
    }
}

/// The digits that an authenticator app shows.
#[derive(Clone, PartialEq, Eq)]
pub struct TotpCode(String);

/// Text that is not a [`TotpCode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a code has {TOTP_DIGITS} digits")]
pub struct InvalidTotpCode;

impl FromStr for TotpCode {
    type Err = InvalidTotpCode;

    fn from_str(text: &str) -> Result<Self, InvalidTotpCode> {
        let digits = text.replace(' ', "");
        let is_valid = digits.len() == TOTP_DIGITS && digits.bytes().all(|b| b.is_ascii_digit());
        is_valid.then_some(Self(digits)).ok_or(InvalidTotpCode)
    }
}

impl fmt::Display for TotpCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

as_text!(TotpSecret, TotpCode);

/// Replaces the authenticator app for one login.
pub struct RecoveryCode([u8; RECOVERY_CODE_CHARS]);

/// All that the cluster stores of a [`RecoveryCode`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RecoveryCodeHash(String);

impl RecoveryCode {
    #[must_use]
    pub fn from_random(bytes: [u8; RECOVERY_CODE_CHARS]) -> Self {
        Self(bytes.map(|byte| RECOVERY_ALPHABET[usize::from(byte) % RECOVERY_ALPHABET.len()]))
    }

    /// Ignores case, hyphens and spaces.
    fn parse(text: &str) -> Option<Self> {
        let characters = text.to_ascii_lowercase().replace(['-', ' '], "").into_bytes();
        characters.try_into().ok().map(Self)
    }

    #[must_use]
    pub fn hash(&self) -> RecoveryCodeHash {
        RecoveryCodeHash(blake3::hash(&self.0).to_hex().to_string())
    }
}

impl fmt::Display for RecoveryCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.chunks(5).map(String::from_utf8_lossy)).join("-"))
    }
}

macro_rules! hide_in_debug {
    ($($name:ident),*) => { $(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($name)).finish_non_exhaustive()
            }
        }
    )* };
}
hide_in_debug!(TotpSecret, TotpCode, RecoveryCode, RecoveryCodeHash);

/// What a user gives after the password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LoginCode {
    Totp(TotpCode),
    Recovery(RecoveryCodeHash),
}

/// Text that is not a [`LoginCode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("give the {TOTP_DIGITS} digits that your authenticator app shows, or a recovery code")]
pub struct InvalidLoginCode;

impl FromStr for LoginCode {
    type Err = InvalidLoginCode;

    fn from_str(text: &str) -> Result<Self, InvalidLoginCode> {
        let recovery = || RecoveryCode::parse(text).map(|code| Self::Recovery(code.hash()));
        text.parse().ok().map(Self::Totp).or_else(recovery).ok_or(InvalidLoginCode)
    }
}

/// The part of a second factor that gateways know. It changes rarely.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecondFactor {
    /// Those that have not been used.
    pub recovery_codes: BTreeSet<RecoveryCodeHash>,
}

/// The part of a second factor that only the master reads. It changes with each login.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Authenticator {
    /// A [`TotpSecret`].
    pub secret: SealedText,
    /// The codes up to this step are no longer accepted.
    pub last_used: TimeStep,
    /// Since the last login or the last change of the password.
    pub n_wrong_codes: u32,
    pub last_wrong_code: Timestamp,
}

impl Authenticator {
    /// The end of the lockout, if it is in force at `now`. It applies to correct codes too.
    #[must_use]
    pub fn locked_until(&self, now: Timestamp) -> Option<Timestamp> {
        let n_doublings = self.n_wrong_codes.checked_sub(WRONG_CODES_MAX)?;
        let duration = Millis(LOCKOUT_FIRST.0.saturating_mul(2_u64.saturating_pow(n_doublings)));
        let duration = duration.min(LOCKOUT_MAX);
        let since = self.last_wrong_code;
        (!since.has_passed(duration, now)).then(|| since.plus(duration))
    }
}

/// A change of a second factor that only the master proposes, because it has checked a code.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SecondFactorChange {
    /// Ends the user's logins. Refused if the user has a second factor.
    Add { login: AccountLogin, factor: SecondFactor, secret: SealedText, confirmed: TimeStep },
    /// Refused during a lockout, and unless the step is later than the last one.
    UseCode(UserName, TimeStep),
    /// Refused during a lockout, with the same fault as a correct code.
    CountWrongCode(UserName),
    /// Ends a lockout. Refused unless the user has this code.
    UseRecoveryCode(UserName, RecoveryCodeHash),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1_000_000)
    }

    #[test]
    fn a_code_of_rfc_6238_is_valid_in_its_step_and_in_both_neighbours() {
        let secret = TotpSecret(*b"12345678901234567890");
        let code = "081 804".parse().unwrap();
        let found = [1_111_111_049, 1_111_111_050, 1_111_111_109, 1_111_111_139, 1_111_111_140]
            .map(|seconds| secret.find_step(&code, at(seconds)));
        let step = Some(TimeStep(37_037_036));
        assert_eq!(found, [None, step, step, step, None]);
    }

    #[test]
    fn a_recovery_code_can_be_typed_in_capitals_and_without_hyphens() {
        let code = RecoveryCode::from_random(std::array::from_fn(|index| index as u8 + 40));
        assert_eq!(code.to_string(), "89abc-defgh-jkmnp-qrstv");
        assert_eq!("89ABCDEFGH JKMNPQRSTV".parse(), Ok(LoginCode::Recovery(code.hash())));
    }

    #[test]
    fn the_lockout_doubles_up_to_a_day() {
        let lockout_s = |n_wrong_codes| {
            let authenticator = Authenticator {
                secret: SealedText::default(),
                last_used: TimeStep(0),
                n_wrong_codes,
                last_wrong_code: at(0),
            };
            authenticator.locked_until(at(0)).map(Timestamp::seconds)
        };
        let expected = [None, Some(30), Some(60), Some(86_400), Some(86_400)];
        assert_eq!([4, 5, 6, 17, u32::MAX].map(lockout_s), expected);
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;

    #[test]
    fn any_text_is_parsed_or_refused() {
        bolero::check!().with_type::<String>().for_each(|text| {
            if let Ok(LoginCode::Totp(code)) = text.parse() {
                let _step = TotpSecret([0; TOTP_SECRET_BYTES]).find_step(&code, Timestamp(0));
            }
            if let Ok(secret) = text.parse::<TotpSecret>() {
                assert_eq!(secret.to_string().parse(), Ok(secret));
            }
        });
    }
}
