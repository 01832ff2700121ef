//! Reports that the master cannot get or renew the certificate of the gateways.

use gantry_model::acme::AcmeStatus;
use gantry_model::units::Timestamp;
use gantry_model::verify::{Code, Problem};

/// A failure is only a warning while there is plenty of time for further attempts.
pub(super) fn check(status: &AcmeStatus, now: Timestamp) -> Option<Problem> {
    let certificate = status.certificate.as_ref();
    let is_overdue = certificate.is_some_and(|certificate| certificate.overdue_time() <= now);
    if status.failure.is_none() && !is_overdue {
        return None;
    }
    let mut text = match certificate {
        None => "the gateways have no certificate from ACME".to_owned(),
        Some(certificate) => {
            let verb = if certificate.expires <= now { "expired" } else { "expires" };
            let time = certificate.expires.to_utc_text();
            format!("the certificate of the gateways was not renewed, and {verb} at {time}")
        }
    };
    if let Some(failure) = &status.failure {
        text = format!("{text}: {}", failure.reason);
    }
    let fix = "remove the cause, then wait or run `gantry gateway renew-acme`".to_owned();
    Some(Problem::new(Code::ClusterAcme, text, fix).error_if(is_overdue || certificate.is_none()))
}
