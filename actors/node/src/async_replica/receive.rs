//! Receives a round on the replica's node.

use std::sync::Arc;

use futures_util::FutureExt as _;
use gantry_link::{BulkError, BulkStream};
use gantry_runtime::System;
use gantry_storage::patch::{Patch, PatchLog, hash_blocks};
use gantry_wire::ErrorChain;

use super::protocol::{Connection, Request, Response, RoundHeader};
use crate::disk::io::{Failure, run_disk_io};
use crate::env::NodeEnv;
use crate::streams::accept;
use crate::transfers::{IncomingRound, StreamWork, Subject};

/// How many windows are written between flushes. With more, a flush could outlast the timeout of
/// the stream.
const UNFLUSHED_WINDOWS_MAX: u32 = 32;

pub(crate) fn accept_streams(system: &System, env: &Arc<NodeEnv>) -> Result<(), BulkError> {
    accept::<RoundHeader, _, _>(
        system,
        env,
        |env, peer, header| {
            env.transfers.read(|grants| grants.round(peer.node.into(), header.instance).map(drop))
        },
        |env, peer, RoundHeader { instance }, stream| {
            let peer = peer.node.into();
            let own_env = Arc::clone(env);
            env.transfers.serve(peer, move |grants| {
                let future = serve(own_env, grants.round(peer, instance)?, stream).boxed();
                Ok(StreamWork { subject: Subject::Replica(instance), writes_here: true, future })
            });
        },
    )
}

async fn serve(env: Arc<NodeEnv>, round: Arc<IncomingRound>, stream: BulkStream) {
    let mut connection = Connection::new(stream);
    let last = match receive(&env, round, &mut connection).await {
        Ok(redo_bytes) => Response::Durable { redo_bytes },
        Err(error) => Response::Failed(ErrorChain(&*error).to_string()),
    };
    if connection.send(&last).await.is_ok() {
        connection.close().await;
    }
}

/// Returns the length of the redo log, once all patches are durable.
async fn receive(
    env: &NodeEnv,
    round: Arc<IncomingRound>,
    connection: &mut Connection,
) -> Result<u64, Failure> {
    let mut writer = RoundWriter { round: Arc::clone(&round), log: None, n_unflushed: 0 };
    loop {
        match connection.receive().await? {
            Request::Compare { disk, window } => {
                let round = Arc::clone(&round);
                let hash = move || Ok(hash_blocks(&window, &round.disks.read(disk, &window)?));
                connection.send(&Response::Hashes(run_disk_io(env, hash).await?)).await?;
            }
            Request::Write(patches) => {
                writer = run_disk_io(env, move || writer.write(patches).map(|()| writer)).await?;
            }
            Request::End => return run_disk_io(env, move || writer.flush()).await,
        }
    }
}

/// Its methods block.
struct RoundWriter {
    round: Arc<IncomingRound>,
    /// Created by the first patch that needs it.
    log: Option<PatchLog>,
    n_unflushed: u32,
}

impl RoundWriter {
    fn write(&mut self, patches: Vec<Patch>) -> std::io::Result<()> {
        let IncomingRound { disks, logged, redo_log } = &*self.round;
        // A patch that cannot be applied would spoil the replica once it is in the log.
        disks.check(&patches)?;
        let (to_log, direct): (Vec<_>, Vec<_>) =
            patches.into_iter().partition(|patch| logged.contains(&patch.disk));
        disks.apply(&direct)?;
        if !to_log.is_empty() {
            let log = self.log.take().map_or_else(|| PatchLog::create(redo_log), Ok);
            log.and_then(|log| self.log.insert(log).append(&to_log)).map_err(|error| {
                std::io::Error::other(format!("could not write {}: {error}", redo_log.display()))
            })?;
        }
        self.n_unflushed += 1;
        if self.n_unflushed == UNFLUSHED_WINDOWS_MAX {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> std::io::Result<u64> {
        self.n_unflushed = 0;
        self.round.disks.flush()?;
        self.log.as_ref().map_or(Ok(0), PatchLog::flush)
    }
}
