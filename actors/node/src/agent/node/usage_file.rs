//! Keeps the history of usage across restarts of the daemon. Losing it only shortens graphs, so a
//! failure is logged and nothing else.

use std::io;

use gantry_host::fs::durable;

use crate::env::NodeEnv;
use crate::reports::usage::{SavedUsage, UsageRecorder};

const USAGE_FILE: &str = "usage";

pub(super) async fn load(env: &NodeEnv) -> UsageRecorder {
    let path = env.state_dir.join(USAGE_FILE);
    let read = move || match durable::read(&path)? {
        Some(bytes) => {
            gantry_wire::decode(&bytes).map(UsageRecorder::from_saved).map_err(io::Error::other)
        }
        None => Ok(UsageRecorder::default()),
    };
    let loaded = env.run_on_disk_pool("read the history of usage", read).await;
    loaded.map_err(io::Error::other).flatten().unwrap_or_else(|error| {
        tracing::warn!(%error, "the history of usage cannot be read, so graphs begin now");
        UsageRecorder::default()
    })
}

pub(super) async fn save(env: &NodeEnv, usage: SavedUsage) {
    let path = env.state_dir.join(USAGE_FILE);
    let write =
        move || durable::write(&path, &gantry_wire::encode(&usage).map_err(io::Error::other)?);
    let saved = env.run_on_disk_pool("save the history of usage", write).await;
    if let Err(error) = saved.map_err(io::Error::other).flatten() {
        tracing::info!(%error, "the history of usage was not saved");
    }
}
