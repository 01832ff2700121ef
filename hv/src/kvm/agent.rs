//! Client for QEMU's guest agent.
//!
//! The agent runs inside the guest, so it may be absent, slow or hostile: every reply has a
//! deadline and a size limit.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use gantry_model::ids::InstanceUuid;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Take};
use tokio::net::UnixStream;
use uuid::Uuid;

use super::cmdline::kvm_params;
use super::hypervisor::KvmHypervisor;
use super::lifecycle::watch::AttachedGuest;
use super::qmp::{QmpCommand, commands};
use crate::contract::capabilities::GuestAgent;
use crate::error::HvError;

/// Timeout for a best-effort query. The query blocks other clients of the agent, so this must stay
/// well below [`HANDSHAKE_TIMEOUT`].
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The clock drift that is tolerated after a pause. Smaller drift is left to the guest's own time
/// service, because stepping the clock disturbs programs.
const DRIFT_MAX: Duration = Duration::from_secs(1);

/// Limit on reported addresses. A container host has hundreds that nobody reads.
const ADDRESSES_MAX: usize = 32;

/// Timeout for the handshake. A higher value delays every snapshot of a guest without an agent; a
/// lower value misses the agent of a busy guest.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a command. It is long because a freeze flushes the guest's whole cache.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Limit on the bytes read per connection, including replies that earlier clients left unread.
const READ_BYTES_MAX: u64 = 1 << 20;

/// Limit on how much of the agent's error text a message quotes.
const ERROR_CHARS_MAX: usize = 200;

/// This byte never occurs in JSON. It resets the agent's parser and precedes its handshake reply.
const SEPARATOR: u8 = 0xff;

commands! {
    "guest-fsfreeze-freeze": GuestFsfreezeFreeze;
    "guest-fsfreeze-status": GuestFsfreezeStatus => FreezeStatus;
    "guest-fsfreeze-thaw": GuestFsfreezeThaw;
    "guest-get-time": GuestGetTime => i64;
    "guest-network-get-interfaces": GuestNetworkGetInterfaces => Vec<Value>;
    "guest-set-time": GuestSetTime;
    "guest-sync-delimited": GuestSyncDelimited;
}

#[derive(Serialize)]
pub(super) struct GuestFsfreezeFreeze;

#[derive(Serialize)]
pub(super) struct GuestFsfreezeStatus;

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FreezeStatus {
    Thawed,
    Frozen,
}

#[derive(Serialize)]
pub(super) struct GuestFsfreezeThaw;

/// Returns nanoseconds since the Unix epoch.
#[derive(Serialize)]
struct GuestGetTime;

/// Lists the guest's interfaces. Each is decoded separately, so that a malformed interface does not
/// hide the others.
#[derive(Serialize)]
struct GuestNetworkGetInterfaces;

#[derive(Serialize)]
struct GuestSetTime {
    /// Nanoseconds since the Unix epoch.
    time: u64,
}

