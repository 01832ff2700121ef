//! The certificate that the master orders for the gateways with ACME (RFC 8555).

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::config::trust::SealedText;
use crate::ids::Revision;
use crate::names::validate_name;
use crate::text::as_text;
use crate::units::{Millis, Timestamp};

/// The most names in the certificate. The strictest profile of Let's Encrypt allows no more.
pub const DOMAINS_MAX: usize = 25;

/// The longest URL or mail address. Real ones are far shorter, and the state stores them.
const ADDRESS_BYTES_MAX: usize = 254;

/// How long an order may take. A CA needs seconds. A higher value reports one that hangs later.
pub const ORDER_TIMEOUT: Millis = Millis(5 * 60_000);

/// Certificates with a shorter lifetime are renewed after half of it instead of two thirds, which
/// leaves a weekend to repair the renewal of one that lasts six days.
const SHORT_LIFETIME: Millis = Millis(10 * 24 * 3_600_000);

/// The delay after a failure doubles from the first value to the second. With a lower first value,
/// the master would exceed Let's Encrypt's limit of five failed validations per hour.
const RETRY_DELAY_FIRST: Millis = Millis(2 * 60_000);
const RETRY_DELAY_MAX: Millis = Millis(6 * 3_600_000);

/// The delay is also at most the certificate's lifetime divided by this, so that even a short one
/// gets several attempts before it expires.
const RETRIES_PER_LIFETIME: u64 = 24;

/// The shortest delay, whatever the lifetime. Each attempt is an entry in the log.
const RETRY_DELAY_MIN: Millis = Millis(5_000);

/// Why a text is not a valid setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcmeSetting {
    #[error("it must be a host name with a domain, such as gantry.example.org")]
    Domain,
    #[error("a wildcard needs a DNS challenge, and Gantry answers only HTTP challenges")]
    Wildcard,
    #[error("it must be an https URL without a password, of up to {ADDRESS_BYTES_MAX} characters")]
    Url,
    #[error("it must be one mail address, such as ops@example.org")]
    Email,
}

/// A name in the certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Domain(String);

impl FromStr for Domain {
    type Err = InvalidAcmeSetting;

    fn from_str(text: &str) -> Result<Self, InvalidAcmeSetting> {
        if text.starts_with("*.") {
            return Err(InvalidAcmeSetting::Wildcard);
        }
        let name = validate_name("domain", text).map_err(|_| InvalidAcmeSetting::Domain)?;
        let is_valid = name.contains('.') && !name.contains('_') && name.parse::<IpAddr>().is_err();
        is_valid.then_some(Self(name)).ok_or(InvalidAcmeSetting::Domain)
    }
}

/// The URL at which a CA describes its ACME service.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DirectoryUrl(String);

impl FromStr for DirectoryUrl {
    type Err = InvalidAcmeSetting;

    fn from_str(text: &str) -> Result<Self, InvalidAcmeSetting> {
        let host = text.strip_prefix("https://").and_then(|rest| rest.split('/').next());
        let is_valid = host.is_some_and(|host| !host.is_empty() && !host.contains('@'))
            && text.len() <= ADDRESS_BYTES_MAX
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then(|| Self(text.to_owned())).ok_or(InvalidAcmeSetting::Url)
    }
}

/// The mail address that the CA may write to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Contact(String);

impl FromStr for Contact {
    type Err = InvalidAcmeSetting;

    fn from_str(text: &str) -> Result<Self, InvalidAcmeSetting> {
        let (user, domain) = text.split_once('@').ok_or(InvalidAcmeSetting::Email)?;
        let is_valid = !user.is_empty()
            && user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte))
            && domain.parse::<Domain>().is_ok()
            && text.len() <= ADDRESS_BYTES_MAX;
        is_valid.then(|| Self(text.to_owned())).ok_or(InvalidAcmeSetting::Email)
    }
}

macro_rules! display_as_text {
    ($($name:ident),*) => { $(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
        as_text!($name);
    )* };
}
display_as_text!(Domain, DirectoryUrl, Contact);

/// A private key in transit, as text. It is never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyText(pub String);

impl fmt::Debug for KeyText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyText").finish_non_exhaustive()
    }
}

/// A certificate with its key, in transit. Both are PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyAndChain {
    pub key: KeyText,
    pub chain: String,
}

/// What an operator chooses. Setting it agrees to the CA's terms of service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcmeSettings {
    /// From one to [`DOMAINS_MAX`].
    pub domains: BTreeSet<Domain>,
    pub directory: DirectoryUrl,
    pub contact: Option<Contact>,
    /// The CAs of the directory's own HTTPS server, in PEM; `None` for those of the system.
    pub ca_certificates: Option<String>,
}

/// The public part of an issued certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcmeCertificate {
    /// PEM, leaf first.
    pub chain: String,
    /// When it became valid or, if that is later, when it arrived. CAs backdate certificates, and
    /// one that was due on arrival would be ordered again and again.
    pub usable_from: Timestamp,
    pub expires: Timestamp,
}

impl AcmeCertificate {
    fn lifetime(&self) -> Millis {
        Millis(self.expires.micros_since(self.usable_from) / 1_000)
    }

    #[must_use]
    pub fn renewal_time(&self) -> Timestamp {
        let lifetime = self.lifetime();
        let age = if lifetime < SHORT_LIFETIME { lifetime.0 / 2 } else { lifetime.0 / 3 * 2 };
        self.usable_from.plus(Millis(age))
    }

