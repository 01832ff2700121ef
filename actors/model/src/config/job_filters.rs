//! Job filters: rules that pause, reject or rate-limit queued jobs. The scheduler applies them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::{FilterUuid, JobId};
use crate::query::Filter;
use crate::reasons::Reason;
use crate::text::as_text;

/// Maximum number of filters. Each is evaluated for every new job; sites have a handful.
pub const FILTERS_MAX: usize = 256;

/// Maximum length of one filter's predicates as JSON. A lower value rejects long lists of opcodes;
/// a higher one slows down every submission.
const PREDICATES_BYTES_MAX: usize = 8_192;

/// One rule. Rules are tried in the order of priority, watermark and id.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobFilter {
    pub uuid: FilterUuid,
    /// Lower numbers are tried first.
    pub priority: u32,
    /// The id of the latest job when the rule was stored.
    pub watermark: JobId,
    /// The rule applies to jobs that match all predicates.
    pub predicates: Predicates,
    pub action: FilterAction,
    /// The reason trail of the rule.
    pub reason: Vec<Reason>,
}

/// The part of a job that a predicate tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// The field `id`. The text `watermark` may be used for a number.
    Jobid,
    /// The fields of any opcode of the job.
    Opcode,
    /// `source`, `reason` and `timestamp` of any entry of a reason trail.
    Reason,
}

/// Conditions on a job, in Ganeti's JSON form: `[["jobid", [">", "id", "watermark"]]]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Predicates(pub Vec<(Subject, Filter)>);

/// Why the predicates or the action of a job filter cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JobFilterError {
    #[error("predicates must be a JSON list of [\"jobid\"|\"opcode\"|\"reason\", FILTER]: {0}")]
    Predicates(String),
    #[error("predicates must not be longer than {PREDICATES_BYTES_MAX} bytes")]
    TooLong,
    #[error("a {0} predicate can only look at {1}")]
    Field(&'static str, &'static str),
    #[error(
        "the action must be ACCEPT, PAUSE, REJECT, CONTINUE, or RATE_LIMIT and a number above 0"
    )]
    Action,
}

impl FromStr for Predicates {
    type Err = JobFilterError;

    fn from_str(text: &str) -> Result<Self, JobFilterError> {
        let predicates = serde_json::from_str(text).map(Self);
        let predicates =
            predicates.map_err(|error| JobFilterError::Predicates(error.to_string()))?;
        // The length of the stored form counts, so that what was accepted can always be read.
        if predicates.to_string().len() > PREDICATES_BYTES_MAX {
            return Err(JobFilterError::TooLong);
        }
        for (subject, filter) in &predicates.0 {
            let uses_only =
                |known: &[&str]| filter.fields().iter().all(|field| known.contains(field));
            match subject {
                Subject::Jobid if !uses_only(&["id"]) => {
                    return Err(JobFilterError::Field("jobid", "id"));
                }
                Subject::Reason if !uses_only(&["source", "reason", "timestamp"]) => {
                    return Err(JobFilterError::Field("reason", "source, reason and timestamp"));
                }
                Subject::Jobid | Subject::Opcode | Subject::Reason => {}
            }
        }
        Ok(predicates)
    }
}

impl fmt::Display for Predicates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&serde_json::to_string(&self.0).map_err(|_| fmt::Error)?)
    }
}

/// What happens to a job that matches a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FilterAction {
    /// It runs; later rules are not tried.
    Accept,
    /// It stays in the queue.
    Pause,
    /// It is canceled.
    Reject,
    /// The next rule is tried.
    Continue,
    /// At most this many jobs of the rule run at the same time.
    RateLimit(u32),
}

impl FromStr for FilterAction {
    type Err = JobFilterError;

    fn from_str(text: &str) -> Result<Self, JobFilterError> {
        let is_separator = |c: char| c.is_whitespace() || "[],\"".contains(c);
        let text = text.to_ascii_uppercase();
        let words: Vec<&str> = text.split(is_separator).filter(|word| !word.is_empty()).collect();
        match words.as_slice() {
            ["ACCEPT"] => Ok(Self::Accept),
            ["PAUSE"] => Ok(Self::Pause),
            ["REJECT"] => Ok(Self::Reject),
            ["CONTINUE"] => Ok(Self::Continue),
            ["RATE_LIMIT", n] => {
                n.parse().ok().filter(|n| *n > 0).map(Self::RateLimit).ok_or(JobFilterError::Action)
            }
            _ => Err(JobFilterError::Action),
        }
    }
}

impl fmt::Display for FilterAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accept => f.pad("ACCEPT"),
            Self::Pause => f.pad("PAUSE"),
            Self::Reject => f.pad("REJECT"),
            Self::Continue => f.pad("CONTINUE"),
            Self::RateLimit(n) => write!(f, "RATE_LIMIT {n}"),
        }
    }
}

as_text!(Predicates, FilterAction);

#[cfg(test)]
mod tests {
    use super::*;

    // covers: Q46
    #[test]
    fn a_rate_limit_is_written_in_either_form() {
        for text in ["RATE_LIMIT 3", "[RATE_LIMIT, 3]", r#"["RATE_LIMIT", 3]"#] {
            assert_eq!(text.parse(), Ok(FilterAction::RateLimit(3)), "{text}");
        }
        for bad in ["", "RATE_LIMIT", "RATE_LIMIT 0", "PAUSE 1", "STOP"] {
            assert!(bad.parse::<FilterAction>().is_err(), "{bad}");
        }
    }

    // covers: Q45
    #[test]
    fn a_predicate_on_an_unknown_field_is_rejected() {
        for bad in [r#"[["jobid", ["=", "di", 1]]]"#, r#"[["reason", ["?", "text"]]]"#] {
            assert!(matches!(bad.parse::<Predicates>(), Err(JobFilterError::Field(..))), "{bad}");
        }
    }
}
