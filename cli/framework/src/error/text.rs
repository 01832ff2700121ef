//! Formats errors in Ganeti's message classes. Scripts match the first line of each class.

use gantry_client::ClientError;
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_model::messages::SubmitJobs;
use gantry_model::params::ParamError;
use gantry_wire::{AskError, ErrorChain, Message as _, NotDelivered};
use owo_colors::OwoColorize as _;

use crate::dialect::Dialect;
use crate::error::{CommandError, Failure, plain};
use crate::machine::MachineErrorKind;
use crate::output::escape::escape_controls;
use crate::parse::ParseErrorClass;
use crate::parse::filter::RowSelectionError;
use crate::parse::params::ParamsError;

/// Ganeti's message for names or tags that select no instance.
pub const NOTHING_SELECTED: &str = "Selection filter does not match any instances";

/// Formats an error and its hints for stderr. A failure that was already reported has no message.
#[must_use]
pub fn error_lines(error: &CommandError, dialect: Dialect, coloured: bool) -> Vec<String> {
    let mut lines = failure_lines(&error.error, dialect);
    if let Some(first) = lines.first_mut() {
        if dialect == Dialect::Gantry {
            first.insert_str(0, "error: ");
        }
        if coloured {
            *first = first.red().to_string();
        }
    }
    let label = if dialect == Dialect::Gantry { "hint:" } else { "Hint:" };
    let label = if coloured { label.cyan().to_string() } else { label.to_owned() };
    lines.extend(error.hints.iter().map(|hint| format!("{label} {hint}")));
    lines
}

/// Formats a failure without hints or colours.
#[must_use]
pub fn failure_lines(failure: &Failure, dialect: Dialect) -> Vec<String> {
    let text = match dialect {
        Dialect::Gantry => plain::describe_failure(failure),
        Dialect::Ganeti => failure_text(failure),
    };
    let lines = text.iter().flat_map(|text| text.lines());
    lines.map(|line| escape_controls(&elide_long_words(line))).collect()
}

/// Formats the fault of a job that the master has not accepted.
#[must_use]
pub fn rejection_text(fault: &Fault, dialect: Dialect) -> String {
    match dialect {
        Dialect::Gantry => plain::describe_fault(fault),
        Dialect::Ganeti => fault_text(fault),
    }
}

/// Maximum length of a word that is printed in full, enough for any file name. Without a limit, a
/// file pasted in place of a name would push the error off the screen.
const WORD_CHARS_MAX: usize = 255;

/// How many characters are kept at the start and at the end of a longer word.
const WORD_CHARS_KEPT: (usize, usize) = (60, 20);

/// Replaces the middle of each overlong word with `...`.
#[must_use]
pub fn elide_long_words(text: &str) -> String {
    let shorten = |word: &str| {
        let n_chars = word.chars().count();
        if n_chars <= WORD_CHARS_MAX {
            return word.to_owned();
        }
        let head = word.chars().take(WORD_CHARS_KEPT.0);
        head.chain("...".chars()).chain(word.chars().skip(n_chars - WORD_CHARS_KEPT.1)).collect()
    };
    text.split_inclusive(char::is_whitespace).map(shorten).collect()
}

fn failure_text(failure: &Failure) -> Option<String> {
    let text = match failure {
        Failure::Client(error) => client_text(error),
        Failure::Rejected(fault) => fault_text(fault),
        Failure::Job { fault, .. } => job_fault_text(fault),
        Failure::JobCanceled { job, explanation } => {
            let suffix = explanation.as_ref().map(|text| format!("; {text}")).unwrap_or_default();
            format!("Failure: job {job} was canceled{suffix}")
        }
        Failure::NothingSelected(_) => wrong_input_text(NOTHING_SELECTED),
        Failure::Parse(error) => match error.class {
            ParseErrorClass::UnknownKey => format!("Parameter Error: {error}"),
            _ => wrong_input_text(&error.to_string()),
        },
        Failure::Params(error) => params_text(error),
        Failure::Disks(error) => wrong_input_text(&error.to_string()),
        Failure::RowSelection(error) => row_selection_text(error),
        Failure::Nics(error) => wrong_input_text(&error.to_string()),
        Failure::Argument(text) => wrong_input_text(text),
        Failure::Machine(error) => match error.kind {
            MachineErrorKind::WrongInput => wrong_input_text(&ErrorChain(error).to_string()),
            MachineErrorKind::CorruptConfiguration => {
                corrupt_config_text(&ErrorChain(error).to_string())
            }
            MachineErrorKind::Failed
            | MachineErrorKind::NotACluster
            | MachineErrorKind::NodeSetup => format!("Failure: {}", ErrorChain(error)),
        },
        Failure::Stream { .. } | Failure::File { .. } => {
            format!("Failure: {}", ErrorChain(failure))
        }
        Failure::Interrupted => {
            "Aborted. Note that if the operation created any jobs, they might have been submitted \
             and will continue to run in the background."
                .to_owned()
        }
        Failure::Message(text) => text.clone(),
        Failure::Bug(text) => format!("Unhandled exception: {text}"),
        Failure::SomeJobs { .. }
        | Failure::Declined
        | Failure::UnknownFields(_)
        | Failure::NothingFound
        | Failure::Checks { .. } => return None,
    };
    Some(text)
}