    /// When half of the time for the renewal is over.
    #[must_use]
    pub fn overdue_time(&self) -> Timestamp {
        Timestamp(self.renewal_time().0.midpoint(self.expires.0))
    }
}

/// The orders that have failed since the last success or the last command of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcmeFailure {
    pub n_attempts: u32,
    /// Of the last attempt.
    pub at: Timestamp,
    pub reason: String,
}

/// All that is not secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcmeStatus {
    /// The log entry of the last command of an operator.
    pub revision: Revision,
    pub settings: AcmeSettings,
    /// It stays in use until the next one arrives, even if the settings have changed.
    pub certificate: Option<AcmeCertificate>,
    /// Whether an operator's command needs a new certificate, however young the current one is.
    pub is_order_requested: bool,
    pub failure: Option<AcmeFailure>,
}

impl AcmeStatus {
    /// When the master orders a certificate next; `None` means at once.
    #[must_use]
    pub fn next_order(&self) -> Option<Timestamp> {
        match (&self.failure, &self.certificate) {
            (Some(failure), _) => Some(failure.at.plus(self.retry_delay(failure.n_attempts))),
            (None, Some(certificate)) if !self.is_order_requested => {
                Some(certificate.renewal_time())
            }
            (None, _) => None,
        }
    }

    #[must_use]
    pub fn is_order_due(&self, now: Timestamp) -> bool {
        match &self.failure {
            Some(failure) => failure.at.has_passed(self.retry_delay(failure.n_attempts), now),
            None => self.next_order().is_none_or(|time| time <= now),
        }
    }

    fn retry_delay(&self, n_attempts: u32) -> Millis {
        let factor = 2_u64.saturating_pow(n_attempts.saturating_sub(1));
        let delay = Millis(RETRY_DELAY_FIRST.0.saturating_mul(factor)).min(RETRY_DELAY_MAX);
        let Some(certificate) = &self.certificate else { return delay };
        delay.min(Millis(certificate.lifetime().0 / RETRIES_PER_LIFETIME)).max(RETRY_DELAY_MIN)
    }
}

/// What the cluster stores while ACME is enabled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Acme {
    pub status: AcmeStatus,
    /// The key is the account's only identity: each order asks the CA for the account of this key.
    pub account_key: Option<SealedText>,
    /// The key of [`AcmeStatus::certificate`].
    pub certificate_key: Option<SealedText>,
}

/// What an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AcmeCommand {
    /// Replaces the settings. Other names or another CA need a new certificate.
    Enable(AcmeSettings),
    /// Orders a certificate now.
    Renew,
    /// Forgets the settings, the certificate and both keys.
    Disable,
}

/// What an order has led to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OrderEvent {
    /// It is stored before the CA sees it.
    AccountKey(SealedText),
    Issued {
        certificate: AcmeCertificate,
        key: SealedText,
    },
    Failed {
        reason: String,
    },
}

/// A change of [`Acme`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AcmeChange {
    Command(AcmeCommand),
    /// Refused unless `began_at` is still [`AcmeStatus::revision`].
    Order {
        began_at: Revision,
        event: OrderEvent,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u64 = 24 * 3_600;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1_000_000)
    }

    fn status_with_lifetime(lifetime_s: u64) -> AcmeStatus {
        let settings = AcmeSettings {
            domains: BTreeSet::from(["a.example".parse().unwrap()]),
            directory: "https://ca.example/".parse().unwrap(),
            contact: None,
            ca_certificates: None,
        };
        let certificate =
            AcmeCertificate { chain: String::new(), usable_from: at(0), expires: at(lifetime_s) };
        AcmeStatus {
            revision: Revision(1),
            settings,
            certificate: Some(certificate),
            is_order_requested: false,
            failure: None,
        }
    }

    #[test]
    fn the_time_of_renewal_follows_from_the_lifetime() {
        let renewal_day =
            |days| status_with_lifetime(days * DAY_S).next_order().unwrap().seconds() / DAY_S;
        assert_eq!([6, 45, 90].map(renewal_day), [3, 30, 60]);
    }

    #[test]
    fn the_delay_after_a_failure_doubles_within_a_limit_that_fits_the_lifetime() {
        let delays_s = |lifetime_s| {
            [1, 2, 3, u32::MAX].map(|n_attempts| {
                let failure = Some(AcmeFailure { n_attempts, at: at(0), reason: String::new() });
                AcmeStatus { failure, ..status_with_lifetime(lifetime_s) }
                    .next_order()
                    .unwrap()
                    .seconds()
            })
        };
        assert_eq!(delays_s(90 * DAY_S), [120, 240, 480, 6 * 3_600]);
        assert_eq!(delays_s(DAY_S), [120, 240, 480, 3_600]);
        assert_eq!(delays_s(10), [5; 4]);
    }

    #[test]
    fn a_failure_that_a_fast_clock_has_recorded_delays_nothing() {
        let failure = Some(AcmeFailure { n_attempts: 1, at: at(DAY_S), reason: String::new() });
        assert!(AcmeStatus { failure, ..status_with_lifetime(60) }.is_order_due(at(9)));
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;

    #[test]
    fn a_valid_setting_has_only_visible_characters() {
        bolero::check!().with_type::<String>().for_each(|text| {
            let is_valid = text.parse::<Domain>().is_ok()
                || text.parse::<DirectoryUrl>().is_ok()
                || text.parse::<Contact>().is_ok();
            assert!(!is_valid || text.bytes().all(|byte| byte.is_ascii_graphic()));
        });
    }
}
