//! Checks of the daemon's resource limits.
//!
//! If no daemon is running, this process is checked instead, because a daemon started from the same
//! shell would inherit the same limits.

use gantry_framework::machine::Finding;
use gantry_host::{ProcessError, ProcessLimits, read_soft_limits};
use gantry_wire::ErrorChain;

use super::{ok, warning};

/// The lowest acceptable limit on open files. It is enough for a few hundred guests: the daemon
/// needs three files per guest, and two per command.
const FILES_MIN: u64 = 4096;

/// The value of `RLIM_INFINITY`.
const UNLIMITED: u64 = u64::MAX;

/// The resource limits of one process, and a label that names the process.
pub(super) struct Limits {
    label: &'static str,
    values: Result<Option<ProcessLimits>, ProcessError>,
}

impl Limits {
    /// Reads the limits of the daemon, or of this process if the daemon's pid is unknown.
    pub(super) fn read(daemon_pid: Option<u32>) -> Self {
        match daemon_pid {
            Some(pid) => Self { label: "of the daemon", values: read_soft_limits(pid) },
            None => Self { label: "of this shell", values: read_soft_limits(std::process::id()) },
        }
    }

    /// Checks the limit on open files.
    pub(super) fn check_open_files(&self) -> Finding {
        let advice = format!(
            "LimitNOFILE= in the unit of the daemon (`gantry install` installs it), or \
             `ulimit -n {FILES_MIN}` before it is started by hand"
        );
        let select = |limits: ProcessLimits| (limits.open_files, FILES_MIN);
        self.evaluate("open files", select, "guests and commands", &advice)
    }

    /// Checks the limit on locked memory.
    pub(super) fn check_locked_memory(&self) -> Finding {
        let advice = "LimitMEMLOCK=infinity in the unit of the daemon (`gantry install` \
                      installs it), or `ulimit -l unlimited` before it is started by hand";
        let select = |limits: ProcessLimits| (limits.locked_memory_bytes, UNLIMITED);
        self.evaluate("locked memory", select, "guests that lock their memory", advice)
    }

    fn evaluate(
        &self,
        check: &'static str,
        select: impl Fn(ProcessLimits) -> (u64, u64),
        purpose: &str,
        advice: &str,
    ) -> Finding {
        let (soft, required) = match &self.values {
            Ok(Some(limits)) => select(*limits),
            Ok(None) => return warning(check, "the daemon has just ended", "look again"),
            Err(error) => {
                let reason = ErrorChain(error);
                return warning(check, format!("the limit is not known: {reason}"), advice);
            }
        };
        let shown = match soft {
            UNLIMITED => format!("unlimited, {}", self.label),
            limit => format!("{limit} {}", self.label),
        };
        if soft >= required {
            ok(check, shown)
        } else {
            warning(check, format!("{shown}, too low for {purpose}"), advice)
        }
    }
}

#[cfg(test)]
mod tests {
    use gantry_framework::machine::Verdict;

    use super::*;

    fn limits(open_files: u64, locked_memory_bytes: u64) -> Limits {
        let values = Ok(Some(ProcessLimits { open_files, locked_memory_bytes }));
        Limits { label: "of the daemon", values }
    }

    #[test]
    fn a_low_limit_gives_a_warning_with_advice() {
        let low = limits(1024, 8 << 20);
        assert_eq!(low.check_open_files().verdict, Verdict::Warning);
        assert_eq!(
            low.check_open_files().detail,
            "1024 of the daemon, too low for guests and commands"
        );
        assert!(low.check_locked_memory().advice.expect("advice").contains("LimitMEMLOCK"));
        for enough in [limits(FILES_MIN, UNLIMITED), limits(UNLIMITED, UNLIMITED)] {
            for finding in [enough.check_open_files(), enough.check_locked_memory()] {
                assert_eq!(
                    (finding.verdict, finding.advice),
                    (Verdict::Ok, None),
                    "{}",
                    finding.detail
                );
            }
        }
    }

    #[test]
    fn without_a_daemon_this_process_is_checked() {
        let found = Limits::read(None).check_open_files().detail;
        assert!(found.contains("of this shell"), "{found}");
    }
}
