//! Waits until a new guest lets the user log in.

use std::time::Duration;

use gantry_client::{Client, ClientError};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::output::escape::escape_controls;
use gantry_model::errors::FaultCode;
use gantry_model::ids::InstanceUuid;
use gantry_model::names::InstanceName;
use gantry_model::units::Millis;
use tokio::time::Instant;

use crate::ssh::target::{SSH_PORT, Target};

/// How long a guest may take from its start to a login, in seconds, unless the user says otherwise.
pub(crate) const BOOT_TIMEOUT_S: u32 = 600;

/// The pause between two attempts. It is lost on average half, when the guest is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a connection is tried. A guest without a network yet does not refuse it.
const CONNECT_TIMEOUT: Millis = Millis(1_000);

/// How long the server may take for its first line. With user-mode networking, this wait also
/// passes while the guest has no network, so it must be short; an emulated sshd needs seconds.
const BANNER_TIMEOUT: Millis = Millis(5_000);

/// The pause after a login that has failed. Each one costs the guest a key exchange.
const LOGIN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How many lines of the console an error shows.
const CONSOLE_LINES: usize = 5;

/// How much of the console's output is kept for that.
const CONSOLE_BYTES_MAX: usize = 4096;

/// The end of what the guest has printed.
#[derive(Default)]
struct ConsoleTail {
    offset: u64,
    bytes: Vec<u8>,
}

impl ConsoleTail {
    /// A guest without a serial console just has no lines.
    async fn read(&mut self, client: &Client, instance: InstanceUuid) -> Vec<String> {
        while let Ok(chunk) = client.read_console(instance, self.offset, Duration::ZERO).await
            && !chunk.bytes.is_empty()
        {
            self.offset = chunk.offset + chunk.bytes.len() as u64;
            self.bytes.extend(&chunk.bytes);
            self.bytes.drain(..self.bytes.len().saturating_sub(CONSOLE_BYTES_MAX));
            if chunk.bytes.len() < CONSOLE_BYTES_MAX {
                break;
            }
        }
        let text = String::from_utf8_lossy(&self.bytes);
        let lines = text.split(['\r', '\n']).map(without_colours).filter(|line| !line.is_empty());
        let mut lines: Vec<String> = lines.collect();
        lines.split_off(lines.len().saturating_sub(CONSOLE_LINES))
    }
}

/// Removes the usual escape sequences, and makes all other control characters harmless.
fn without_colours(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text.extend(part.chars().skip_while(|c| !c.is_ascii_alphabetic()).skip(1));
    }
    escape_controls(text.trim())
}

/// Returns why the guest's ssh server does not answer, if it does not.
async fn probe(client: &Client, instance: InstanceUuid) -> Result<Option<String>, ClientError> {
    let tunnel = match client.connect_to_guest(instance, SSH_PORT, CONNECT_TIMEOUT).await {
        Ok(tunnel) => tunnel,
        Err(ClientError::Fault(fault)) if fault.code == FaultCode::EnvironmentError => {
            return Ok(Some(fault.one_line()));
        }
        Err(error) => return Err(error),
    };
    let first = client.read_tunnel(tunnel, BANNER_TIMEOUT).await;
    let _best_effort = client.write_tunnel(tunnel, Vec::new()).await;
    let has_answered = first.is_ok_and(|chunk| !chunk.bytes.is_empty());
    Ok((!has_answered).then(|| "no ssh server answers".to_owned()))
}

/// Whether a failed login shows that the guest is ready, and only the key could not be tried. It
/// may have a passphrase, or be somebody else's.
fn is_only_the_key(complaint: &str) -> bool {
    complaint.contains("Permission denied") && !complaint.contains("booting")
}

/// The end of the wait for a guest.
pub(crate) struct Login {
    /// The account that was tried.
    pub(super) user: Option<String>,
    /// False if the guest is ready, but has accepted none of the keys that ssh has offered.
    pub(super) has_succeeded: bool,
}

/// Waits until the guest allows logins.
pub(crate) async fn await_login(
    ctx: &mut Context<'_>,
    name: &InstanceName,
    instance: InstanceUuid,
    timeout_s: u32,
) -> Result<Login, CommandError> {
    ctx.warn(&format!("Waiting for {name} to boot"))?;
    let client = ctx.client().await?;
    let target = Target::find(ctx, name, SSH_PORT, None).await?;
    // cloud-init does not flush the keys, and never writes them again if a power cut loses them.
    let command = "sync; true".to_owned();
    let login = [vec!["-oBatchMode=yes".to_owned()], target.arguments(), vec![command]].concat();
    let started_at = Instant::now();
    let mut console = ConsoleTail::default();
    let problem = loop {
        let reason = match probe(&client, instance).await {
            Ok(Some(reason)) => reason,
            // A server answers before the boot is far enough for users to log in.
            Ok(None) => match ctx.machine.clone().try_ssh(login.clone()).await? {
                None => return Ok(Login { user: target.user, has_succeeded: true }),
                Some(complaint) if is_only_the_key(&complaint) => {
                    return Ok(Login { user: target.user, has_succeeded: false });
                }
                Some(complaint) => {
                    tokio::time::sleep(LOGIN_RETRY_DELAY).await;
                    escape_controls(complaint.lines().last().unwrap_or_default().trim())
                }
            },
            Err(ClientError::Fault(fault)) => {
                break format!("{name} cannot be reached: {}", fault.one_line());
            }
            Err(error) => return Err(error.into()),
        };
        let seconds = started_at.elapsed().as_secs();
        if seconds >= timeout_s.into() {
            break format!(
                "{name} is running, but allowed no login within {timeout_s} s: {reason}"
            );
        }
        if ctx.io.stderr_is_terminal {
            let line = console.read(&client, instance).await.pop().unwrap_or_default();
            ctx.show_status(&format!("{seconds} s  {line}"))?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let lines = console.read(&client, instance).await;
    if !lines.is_empty() {
        ctx.warn(&format!("The last lines of its console:\n  {}", lines.join("\n  ")))?;
    }
    let look = format!("the image needs cloud-init and sshd; see `gantry instance console {name}`");
    let retry = format!("repeat the command to wait again, or run `gantry instance remove {name}`");
    Err(CommandError::failure(problem).hint(look).hint(retry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_cannot_control_the_terminal_through_its_console() {
        assert_eq!(without_colours("[\x1b[0;32m  OK  \x1b[0m] Started"), "[  OK  ] Started");
        assert!(!without_colours("\x1b]0;title\x07").contains(char::is_control));
    }
}
