//! The out-of-band helper (rows X201, O112): a program of the site that reaches the management of
//! machines from outside, so also of one that is off or hangs.
//!
//! Owns what it can be asked and how its answer is read. Called as `program power-off node2`; it
//! ends with 0 when it has done it, and writes JSON where there is something to say. Deliberately
//! absent: running it, and what follows from its answer.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Longest answer of a helper. It stands in the log of the cluster; a machine with some hundred
/// sensors needs 20 KiB. Lower refuses big machines, higher lets a broken helper fill the log.
pub const OOB_ANSWER_BYTES_MAX: usize = 64 * 1024;

/// What the helper is asked to do (O112).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum OobAction {
    /// Say how the parts of the machine are.
    Health,
    /// Switch it off and on again.
    PowerCycle,
    /// Switch it off.
    PowerOff,
    /// Switch it on.
    PowerOn,
    /// Say whether it is on.
    PowerStatus,
}

impl OobAction {
    /// The argument of the helper.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Health => "health",
            Self::PowerCycle => "power-cycle",
            Self::PowerOff => "power-off",
            Self::PowerOn => "power-on",
            Self::PowerStatus => "power-status",
        }
    }

    /// Whether whatever runs on the machine ends by it.
    #[must_use]
    pub fn ends_guests(self) -> bool {
        matches!(self, Self::PowerCycle | Self::PowerOff)
    }

    /// Whether the machine has power afterwards, where that is what is asked for.
    #[must_use]
    pub fn leaves_powered(self) -> Option<bool> {
        match self {
            Self::PowerOff => Some(false),
            Self::PowerOn => Some(true),
            Self::Health | Self::PowerCycle | Self::PowerStatus => None,
        }
    }
}

impl fmt::Display for OobAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// How a part of a machine is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "UPPERCASE")]
pub enum HealthStatus {
    /// Good.
    Ok,
    /// Somebody should look.
    Warning,
    /// Somebody must look.
    Critical,
    /// Nobody can say.
    Unknown,
}

impl HealthStatus {
    const ALL: [Self; 4] = [Self::Ok, Self::Warning, Self::Critical, Self::Unknown];

    /// Ganeti's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Warning => "WARNING",
            Self::Critical => "CRITICAL",
            Self::Unknown => "UNKNOWN",
        }
    }
}

/// What a helper has to say, where it is asked for something.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OobAnswer {
    /// Whether the machine has power.
    Powered(bool),
    /// Its parts by name, in the helper's order.
    Health(Vec<(String, HealthStatus)>),
}

/// Why an answer of a helper means nothing.
#[derive(Debug, thiserror::Error)]
pub enum OobAnswerError {
    /// More than anybody needs to know.
    #[error("the answer has {0} bytes; the limit is {OOB_ANSWER_BYTES_MAX}")]
    TooLong(usize),
    /// Not the language that was agreed on.
    #[error("it is not valid JSON")]
    NoJson(#[source] serde_json::Error),
    /// Something else than was asked for.
    #[error("{action} must return {expected}, not {found}")]
    Unexpected { action: OobAction, expected: &'static str, found: String },
    /// No such status.
    #[error("health item '{item}' has invalid status {status}")]
    Status { item: String, status: String },
}

/// How much of an answer an error repeats.
const SHOWN_CHARS_MAX: usize = 80;

impl OobAnswer {
    /// Reads what a helper wrote that has succeeded.
    ///
    /// # Errors
    /// When it is not what belongs to the action. Somebody may have changed the power all the same.
    pub fn read(action: OobAction, written: &str) -> Result<Option<Self>, OobAnswerError> {
        let written = written.trim();
        if written.len() > OOB_ANSWER_BYTES_MAX {
            return Err(OobAnswerError::TooLong(written.len()));
        }
        let value: Value = match written {
            "" => Value::Null,
            text => serde_json::from_str(text).map_err(OobAnswerError::NoJson)?,
        };
        let unexpected = |expected| {
            let found = value.to_string().chars().take(SHOWN_CHARS_MAX).collect();
            OobAnswerError::Unexpected { action, expected, found }
        };
        match action {
            OobAction::PowerOn | OobAction::PowerOff | OobAction::PowerCycle => match value {
                Value::Null => Ok(None),
                _ => Err(unexpected("nothing")),
            },
            OobAction::PowerStatus => match value.get("powered") {
                Some(Value::Bool(powered)) => Ok(Some(Self::Powered(*powered))),
                _ => Err(unexpected("{\"powered\": true} or {\"powered\": false}")),
            },
            OobAction::Health => {
                let items = serde_json::from_value::<Vec<(String, Value)>>(value.clone());
                let items = items.map_err(|_| unexpected("a list of [item, status]"))?;
                items
                    .into_iter()
                    .map(health_item)
                    .collect::<Result<_, _>>()
                    .map(Self::Health)
                    .map(Some)
            }
        }
    }
}

fn health_item((item, status): (String, Value)) -> Result<(String, HealthStatus), OobAnswerError> {
    let known = HealthStatus::ALL.into_iter().find(|known| status == known.as_str());
    match known {
        Some(known) => Ok((item, known)),
        None => Err(OobAnswerError::Status { item, status: status.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(action: OobAction, written: &str) -> String {
        OobAnswer::read(action, written).expect_err("it means nothing").to_string()
    }

    // covers: X201 T69
    #[test]
    fn an_answer_is_read_as_its_action_wants_it() {
        let read = |action, written| OobAnswer::read(action, written).expect("it has a meaning");
        for silent in [OobAction::PowerOn, OobAction::PowerOff, OobAction::PowerCycle] {
            assert_eq!(read(silent, ""), None);
            assert_eq!(read(silent, "\n"), None);
        }
        let off = read(OobAction::PowerStatus, "{\"powered\": false}\n");
        assert_eq!(off, Some(OobAnswer::Powered(false)));
        let written = r#"[["temp", "OK"], ["disk0", "CRITICAL"]]"#;
        let health = read(OobAction::Health, written).expect("some");
        let node = "node1".parse().expect("valid");
        let report = crate::opcodes::OobReport {
            node,
            outcome: crate::opcodes::OobOutcome::Done(Some(health)),
        };
        assert_eq!(serde_json::json!(report)[1][1].to_string(), written.replace(", ", ","));
    }

    // covers: X201 T69
    #[test]
    fn what_is_not_asked_for_is_no_answer() {
        let data = "{\"powered\": true}";
        for silent in [OobAction::PowerOn, OobAction::PowerOff, OobAction::PowerCycle] {
            assert!(refused(silent, data).contains("must return nothing"));
        }
        for empty in ["", "null", "{}", "{\"powered\": \"off\"}", "[]"] {
            assert!(refused(OobAction::PowerStatus, empty).contains("{\"powered\": true}"));
        }
        assert!(refused(OobAction::Health, "").contains("a list of [item, status]"));
        assert!(refused(OobAction::Health, "[[\"fan\", \"GOOD\"]]").contains("'fan'"));
        assert!(refused(OobAction::PowerStatus, "off").contains("not valid JSON"));
        let long = "x".repeat(OOB_ANSWER_BYTES_MAX + 1);
        assert!(refused(OobAction::Health, &long).contains("the limit"));
    }
}
