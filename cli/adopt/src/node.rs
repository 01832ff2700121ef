//! What an adoption does on each node. Every request can be repeated.

mod gateway;
pub(crate) mod inspect;
mod scripts;

use std::path::Path;
use std::sync::Arc;

use gantry_daemon::{NodeFile, StateDir};
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_host::fs::durable::{self, FileLock};
use gantry_host::{PathList, RealRunner};
use gantry_hv::ganeti::{GanetiGuest, GanetiHost};
use gantry_model::config::Volume;
use gantry_model::ids::{ClusterUuid, JobId};
use gantry_model::names::NodeName;
use gantry_model::search_paths::DEFAULT_STATE_DIR;
use gantry_storage::{AllowedPaths, DrbdStorage, LvmStorage, SharedMarker};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;

use self::inspect::Inspection;
use crate::error::{AdoptError, failed_to};
use crate::ganeti::{self, run_program};
use crate::journal;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Several times the configuration of the largest Ganeti clusters.
const REQUEST_BYTES_MAX: u64 = 256 << 20;

/// A request outlives a command that is killed. This lock makes the next one wait for it.
const REQUEST_LOCK: &str = "/run/gantry-adopt.lock";

#[derive(Serialize, Deserialize)]
pub(crate) struct Envelope {
    version: String,
    cluster: ClusterUuid,
    request: Request,
}

impl Envelope {
    pub(crate) fn new(cluster: ClusterUuid, request: Request) -> Self {
        Self { version: VERSION.to_owned(), cluster, request }
    }
}

/// The steps on a node, in the order of an adoption and a hand-back.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Changes nothing. Answers with [`inspect::NodeSurvey`].
    Inspect(Inspection),
    /// Stops Ganeti's daemons, unless its master has changed since the check. `serial` is the
    /// serial number of its `config.data`.
    Silence {
        master: NodeName,
        serial: u64,
    },
    /// Records what Ganeti has left running, and copies its lists, users and keys.
    Prepare {
        guests: Vec<GanetiGuest>,
        replicas: Vec<Volume>,
    },
    /// Answers whether the node has joined.
    HasJoined,
    Join {
        token: String,
        address: String,
    },
    StartGantry,
    /// Fails unless Ganeti is installed.
    FindGaneti,
    /// Stops Gantry for good. Answers with a warning, if there is one.
    Leave {
        serial: u64,
        keeps_stage: bool,
    },
    /// `config` is only for master candidates.
    Configure {
        master: NodeName,
        config: Option<String>,
        last_job: JobId,
    },
    Revive,
    /// Ends the way back.
    Commit,
}

/// Answers the request on standard input.
pub(crate) async fn serve(ctx: &mut Context<'_>) -> Result<(), CommandError> {
    let mut bytes = Vec::new();
    (&mut ctx.io.stdin).take(REQUEST_BYTES_MAX).read_to_end(&mut bytes).await?;
    let answered = match serde_json::from_slice(&bytes) {
        Ok(envelope) => Box::pin(answer(envelope)).await,
        Err(error) => Err(failed_to(format!("read the request with Gantry {VERSION}"))(error)),
    };
    ctx.print_line(&json!(answered).to_string())
}