/// Formats a fault for stderr.
#[must_use]
pub fn fault_text(fault: &Fault) -> String {
    let details = fault_details(fault);
    match fault.code {
        FaultCode::ResolverError => format!("Failure: can't resolve hostname: {details}"),
        FaultCode::QueueDrained => format!(
            "Failure: the job queue is marked for drain and doesn't accept new requests: {details}"
        ),
        // Ganeti adds `until old jobs are archived`, but here finished jobs do not count towards
        // the limit.
        FaultCode::QueueFull => format!(
            "Failure: the job queue is full and doesn't accept new job submissions: {details}"
        ),
        FaultCode::Canceled => format!("Failure: canceled: {details}"),
        FaultCode::Forbidden => format!("Failure: no permission: {details}"),
        FaultCode::NotMaster => format!("This is not the master node: {details}"),
        FaultCode::NotDelivered | FaultCode::NotStarted => {
            format!("Failure: nothing was done: {details}")
        }
        FaultCode::DeadlineExceeded => timeout_text(false, &details),
        FaultCode::WrongInput if is_filter_error(fault) => wrong_name_text(&details),
        FaultCode::InsufficientResources
        | FaultCode::TempInsufficientResources
        | FaultCode::WrongInput
        | FaultCode::PolicyViolation
        | FaultCode::WrongState
        | FaultCode::ChangedMeanwhile
        | FaultCode::UnknownEntity
        | FaultCode::AlreadyExists
        | FaultCode::ResourceNotUnique => prerequisites_text(fault.code, &details),
        FaultCode::HooksAbort => hooks_text(fault),
        FaultCode::InvalidTag => format!("Failure: invalid tag(s) given:\n{details}"),
        FaultCode::InternalError
        | FaultCode::EnvironmentError
        | FaultCode::OutcomeUnknown
        | FaultCode::StaleToken
        | FaultCode::LuDiverged => format!("Failure: command execution error:\n{details}"),
    }
}

/// Whether a filter was rejected for an unknown field or a type mismatch.
fn is_filter_error(fault: &Fault) -> bool {
    matches!(
        fault.detail.as_deref(),
        Some(FaultDetail::UnknownFilterField(_) | FaultDetail::FilterTypeMismatch)
    )
}

/// Formats the fault of a failed job. `fault.prerequisite`, not the code, decides whether it is
/// reported as a failed prerequisite or as an execution error.
#[must_use]
pub fn job_fault_text(fault: &Fault) -> String {
    let details = fault_details(fault);
    match fault.code {
        FaultCode::ResolverError
        | FaultCode::QueueDrained
        | FaultCode::QueueFull
        | FaultCode::Canceled
        | FaultCode::Forbidden
        | FaultCode::HooksAbort
        | FaultCode::InvalidTag
        | FaultCode::NotMaster => fault_text(fault),
        code if fault.prerequisite => prerequisites_text(code, &details),
        _ => format!("Failure: command execution error:\n{details}"),
    }
}

/// Lists the hook scripts that denied the operation, one per line.
fn hooks_text(fault: &Fault) -> String {
    let scripts = fault.hooks.iter().map(|failure| format!("\n  {failure}"));
    format!("Failure: {}:{}", fault.message, scripts.collect::<String>())
}

fn prerequisites_text(code: FaultCode, details: &str) -> String {
    let code = code.as_str();
    format!(
        "Failure: prerequisites not met for this operation:\nerror type: {code}, error \
         details:\n{details}"
    )
}

/// Ganeti's message for an invalid parameter name. `text` is a name or a whole message.
pub fn wrong_name_text(text: &str) -> String {
    format!("Failure: unknown/wrong parameter name '{text}'")
}

fn timeout_text(submitted: bool, details: &str) -> String {
    let jobs = " Jobs might have been submitted and will continue to run even if the call timed \
                out. Useful commands in this situation are \"gnt-job list\", \"gnt-job cancel\" \
                and \"gnt-job watch\".";
    let jobs = if submitted { jobs } else { "" };
    format!("Timeout while talking to the master daemon.{jobs} Error:\n{details}")
}

