//! The command log: what was run on this machine, by which process, and with which exit code.
//!
//! Each command writes two lines in the format of Ganeti's `commands.log`. The second line has the
//! trace ID, which identifies the command in the logs of all nodes. Secret option values, join
//! tokens, maintenance commands, and the credentials and query strings of URLs are redacted.
//!
//! [`Machine`](crate::machine::Machine) writes the file.

use std::ffi::OsString;

use gantry_model::config::images::redact_url;

use crate::context::Context;
use crate::exit_code::ExitCode;
use crate::output::time::format_command_time;

/// Command lines are truncated to this length. A lower limit would cut hand-typed commands; a
/// higher one would let one command with a thousand names push the others out of the file.
const LINE_BYTES_MAX: usize = 4096;

/// The placeholder for a secret value.
const REDACTED: &str = "<redacted>";

/// Options whose value is a secret.
const SECRET_OPTIONS: [&str; 3] = ["--os-parameters-private", "--os-parameters-secret", "--hmac"];

/// The prefix of join tokens of all versions.
const TOKEN_PREFIX: &str = "gantry-join-";

/// Logs the start and end of one command.
pub struct CommandLog {
    command_line: String,
    /// Whether the command's start has been logged. It has not if the command creates the cluster,
    /// because the log file does not exist until then.
    is_start_logged: bool,
}

impl CommandLog {
    /// Logs the command line.
    pub fn begin(ctx: &Context<'_>, args: &[OsString]) -> Self {
        let command_line = format!("Command line: {}", format_command_line(args));
        let is_start_logged = write_line(ctx, "INFO", &command_line);
        Self { command_line, is_start_logged }
    }

    /// Logs the exit code, preceded by the command line if that could not be logged at the start.
    pub fn end(self, ctx: &Context<'_>, code: ExitCode) {
        if !self.is_start_logged && !write_line(ctx, "INFO", &self.command_line) {
            return;
        }
        let level = if code == ExitCode::SUCCESS { "INFO" } else { "ERROR" };
        let trace = ctx.connected_client().map(|client| format!(", trace {}", client.trace()));
        write_line(ctx, level, &format!("Exit code {}{}", code.0, trace.unwrap_or_default()));
    }
}

/// Appends a line to the log. Returns `false` if there is no cluster or the write failed.
fn write_line(ctx: &Context<'_>, level: &str, text: &str) -> bool {
    let time = format_command_time((ctx.io.now)(), &(ctx.io.time_zone)());
    let line = format!("{time}: {} pid={} {level} {text}\n", ctx.command_name(), ctx.io.pid);
    match ctx.machine.log_command(&ctx.state_dir(), &line) {
        Ok(written) => written,
        // A user who may access the cluster does not necessarily have write access to the log.
        Err(error) => {
            tracing::debug!(%error, "could not write the command log");
            false
        }
    }
}

/// Formats a command line as a single shell-quoted line with secrets redacted.
fn format_command_line(args: &[OsString]) -> String {
    let mut line = String::new();
    let mut is_secret = false;
    let mut follows_secret = false;
    let shell_command = find_maintenance_command(args);
    for (index, arg) in args.iter().enumerate() {
        if shell_command == Some(index) {
            return format!("{line} {REDACTED}");
        }
        let arg = arg.to_string_lossy();
        // Log only the program's name, because users do not type its path.
        let arg = if index == 0 { arg.rsplit('/').next().unwrap_or(&arg) } else { &arg };
        let option = arg.split_once('=').map_or(arg, |(option, _)| option);
        // If the user typed a space instead of a comma, the secret list continues in this argument.
        is_secret |= follows_secret && arg.contains('=') && !arg.starts_with('-');
        follows_secret = is_secret || takes_secret(option);
        let arg = if takes_secret(option) && arg.contains('=') {
            format!("{option}={REDACTED}")
        } else if is_secret || arg.starts_with(TOKEN_PREFIX) {
            REDACTED.to_owned()
        } else {
            shell_quote(&redact_url(arg))
        };
        is_secret = takes_secret(&arg);
        if index > 0 {
            line.push(' ');
        }
        line.push_str(&arg);
        if line.len() > LINE_BYTES_MAX {
            line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
            return line + "...";
        }
    }
    line
}

