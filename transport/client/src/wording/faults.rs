//! Says what is wrong first, and then what was being done.

use gantry_model::errors::Fault;

/// A longer command line, such as QEMU's, would hide the words of the program that failed.
const COMMAND_BYTES_MAX: usize = 160;

/// Returns the innermost cause, and on a second line the steps that led to it. It leaves out the
/// hook scripts that have rejected an opcode.
#[must_use]
pub fn explain_fault(fault: &Fault) -> String {
    let Fault { message, mut chain, .. } = fault.in_plain_words();
    let Some(cause) = chain.pop() else { return message };
    chain.insert(0, message);
    format!("{}\n  in: {}", shorten_command(&cause), chain.join(": "))
}

/// Leaves out the arguments of a long command at the beginning of a text.
fn shorten_command(text: &str) -> String {
    match text.strip_prefix('`').and_then(|rest| rest.split_once("` ")) {
        Some((command, rest)) if command.len() > COMMAND_BYTES_MAX => {
            format!("`{} ...` {rest}", command.split(' ').next().unwrap_or_default())
        }
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::errors::FaultCode;

    use super::*;

    #[test]
    fn an_error_begins_with_its_cause_and_not_with_a_long_command() {
        let cause = format!("`qemu {}` ended with exit code 1", "-device x ".repeat(40));
        let fault = Fault::new(FaultCode::EnvironmentError, cause).context("start web1");
        let expected = "`qemu ...` ended with exit code 1\n  in: start web1";
        assert_eq!(explain_fault(&fault), expected);
    }
}