pub(crate) async fn answer(envelope: Envelope) -> Result<Value, AdoptError> {
    let Envelope { version, cluster, request } = envelope;
    if version != VERSION {
        return Err(AdoptError(format!("it has Gantry {VERSION}; install {version} on all nodes")));
    }
    let _lock = FileLock::acquire(Path::new(REQUEST_LOCK))
        .map_err(failed_to(format!("lock {REQUEST_LOCK}")))?;
    let joined = state_dir().load_node().map_err(failed_to("read Gantry's state directory"))?;
    if let Some(other) = joined.as_ref().filter(|file| file.cluster != cluster) {
        return Err(AdoptError(format!(
            "it is a node of the Gantry cluster {}",
            other.cluster_name
        )));
    }
    match request {
        Request::Inspect(inspection) => return Ok(json!(inspect::run(inspection).await?)),
        Request::Silence { master, serial } => {
            ganeti::require_master(&master)?;
            journal::write_serial(serial)?;
            ganeti::silence().await?;
        }
        Request::Prepare { guests, replicas } => prepare(&guests, &replicas)?,
        Request::HasJoined => return Ok(json!(joined.is_some())),
        Request::Join { token, address } => {
            let token = token.parse().map_err(failed_to("read the join token"))?;
            gantry_daemon::join(&state_dir(), &token, address, false)
                .await
                .map_err(failed_to("join"))?;
        }
        Request::StartGantry => {
            run_program(&["systemctl", "enable", "--now", "gantry"]).await?;
        }
        Request::FindGaneti => {
            ganeti_host().list_guests(&[]).await.map_err(failed_to("find Ganeti"))?;
        }
        Request::Leave { serial, .. } if journal::read_serial()? > Some(serial) => {
            return Err(AdoptError(
                "it has been adopted again since this hand-back began".to_owned(),
            ));
        }
        Request::Leave { keeps_stage, .. } => {
            let warning = leave(cluster, joined).await?;
            if !keeps_stage {
                journal::remove_stage()?;
            }
            return Ok(json!(warning));
        }
        // Once Ganeti runs again, its own configuration is the newer one.
        Request::Configure { .. } if !ganeti::is_silenced() => {}
        Request::Configure { master, config, last_job } => {
            ganeti::set_master(&master)?;
            config.iter().try_for_each(|text| ganeti::install_config(text, last_job))?;
        }
        Request::Revive => ganeti::revive().await?,
        Request::Commit => {
            journal::remove_stage()?;
            ganeti::retire_config()?;
        }
    }
    Ok(Value::Null)
}

/// The directory of the service. A machine has one Ganeti, so there can be no other.
pub(crate) fn state_dir() -> StateDir {
    StateDir::new(DEFAULT_STATE_DIR)
}

pub(crate) fn ganeti_host() -> GanetiHost {
    GanetiHost::new(state_dir().path())
}

fn lvm() -> LvmStorage {
    LvmStorage::new(Arc::new(RealRunner))
}

fn drbd() -> DrbdStorage {
    DrbdStorage::new(Arc::new(RealRunner), Arc::new(lvm()))
}

fn prepare(guests: &[GanetiGuest], replicas: &[Volume]) -> Result<(), AdoptError> {
    let state_dir = state_dir();
    state_dir.create().map_err(failed_to("create Gantry's state directory"))?;
    ganeti_host().register(guests).map_err(failed_to("record Ganeti's guests"))?;
    for replica in replicas {
        drbd().claim_ganeti_replica(replica).map_err(failed_to("record Ganeti's replicas"))?;
    }
    let list = state_dir.storage_paths_file();
    let copy = || {
        let allowed = PathList::new(ganeti::STORAGE_PATHS).read()?.unwrap_or_default();
        let existing =
            String::from_utf8_lossy(&durable::read(&list)?.unwrap_or_default()).into_owned();
        let text = AllowedPaths::render(&existing, allowed.iter().filter_map(|path| path.to_str()));
        durable::write(&list, text.as_bytes())
    };
    copy().map_err(failed_to(format!("copy {}", ganeti::STORAGE_PATHS)))?;
    gateway::copy_files()
}

async fn leave(
    cluster: ClusterUuid,
    joined: Option<NodeFile>,
) -> Result<Option<String>, AdoptError> {
    let state_dir = state_dir();
    if joined.is_none() && !ganeti_host().is_adopted() {
        return Ok(None);
    }
    run_program(&["systemctl", "disable", "--now", "gantry-gateway", "gantry"]).await?;
    let _lock = state_dir.lock().map_err(failed_to("stop Gantry's daemon"))?;
    drbd().release_ganeti_replicas().await.map_err(failed_to("give DRBD back"))?;
    if let Some(file) = joined {
        let _absent = SharedMarker::new(cluster).remove(file.shared_file_storage_dir.as_ref());
    }
    let warning = gateway::remove_files()?;
    let aside = state_dir.retire(cluster).map_err(failed_to("move Gantry's state aside"))?;
    // It has the epochs of guests, which would be ahead of those of a later adoption.
    let run_dir = state_dir.run_dir();
    if run_dir.exists() {
        let target = aside.join(format!("run-{}", uuid::Uuid::new_v4()));
        durable::rename(&run_dir, &target)
            .map_err(failed_to(format!("move {}", run_dir.display())))?;
    }
    Ok(warning)
}