/// The index at which the shell command of `cluster maintain` may begin. That is the first word
/// that is not an option, because a command cannot be told from the value of an option here.
fn find_maintenance_command(args: &[OsString]) -> Option<usize> {
    let words: Vec<_> = args.iter().map(|arg| arg.to_string_lossy()).collect();
    let verb = words.iter().position(|word| word == "maintain")?;
    if !words[..verb].iter().any(|word| word == "cluster" || word.ends_with("gnt-cluster")) {
        return None;
    }
    (verb + 1..words.len()).find(|&index| !words[index].starts_with('-'))
}

/// Whether `option` is one of [`SECRET_OPTIONS`] or an abbreviation of one.
fn takes_secret(option: &str) -> bool {
    let is_long_enough = option.starts_with("--os-parameters-") || option.starts_with("--hm");
    is_long_enough && SECRET_OPTIONS.iter().any(|name| name.starts_with(option))
}

/// Quotes a word for the shell and escapes control characters.
// Not shlex: it keeps line breaks, and an entry of the log must be one line.
fn shell_quote(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_@%+=:,./-".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    let mut text = String::from("'");
    for c in word.chars() {
        match c {
            '\'' => text.push_str("'\\''"),
            c if c.is_control() => text.extend(c.escape_default()),
            c => text.push(c),
        }
    }
    text + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(args: &[&str]) -> String {
        format_command_line(&args.iter().map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_are_shell_quoted() {
        let words = ["/usr/sbin/gnt-instance", "list", "-F", "name == \"a\"", "it's", "", "a\nb"];
        let expected = r#"gnt-instance list -F 'name == "a"' 'it'\''s' '' 'a\nb'"#;
        assert_eq!(line(&words), expected);
    }

    // covers: C223 Q13
    #[test]
    fn secrets_are_redacted() {
        let words = ["gantry", "instance", "add", "--os-parameters-secret", "key=1", "web1"];
        assert_eq!(line(&words), "gantry instance add --os-parameters-secret <redacted> web1");
        let words = ["gantry", "instance", "add", "--os-parameters-private=key=1", "web1"];
        assert_eq!(line(&words), "gantry instance add --os-parameters-private=<redacted> web1");
        assert_eq!(line(&["g", "--os-parameters-s", "key=1"]), "g --os-parameters-s <redacted>");
        assert_eq!(line(&["query-config", "--hmac", "key"]), "query-config --hmac <redacted>");
        assert_eq!(line(&["gantry", "join", "gantry-join-1.00ff"]), "gantry join <redacted>");
        assert_eq!(line(&["hbal", "-m", "https://ann:secret@c"]), "hbal -m 'https://***@c'");
    }

    #[test]
    fn space_separated_secrets_are_redacted() {
        let words = ["g", "--os-parameters-private", "a=1", "b=2", "c=3", "-O", "d=4", "web1"];
        let hidden = "g --os-parameters-private <redacted> <redacted> <redacted> -O d=4 web1";
        assert_eq!(line(&words), hidden);
    }

    #[test]
    fn a_long_line_is_truncated() {
        let name = "x".repeat(100);
        let words = vec![name.as_str(); 100];
        let truncated = line(&words);
        assert!(
            truncated.len() == LINE_BYTES_MAX + 3 && truncated.ends_with("x..."),
            "{}",
            truncated.len()
        );
    }

    #[test]
    fn a_maintenance_command_is_redacted() {
        let words = ["gantry", "cluster", "maintain", "--reboot", "--", "login", "-psesame"];
        assert_eq!(line(&words), "gantry cluster maintain --reboot -- <redacted>");
        let words = ["/usr/sbin/gnt-cluster", "maintain", "login sesame"];
        assert_eq!(line(&words), "gnt-cluster maintain <redacted>");
        assert_eq!(line(&["gantry", "node", "maintain", "n2"]), "gantry node maintain n2");
    }
}