pub fn wrong_input_text(details: &str) -> String {
    prerequisites_text(FaultCode::WrongInput, details)
}

fn corrupt_config_text(details: &str) -> String {
    format!("Corrupt configuration file: {details}\nAborting.")
}

fn fault_details(fault: &Fault) -> String {
    let mut details = fault.message.clone();
    for cause in &fault.chain {
        details.push_str("\n  caused by: ");
        details.push_str(cause);
    }
    details
}

fn row_selection_text(error: &RowSelectionError) -> String {
    match error {
        RowSelectionError::Filter(error) => {
            let excerpt = error.excerpt();
            let message = error.message();
            let [line, caret] = error.line_with_caret();
            format!(
                "Error while parsing query filter: Failed to parse query filter '{excerpt}': \
                 {message}\n{line}\n{caret}\n{message}"
            )
        }
        RowSelectionError::NotOneArgument
        | RowSelectionError::InvalidJobId(_)
        | RowSelectionError::Glob { .. } => wrong_input_text(&ErrorChain(error).to_string()),
    }
}

fn params_text(error: &ParamsError) -> String {
    match error {
        // The valid names go into a hint, because there can be many.
        ParamsError::Param(ParamError::Unknown { name, .. }) => {
            format!("Parameter Error: Unknown parameter '{name}'")
        }
        ParamsError::Param(bad @ ParamError::BadValue { .. }) => format!("Parameter Error: {bad}"),
        ParamsError::Param(bad @ ParamError::Conflict { .. }) => wrong_input_text(&bad.to_string()),
        ParamsError::Size { source, .. } => {
            format!("Parameter Error: {error}. error: it is not {}", source.expected)
        }
        ParamsError::NoValue(_) | ParamsError::Removed(_) => format!("Parameter Error: {error}"),
        ParamsError::Hypervisor { .. } | ParamsError::NoDefault(_) => {
            wrong_input_text(&error.to_string())
        }
    }
}

fn client_text(error: &ClientError) -> String {
    match error {
        ClientError::Fault(fault) => fault_text(fault),
        ClientError::NotACluster { state_dir, missing } => format!(
            "Failure: this host is not part of a cluster: {} is missing in {}",
            missing,
            state_dir.display()
        ),
        ClientError::NoEndpoint { .. } | ClientError::NoDaemon { .. } => format!(
            "Cannot communicate with the master daemon.\nIs the process running and listening for \
             connections?\n{error}"
        ),
        ClientError::NotPermitted { .. } => format!(
            "It seems you don't have permissions to connect to the master daemon.\n\
             Please retry as a different user.\n{error}"
        ),
        ClientError::Credentials { .. } => corrupt_config_text(&ErrorChain(error).to_string()),
        ClientError::Ask { source, message, .. } => {
            ask_text(error, source, *message == SubmitJobs::WIRE_NAME)
        }
        // The node did answer, so this is not a timeout.
        ClientError::GaveUp { last, waited, .. } if is_not_master(last) => {
            let waited = waited.as_secs();
            format!("{}\nThe cluster has had no master for {waited} s.", client_text(last))
        }
        ClientError::GaveUp { last, waited, message } if last.no_master_reason().is_some() => {
            let waited = waited.as_secs();
            let reason = last.no_master_reason().unwrap_or_default();
            let details = format!("No master was reachable for {waited} s: {reason}");
            timeout_text(*message == SubmitJobs::WIRE_NAME, &details)
        }
        ClientError::GaveUp { last, waited, message } => {
            let waited = waited.as_secs();
            let last = ErrorChain(last.as_ref());
            let details = format!("{message} for {waited} s: {last}");
            timeout_text(*message == SubmitJobs::WIRE_NAME, &details)
        }
        ClientError::Protocol { .. } | ClientError::Codec { .. } => format!(
            "Unhandled protocol error while talking to the master daemon:\n{}",
            ErrorChain(error)
        ),
        ClientError::File { .. }
        | ClientError::BadAddress { .. }
        | ClientError::Setup(_)
        | ClientError::Refused { .. } => format!("Failure: {}", ErrorChain(error)),
    }
}

fn is_not_master(error: &ClientError) -> bool {
    matches!(error, ClientError::Fault(fault) if fault.code == FaultCode::NotMaster)
}

