//! Console I/O: prints the guest's output and forwards keyboard input.

use std::io::Write as _;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_client::{Client, ClientError};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::ConsoleChunk;
use tokio::io::AsyncReadExt as _;

/// The key that ends a connection: Ctrl-], as in telnet and `virsh console`.
pub(super) const ESCAPE: u8 = 0x1d;

/// How long one read request waits for output. A lower value polls a quiet console too often; a
/// higher one exceeds the time that a connection stays open without a reply.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum amount of input that one message carries. Longer pastes are split so that the echo
/// is prompt.
const INPUT_BYTES_MAX: usize = 4096;

/// How a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionEnd {
    /// The user pressed the escape key.
    Escaped,
    /// The guest has stopped.
    Closed,
    /// The guest was not running to begin with. Its last output has been printed.
    NotRunning,
}

type ReadFuture = BoxFuture<'static, Result<ConsoleChunk, ClientError>>;

/// A handle for reading from and writing to a guest's console.
#[derive(Clone)]
pub(crate) struct ConsoleHandle {
    client: Client,
    instance: InstanceUuid,
    /// Whether requests go directly to this machine's node, without the master.
    is_local: bool,
}

impl ConsoleHandle {
    /// Reaches the console on whichever node runs the instance.
    pub(super) fn via_cluster(client: Client, instance: InstanceUuid) -> Self {
        Self { client, instance, is_local: false }
    }

    /// Reaches the console of a guest on this machine.
    pub(crate) fn local(client: Client, instance: InstanceUuid) -> Self {
        Self { client, instance, is_local: true }
    }

    fn read(&self, offset: u64) -> ReadFuture {
        let Self { client, instance, is_local } = self.clone();
        async move {
            if is_local {
                client.read_local_console(instance, offset, READ_TIMEOUT).await
            } else {
                client.read_console(instance, offset, READ_TIMEOUT).await
            }
        }
        .boxed()
    }

    async fn write(&self, keys: Vec<u8>) -> Result<(), ClientError> {
        if self.is_local {
            self.client.write_local_console(self.instance, keys).await
        } else {
            self.client.write_console(self.instance, keys).await
        }
    }
}

/// Relays input and output until the guest or the user ends the session. If `is_terminal` is set,
/// the escape key or the end of the input ends it.
pub(super) async fn attach(
    ctx: &mut Context<'_>,
    line: &ConsoleHandle,
    is_terminal: bool,
) -> Result<SessionEnd, CommandError> {
    let mut offset = 0;
    let mut is_first = true;
    let mut reading = line.read(offset);
    let mut input = vec![0; INPUT_BYTES_MAX];
    let mut stdin_open = true;
    loop {
        tokio::select! {
            biased;
            chunk = &mut reading => {
                let chunk = chunk?;
                offset = print_chunk(ctx, &chunk, offset)?;
                if chunk.closed {
                    return Ok(if is_first { SessionEnd::NotRunning } else { SessionEnd::Closed });
                }
                is_first = false;
                reading = line.read(offset);
            }
            n_read = ctx.io.stdin.read(&mut input), if stdin_open => {
                let n_read = n_read.map_err(|source| {
                    use gantry_framework::error::CommandErrorKind;
                    use gantry_framework::error::Failure;
                    let failure = Failure::Stream { action: "read the input", source };
                    CommandError::new(CommandErrorKind::Failed, failure)
                })?;
                let (keys, escaped) = split_at_escape(&input[..n_read], is_terminal);
                if !keys.is_empty() {
                    line.write(keys.to_vec()).await?;
                }
                if escaped || (n_read == 0 && is_terminal) {
                    return Ok(SessionEnd::Escaped);
                }
                // The end of piped input does not end the output.
                stdin_open = n_read > 0;
            }
        }
    }
}

/// Returns the input before the escape key, and whether the escape key was found.
fn split_at_escape(input: &[u8], is_terminal: bool) -> (&[u8], bool) {
    match input.iter().position(|key| is_terminal && *key == ESCAPE) {
        Some(index) => (&input[..index], true),
        None => (input, false),
    }
}

/// Prints a chunk of output and returns the offset for the next read.
fn print_chunk(
    ctx: &mut Context<'_>,
    chunk: &ConsoleChunk,
    offset: u64,
) -> Result<u64, CommandError> {
    if chunk.offset > offset && offset > 0 {
        let n_lost = chunk.offset - offset;
        ctx.warn(&format!("\r\n[{n_lost} bytes of output came too fast and were dropped]\r"))?;
    }
    ctx.io.stdout.write_all(&chunk.bytes)?;
    ctx.io.stdout.flush()?;
    // Use the chunk's offset rather than ours, because a restarted guest counts from 0 again.
    Ok(chunk.offset + chunk.bytes.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_escape_key_ends_the_input_only_at_a_terminal() {
        assert_eq!(split_at_escape(b"ab\x1dcd", true), (&b"ab"[..], true));
        assert_eq!(split_at_escape(b"ab\x1dcd", false), (&b"ab\x1dcd"[..], false));
        assert_eq!(split_at_escape(b"ab", true), (&b"ab"[..], false));
    }
}
