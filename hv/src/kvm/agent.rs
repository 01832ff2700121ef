//! QEMU's guest agent. It runs inside the guest, so it may be absent, slow or hostile: every
//! answer has a deadline and a size limit.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Take};
use tokio::net::UnixStream;
use uuid::Uuid;

/// How long an agent may take to show that it is there. Higher delays every snapshot of a guest
/// without one; lower misses that of a busy guest.
const GREETING_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a command may take. A freeze flushes everything that the guest has in its cache.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(60);

/// Most that is read on one connection, with what earlier clients have left unread.
const READ_BYTES_MAX: u64 = 1 << 20;

/// Most that a message repeats of the agent's words.
const SAID_CHARS_MAX: usize = 200;

/// No JSON contains this byte. It resets the agent's parser, and precedes its greeting.
const SEPARATOR: u8 = 0xff;

/// A connection to an agent that has answered.
pub(super) struct Agent(BufReader<Take<UnixStream>>);

impl Agent {
    pub(super) async fn connect(socket: &Path) -> Result<Self, String> {
        let greet = async {
            let stream = UnixStream::connect(socket).await?;
            let mut agent = Self(BufReader::new(stream.take(READ_BYTES_MAX)));
            let id = Uuid::new_v4().as_fields().0;
            agent.0.get_mut().get_mut().write_all(&[SEPARATOR]).await?;
            agent
                .send(json!({ "execute": "guest-sync-delimited", "arguments": { "id": id } }))
                .await?;
            while agent.receive().await?["return"] != id {}
            Ok(agent)
        };
        within(GREETING_TIME_MAX, greet).await
    }

    pub(super) async fn execute(&mut self, command: &str) -> Result<(), String> {
        let ask = async {
            self.send(json!({ "execute": command })).await?;
            self.receive().await
        };
        let answer = within(COMMAND_TIME_MAX, ask).await?;
        if answer.get("return").is_some() {
            return Ok(());
        }
        let said = answer["error"]["desc"].as_str().unwrap_or("no reason").chars();
        let said: String = said.filter(|c| !c.is_control()).take(SAID_CHARS_MAX).collect();
        Err(format!("the guest agent refused: {said}"))
    }

    async fn send(&mut self, message: Value) -> std::io::Result<()> {
        self.0.get_mut().get_mut().write_all(format!("{message}\n").as_bytes()).await
    }

    /// The next line; null if it is not JSON.
    async fn receive(&mut self) -> std::io::Result<Value> {
        let mut line = Vec::new();
        if self.0.read_until(b'\n', &mut line).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        let last = line.rsplit(|byte| *byte == SEPARATOR).next().unwrap_or_default();
        Ok(serde_json::from_slice(last).unwrap_or_default())
    }
}

async fn within<T>(
    limit: Duration,
    talk: impl Future<Output = std::io::Result<T>>,
) -> Result<T, String> {
    match tokio::time::timeout(limit, talk).await {
        Ok(talked) => talked.map_err(|error| format!("cannot talk to the guest agent: {error}")),
        Err(_) => Err(format!("the guest agent did not answer within {} s", limit.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    /// An agent whose last client has left an answer unread, and which then gives this one.
    async fn freeze_with(answer: Vec<u8>) -> Result<(), String> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("qga");
        let listener = UnixListener::bind(&path).expect("listens");
        tokio::spawn(async move {
            let (mut stream, mut line) = (BufReader::new(listener.accept().await?.0), Vec::new());
            stream.read_until(b'\n', &mut line).await?;
            let id = serde_json::from_slice::<Value>(&line[1..])?["arguments"]["id"].take();
            stream.write_all(b"{\"return\": 2}\n{\"ret\xff").await?;
            stream.write_all(format!("{{\"return\": {id}}}\n").as_bytes()).await?;
            stream.read_until(b'\n', &mut line).await?;
            stream.write_all(&answer).await
        });
        Agent::connect(&path).await?.execute("guest-fsfreeze-freeze").await
    }

    #[tokio::test]
    async fn an_old_answer_is_not_taken_for_the_new_one() {
        let refusal = br#"{"error": {"desc": "busy\u001b"}}"#.to_vec();
        assert_eq!(freeze_with(refusal).await, Err("the guest agent refused: busy".to_owned()));
        assert_eq!(freeze_with(b"{\"return\": 1}\n".to_vec()).await, Ok(()));
    }

    #[tokio::test]
    async fn an_answer_beyond_the_limit_is_a_failure() {
        let long = format!("{{\"return\": \"{}\"}}\n", "x".repeat(2 << 20));
        freeze_with(long.into_bytes()).await.expect_err("is cut");
    }
}