fn ask_text(error: &ClientError, outcome: &AskError, submitted: bool) -> String {
    match outcome {
        AskError::NotDelivered(NotDelivered::Forbidden { role, message }) => {
            format!("Failure: no permission: the role {role} does not allow {message}")
        }
        AskError::NotDelivered(_) | AskError::NotStarted(_) => {
            format!("Failure: nothing was done: {}", ErrorChain(error))
        }
        AskError::Unknown(_) => timeout_text(submitted, &ErrorChain(error).to_string()),
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::hooks::HookFailure;
    use gantry_model::ids::JobId;

    use super::*;

    fn text(error: impl Into<CommandError>) -> String {
        error_lines(&error.into(), Dialect::Ganeti, false).join("\n")
    }

    #[test]
    fn long_words_are_elided() {
        let text = format!("invalid name '{}x'\nat all", "7".repeat(5000));
        let expected = format!("invalid name '{}...{}x'\nat all", "7".repeat(59), "7".repeat(17));
        assert_eq!(elide_long_words(&text), expected);
    }

    // covers: C213
    #[test]
    fn each_class_keeps_the_fragment_that_scripts_match() {
        for (code, fragment) in [
            (FaultCode::ResolverError, "can't resolve hostname"),
            (FaultCode::UnknownEntity, "prerequisites not met"),
            (FaultCode::EnvironmentError, "command execution error"),
            (FaultCode::QueueDrained, "marked for drain"),
            (FaultCode::QueueFull, "job queue is full"),
            (FaultCode::DeadlineExceeded, "Timeout while talking"),
            (FaultCode::NotMaster, "This is not the master node"),
            (FaultCode::Forbidden, "permission"),
            (FaultCode::InvalidTag, "invalid tag(s) given"),
        ] {
            let text = text(Fault::new(code, "details"));
            assert!(text.contains(fragment), "{text}");
            assert!(text.contains("details"), "{text}");
        }
    }

    // covers: C213
    #[test]
    fn a_failed_prerequisite_names_its_type_on_the_next_line() {
        let fault = Fault::new(FaultCode::WrongState, "no room").context("create web1");
        let fault = Fault { prerequisite: true, ..fault };
        let expected = "Failure: prerequisites not met for this operation:\n\
                        error type: wrong_state, error details:\ncreate web1\n  caused by: no \
                        room\nHint: for details, run `gantry job info 7`";
        assert_eq!(text(CommandError::job(JobId(7), fault)), expected);
    }

    // covers: C213 X98
    #[test]
    fn each_failed_hook_script_gets_a_line() {
        let failure = |script: &str, output: &str| HookFailure {
            node: "node1".into(),
            script: format!("instance-start-pre.d/{script}"),
            output: output.into(),
        };
        let failures = vec![failure("10-ask", "no owner"), failure("20-ask", "")];
        let expected = "Failure: hooks execution failed:\n  node: node1, script: \
                        instance-start-pre.d/10-ask, output: no owner\n  node: node1, script: \
                        instance-start-pre.d/20-ask (no output)\nHint: repair the script, or \
                        remove it from that node; hooks do not run on offline nodes (`gantry node \
                        modify --offline yes NODE`)\nHint: for details, run `gantry job info 7`";
        assert_eq!(
            text(CommandError::job(JobId(7), Fault::from_hook_failures(failures))),
            expected
        );
    }

    // covers: C213
    #[test]
    fn parameter_errors_have_their_own_prefix() {
        let unknown = ParamError::Unknown { name: "acpy".into(), known: "acpi".into() };
        let unknown = text(ParamsError::Param(unknown));
        let expected = "Parameter Error: Unknown parameter 'acpy'\nHint: did you mean 'acpi'?";
        assert_eq!(unknown, expected);
        let expected = "a valid boolean".to_owned();
        let bad = ParamError::BadValue { name: "acpi", value: "x".into(), expected };
        let bad = text(ParamsError::Param(bad));
        assert_eq!(bad, "Parameter Error: 'acpi' (value x) is not a valid boolean");
        assert!(wrong_name_text("Duplicate key 'acpi'").contains("unknown/wrong parameter name"));
    }

    // covers: C213
    #[test]
    fn a_missing_daemon_is_reported_with_a_start_hint() {
        let text = text(ClientError::NoDaemon {
            address: "127.0.0.1:1811".into(),
            reason: "no answer".into(),
        });
        assert!(text.contains("Cannot communicate with"), "{text}");
        assert!(text.contains("127.0.0.1:1811") && text.contains("gantry daemon"), "{text}");
    }

    #[test]
    fn colours_are_used_only_if_enabled() {
        let error = CommandError::argument("x").hint("y");
        assert!(!error_lines(&error, Dialect::Ganeti, false).join("").contains('\u{1b}'));
        assert!(error_lines(&error, Dialect::Ganeti, true).join("").contains('\u{1b}'));
    }
}
