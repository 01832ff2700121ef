//! Serial and VNC consoles over WebSocket.
//!
//! Binary frames carry the data. The first frame is a JSON object as text. It contains `error` on
//! failure, or `password` for a display with `one_time_password`.

use std::pin::pin;
use std::time::Duration;

use axum::extract::ws::{Message, WebSocket};
use futures_util::{SinkExt as _, StreamExt as _};
use gantry_client::{ATTEMPT_TIMEOUT, Client};
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{ConnectDisplay, ConsoleChunk, TunnelId};
use gantry_model::rpc::calls::instance_path;
use gantry_model::units::Millis;
use serde_json::{Value, json};

use crate::auth::RECHECK_INTERVAL;
use crate::auth::rights::Right;
use crate::call::{Call, authorize};
use crate::response::{ApiError, ApiResult};

/// After this long without output, a ping keeps proxies from closing the connection.
const PING_INTERVAL_MS: u64 = 20_000;

/// Size limit for a frame from the client. Large frames come from pasted text.
const FRAME_BYTES_MAX: usize = 256 * 1024;

/// The maximum amount of input that a node accepts in one message.
const INPUT_BYTES_MAX: usize = 16 * 1024;

/// A serial console, or a connection to a display.
struct Console {
    client: Client,
    instance: InstanceUuid,
    display: Option<TunnelId>,
}

impl Console {
    async fn read(&self, offset: u64) -> ApiResult<ConsoleChunk> {
        let Self { client, instance, .. } = self;
        let wait = Duration::from_millis(PING_INTERVAL_MS);
        let Some(tunnel) = self.display else {
            return Ok(client.read_console(*instance, offset, wait).await?);
        };
        Ok(client.read_tunnel(tunnel, Millis(PING_INTERVAL_MS)).await?)
    }

    async fn write(&self, bytes: Vec<u8>) -> ApiResult<()> {
        let Self { client, instance, .. } = self;
        let Some(tunnel) = self.display else {
            return Ok(client.write_console(*instance, bytes).await?);
        };
        Ok(client.write_tunnel(tunnel, bytes).await?)
    }
}

pub(crate) async fn open_serial(call: Call) -> ApiResult {
    open(call, false).await
}

pub(crate) async fn open_display(call: Call) -> ApiResult {
    open(call, true).await
}

async fn open(mut call: Call, is_display: bool) -> ApiResult {
    let upgrade =
        call.upgrade.take().ok_or_else(|| ApiError::bad_request("this needs a WebSocket"))?;
    let permit = call.gateway.access.acquire_stream_permit(&call.caller)?;
    let instance = call.client.find_instance_uuid(call.key()).await?;
    call.run_audited(json!("console"), async { Ok(json!("opened")) }).await?;
    let upgrade = upgrade.max_message_size(FRAME_BYTES_MAX).max_frame_size(FRAME_BYTES_MAX);
    Ok(upgrade.on_upgrade(move |mut socket| async move {
        let _permit = permit;
        let mut line = Console { client: call.client.clone(), instance, display: None };
        let result = relay(&call, &mut line, is_display, &mut socket).await;
        if line.display.is_some() {
            let _best_effort = line.write(Vec::new()).await;
        }
        let close = async {
            if let Err(error) = result {
                socket.send(text_frame(&json!({ "error": error.text }))).await?;
            }
            socket.close().await
        };
        let _best_effort = tokio::time::timeout(RECHECK_INTERVAL, close).await;
    }))
}

fn text_frame(value: &Value) -> Message {
    Message::text(value.to_string())
}

async fn check_right(call: &Call, line: &Console) -> ApiResult<()> {
    let caller = call.gateway.access.revalidate(&call.caller).await?;
    if !caller.rights.has(Right::Operate) {
        authorize(&call.client, &caller, &line.instance.to_string(), Right::Operate).await?;
    }
    Ok(())
}

/// Relays data until the guest or the client closes the console, or the user loses access.
async fn relay(
    call: &Call,
    line: &mut Console,
    is_display: bool,
    socket: &mut WebSocket,
) -> ApiResult<()> {
    check_right(call, line).await?;
    let mut hello = json!({});
    if is_display {
        let path = instance_path(line.instance);
        let opened = line.client.ask(&path, &ConnectDisplay {}, ATTEMPT_TIMEOUT).await??;
        line.display = Some(opened.tunnel);
        hello["password"] = json!(opened.ticket.map(|ticket| ticket.password));
    }
    let line = &*line;
    let (mut sink, mut source) = socket.split();
    let output = async {
        let mut offset = 0;
        let mut message = text_frame(&hello);
        while sink.send(message).await.is_ok() {
            let chunk = line.read(offset).await?;
            offset = chunk.offset + chunk.bytes.len() as u64;
            message = if !chunk.bytes.is_empty() {
                Message::binary(chunk.bytes)
            } else if chunk.closed {
                return Err(ApiError::unavailable("the guest has ended"));
            } else {
                Message::Ping(Default::default())
            };
        }
        Ok(())
    };
    let input = async {
        while let Some(Ok(message)) = source.next().await {
            if matches!(message, Message::Binary(_) | Message::Text(_)) {
                for bytes in message.into_data().chunks(INPUT_BYTES_MAX) {
                    line.write(bytes.to_vec()).await?;
                }
            }
        }
        Ok(())
    };
    let mut input = pin!(input);
    let mut output = pin!(output);
    loop {
        tokio::select! {
            biased;
            () = tokio::time::sleep(RECHECK_INTERVAL) => {}
            result = &mut input => return result,
            result = &mut output => return result,
        }
        // Relaying pauses during the check, which is slow if the master or OIDC provider is down.
        check_right(call, line).await?;
    }
}
