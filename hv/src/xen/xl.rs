//! Parsers for the output of `xl list` and `xl info`.

use std::collections::BTreeMap;

use gantry_model::units::MiB;
use uuid::Uuid;

use crate::error::HvError;
use crate::managed::DriverState;

/// A line of `xl list -v`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Domain {
    pub(super) id: u32,
    pub(super) uuid: Uuid,
    pub(super) memory: MiB,
    /// The CPU time since the domain started.
    pub(super) cpu_us: u64,
    pub(super) state: DriverState,
    /// A suspended domain can be paused as well.
    pub(super) is_paused: bool,
}

/// Parses `xl list -v`. Omits destroyed domains that only wait for a backend to release pages.
pub(super) fn parse_domains(output: &str) -> Result<Vec<Domain>, HvError> {
    let parse = |line| parse_domain(line).ok_or_else(|| unexpected_output("xl list", line));
    let parsed: Vec<Domain> = output.lines().skip(1).map(parse).collect::<Result<_, _>>()?;
    // A list without dom0 must not be taken for a node whose guests have ended.
    if parsed.is_empty() {
        return Err(unexpected_output("xl list", output));
    }
    Ok(parsed.into_iter().filter(|domain| domain.state != DriverState::Absent).collect())
}

fn unexpected_output(program: &str, text: &str) -> HvError {
    HvError::Unexpected {
        reason: format!("`{program}` has printed something unexpected: {text:?}"),
    }
}

/// Parses one line from the right, because the domain's name may contain spaces.
fn parse_domain(line: &str) -> Option<Domain> {
    let [_, .., id, memory, _vcpus, state, time, uuid, reason, _label] =
        line.split_whitespace().collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let [_running, _blocked, paused, shutdown, _crashed, dying] = *state.as_bytes() else {
        return None;
    };
    // The reasons are Xen's SHUTDOWN_* numbers; 5 is a soft reset, as for kexec.
    let seen = match (shutdown, reason) {
        _ if dying == b'd' => DriverState::Absent,
        (b's', "0") => DriverState::PoweredOff,
        (b's', "1" | "5") => DriverState::Rebooted,
        (b's', "2") => DriverState::Suspended,
        (b's', _) => DriverState::Crashed,
        _ if paused == b'p' => DriverState::Paused,
        _ => DriverState::Running,
    };
    let id = id.parse().ok()?;
    let memory = MiB(memory.parse().ok()?);
    let cpu_us = (time.parse::<f64>().ok()? * 1e6) as u64;
    Some(Domain {
        id,
        uuid: uuid.parse().ok()?,
        memory,
        cpu_us,
        state: seen,
        is_paused: paused == b'p',
    })
}

/// The parsed output of `xl info`.
#[derive(Debug)]
pub(super) struct Info(BTreeMap<String, String>);

impl Info {
    pub(super) fn new(output: &str) -> Self {
        let pairs = output.lines().filter_map(|line| line.split_once(':'));
        Self(pairs.map(|(key, value)| (key.trim().into(), value.trim().into())).collect())
    }

    pub(super) fn number(&self, key: &str) -> Result<u32, HvError> {
        let value = self.0.get(key).map_or("", String::as_str);
        value.parse().map_err(|_| unexpected_output("xl info", &format!("{key}: {value}")))
    }

    /// Whether Xen and the machine both support a capability: `pv`, `hvm` or `shadow`.
    pub(super) fn supports(&self, capability: &str) -> bool {
        self.0.get("virt_caps").is_some_and(|caps| caps.split(' ').any(|cap| cap == capability))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_listing(state: &str, reason: &str) -> Result<Vec<Domain>, HvError> {
        let uuid = Uuid::max();
        parse_domains(&format!(
            "Name ID\nan odd name   7   128   1   {state}   1.4 {uuid}   {reason}   -"
        ))
    }

    // covers: H185
    #[test]
    fn the_shutdown_reason_determines_the_state() {
        for (state, reason, seen) in [
            ("------", "-", Some(DriverState::Running)),
            ("-b----", "-", Some(DriverState::Running)),
            ("--p---", "-", Some(DriverState::Paused)),
            ("---s--", "0", Some(DriverState::PoweredOff)),
            ("---sr-", "1", Some(DriverState::Rebooted)),
            ("--pss-", "2", Some(DriverState::Suspended)),
            ("---sc-", "3", Some(DriverState::Crashed)),
            ("--ps-d", "0", None),
        ] {
            let domains = parse_listing(state, reason).expect("valid");
            assert_eq!(domains.first().map(|domain| domain.state), seen, "{state}");
        }
    }

    #[test]
    fn unparsable_output_is_an_error() {
        assert!(parse_listing("running", "-").is_err());
        assert!(parse_domains("").is_err());
    }
}