#[derive(Serialize)]
struct GuestSyncDelimited {
    id: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct GuestNetworkInterface {
    #[serde(default)]
    ip_addresses: Vec<GuestIpAddress>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct GuestIpAddress {
    ip_address: String,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AgentError {
    #[error("cannot talk to the guest agent: {0}")]
    Io(std::io::Error),
    #[error("the guest agent did not answer within {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("the guest agent refused: {0}")]
    Refused(String),
    /// The reply is malformed. The parser's message is omitted, because it would quote untrusted
    /// data from the guest.
    #[error("the guest agent's answer to {0} is malformed")]
    Malformed(&'static str),
}

/// A connection to a guest agent that has completed the handshake.
pub(super) struct Agent(BufReader<Take<UnixStream>>);

impl Agent {
    pub(super) async fn connect(socket: &Path) -> Result<Self, AgentError> {
        let handshake = async {
            let stream = UnixStream::connect(socket).await?;
            let mut agent = Self(BufReader::new(stream.take(READ_BYTES_MAX)));
            let id = Uuid::new_v4().as_fields().0;
            agent.0.get_mut().get_mut().write_all(&[SEPARATOR]).await?;
            agent.send(GuestSyncDelimited { id }).await?;
            while agent.receive().await?["return"] != id {}
            Ok(agent)
        };
        with_timeout(HANDSHAKE_TIMEOUT, handshake).await
    }

    pub(super) async fn execute<C: QmpCommand>(
        &mut self,
        command: C,
    ) -> Result<C::Answer, AgentError> {
        let request = async {
            self.send(command).await?;
            self.receive().await
        };
        let reply = with_timeout(COMMAND_TIMEOUT, request).await?;
        if let Some(returned) = reply.get("return") {
            return C::parse(returned.clone()).map_err(|_| AgentError::Malformed(C::NAME));
        }
        let description = reply["error"]["desc"].as_str().unwrap_or("no reason").chars();
        let description: String =
            description.filter(|c| !c.is_control()).take(ERROR_CHARS_MAX).collect();
        Err(AgentError::Refused(description))
    }

    async fn send<C: QmpCommand>(&mut self, command: C) -> std::io::Result<()> {
        let mut message = json!({ "execute": C::NAME });
        if let Some(arguments) = command.arguments() {
            message["arguments"] = arguments;
        }
        self.0.get_mut().get_mut().write_all(format!("{message}\n").as_bytes()).await
    }

    /// Reads the next line. Returns `Value::Null` if it is not JSON.
    async fn receive(&mut self) -> std::io::Result<Value> {
        let mut line = Vec::new();
        if self.0.read_until(b'\n', &mut line).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        let last = line.rsplit(|byte| *byte == SEPARATOR).next().unwrap_or_default();
        Ok(serde_json::from_slice(last).unwrap_or_default())
    }
}

async fn run_quick_query<T>(
    socket: &Path,
    query: impl AsyncFnOnce(Agent) -> Result<T, AgentError>,
) -> Result<T, AgentError> {
    let query = async { query(Agent::connect(socket).await?).await };
    with_timeout(QUERY_TIMEOUT, async { Ok(query.await) }).await?
}

/// Sets the guest's clock to the node's, if they differ.
pub(super) async fn correct_clock(socket: PathBuf) {
    let correct = async |mut agent: Agent| {
        let guest_time = u64::try_from(agent.execute(GuestGetTime).await?);
        #[expect(clippy::disallowed_methods, reason = "a real guest needs the machine's real time")]
        let node_time =
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        if guest_time.is_ok_and(|guest_time| {
            Duration::from_nanos(guest_time).abs_diff(node_time) <= DRIFT_MAX
        }) {
            return Ok(());
        }
        let time = u64::try_from(node_time.as_nanos()).unwrap_or_default();
        agent.execute(GuestSetTime { time }).await
    };
    if let Err(error) = run_quick_query(&socket, correct).await {
        tracing::info!(%error, socket = %socket.display(), "the clock of a guest may be behind");
    }
}

/// Extracts the externally reachable addresses from a `guest-network-get-interfaces` reply.
fn reachable_addresses(interfaces: &[Value]) -> Vec<IpAddr> {
    let interfaces =
        interfaces.iter().filter_map(|value| GuestNetworkInterface::deserialize(value).ok());
    let addresses = interfaces.flat_map(|interface| interface.ip_addresses);
    let is_reachable = |address: &IpAddr| match address {
        IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    };
    let addresses = addresses.filter_map(|address| address.ip_address.parse().ok());
    addresses.filter(is_reachable).take(ADDRESSES_MAX).collect()
}

impl KvmHypervisor {
    /// Whether the guest was started with a channel for an agent.
    pub(super) async fn has_agent(&self, instance: InstanceUuid) -> Result<bool, HvError> {
        let uses_agent =
            async |guest: &AttachedGuest| Ok(kvm_params(&guest.record().spec)?.use_guest_agent);
        self.with_guest(instance, uses_agent).await
    }
}

impl GuestAgent for KvmHypervisor {
    fn addresses(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Vec<IpAddr>, HvError>> {
        Box::pin(async move {
            if !self.has_agent(instance).await? {
                return Err(HvError::StartedWithout { what: "use_guest_agent" });
            }
            let query = async |mut agent: Agent| agent.execute(GuestNetworkGetInterfaces).await;
            let reply = run_quick_query(&self.run_dir(instance).guest_agent_socket(), query).await;
            reply
                .map(|interfaces| reachable_addresses(&interfaces))
                .map_err(|error| HvError::Agent { reason: error.to_string() })
        })
    }
}

async fn with_timeout<T>(
    limit: Duration,
    future: impl Future<Output = std::io::Result<T>>,
) -> Result<T, AgentError> {
    match tokio::time::timeout(limit, future).await {
        Ok(result) => result.map_err(AgentError::Io),
        Err(_) => Err(AgentError::TimedOut(limit)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    /// Sends a freeze to a fake agent that first emits a stale reply and then `answer`.
    async fn freeze_with(answer: Vec<u8>) -> Result<(), AgentError> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("qga");
        let listener = UnixListener::bind(&path).expect("listens");
        gantry_tasks::spawn_once(async move {
            let mut stream = BufReader::new(listener.accept().await?.0);
            let mut line = Vec::new();
            stream.read_until(b'\n', &mut line).await?;
            let id = serde_json::from_slice::<Value>(&line[1..])?["arguments"]["id"].take();
            stream.write_all(b"{\"return\": 2}\n{\"ret\xff").await?;
            stream.write_all(format!("{{\"return\": {id}}}\n").as_bytes()).await?;
            stream.read_until(b'\n', &mut line).await?;
            stream.write_all(&answer).await
        });
        Agent::connect(&path).await?.execute(GuestFsfreezeFreeze).await
    }

    #[tokio::test]
    async fn stale_reply_is_skipped() {
        let error_reply = br#"{"error": {"desc": "busy\u001b"}}"#.to_vec();
        let error = freeze_with(error_reply).await.expect_err("refused");
        assert_eq!(error.to_string(), "the guest agent refused: busy");
        freeze_with(b"{\"return\": 1}\n".to_vec()).await.expect("frozen");
    }

    #[test]
    fn only_valid_reachable_addresses_are_reported() {
        let reported =
            ["127.0.0.1", "192.0.2.7", "fe80::1", "\u{1b}[2J", "2001:db8::7", "169.254.0.1"];
        let ip_addresses = reported.map(|address| json!({ "ip-address": address }));
        let answer = json!([{ "ip-addresses": ip_addresses }, 7]);
        let found: Vec<_> = reachable_addresses(answer.as_array().expect("a list"))
            .iter()
            .map(IpAddr::to_string)
            .collect();
        assert_eq!(found, ["192.0.2.7", "2001:db8::7"]);
    }

    #[tokio::test]
    async fn oversized_reply_fails() {
        let long = format!("{{\"return\": \"{}\"}}\n", "x".repeat(2 << 20));
        freeze_with(long.into_bytes()).await.expect_err("is cut");
    }
}
