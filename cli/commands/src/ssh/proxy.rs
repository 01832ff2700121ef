//! Copies between standard input and output and a port of a guest.

use std::io::Write as _;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::names::InstanceName;
use gantry_model::units::Millis;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

use super::target::explain;
use crate::instance::console::find_instance;

/// How long each of the guest's addresses is tried.
const CONNECT_TIMEOUT: Millis = Millis(10_000);

/// How long one read waits for output. Each read also keeps the connection open.
const READ_WAIT: Millis = Millis(20_000);

/// The most that one message carries. With less, a copy needs more round trips.
const CHUNK_BYTES: usize = 256 * 1024;

pub(super) async fn run(
    ctx: &mut Context<'_>,
    name: &InstanceName,
    port: u16,
) -> Result<(), CommandError> {
    let instance = find_instance(ctx, name).await?;
    let client = ctx.client().await?;
    let connected = client.connect_to_guest(instance, port, CONNECT_TIMEOUT).await;
    let tunnel = connected.map_err(|error| explain(error, name))?;

    // Writing blocks while ssh is busy. On this thread, that would stop the other direction too.
    let mut stdout = std::mem::replace(&mut ctx.io.stdout, Box::new(std::io::sink()));
    let (sender, mut chunks) = mpsc::channel::<Vec<u8>>(4);
    let writer = tokio::task::spawn_blocking(move || {
        while let Some(bytes) = chunks.blocking_recv() {
            stdout.write_all(&bytes)?;
            stdout.flush()?;
        }
        std::io::Result::Ok(())
    });
    let output = async {
        loop {
            let chunk = client.read_tunnel(tunnel, READ_WAIT).await?;
            if sender.send(chunk.bytes).await.is_err() || chunk.closed {
                return Ok(());
            }
        }
    };
    let input = async {
        loop {
            let mut bytes = Vec::with_capacity(CHUNK_BYTES);
            if ctx.io.stdin.read_buf(&mut bytes).await? == 0 {
                return Ok(());
            }
            client.write_tunnel(tunnel, bytes).await?;
        }
    };
    let result: Result<(), CommandError> = tokio::select! {
        biased;
        result = output => result,
        result = input => result,
    };
    // The node also closes a connection that nobody reads.
    let _best_effort = client.write_tunnel(tunnel, Vec::new()).await;
    drop(sender);
    writer.await.map_err(CommandError::failure)??;
    result
}
