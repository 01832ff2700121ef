//! Handlers on the node that stores an export: its calls, and access to its dumps by other nodes.

pub(crate) mod capture;
pub(crate) mod cross_cluster;
mod directory;
pub(crate) mod dump;

use std::fs::File;
use std::io;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_link::BulkError;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::rpc::calls::{CallOutcome, NodeExport, Recovery};
use gantry_model::rpc::facts::Fact;
use gantry_runtime::System;
use gantry_wire::ErrorChain;

use self::cross_cluster::CrossClusterRequest;
use self::directory::Exports;
use super::disk::recover_by_repeating;
use crate::calls::CallHandler;
use crate::disk::io::{Failure, run_disk_io};
use crate::env::{NodeEnv, pool_fault};
use crate::services::handle::ActorError;
use crate::streams::accept;
use crate::transfers::{
    CrossClusterOffer, DumpAccess, DumpFile, Grant, StreamWork, Subject, Transfers,
};

pub(super) async fn open(env: &NodeEnv, peer: NodeUuid, dump: &DumpFile) -> Result<File, Failure> {
    let access = env.transfers.read(|grants| grants.dump_access(peer, dump))?;
    let file = dump.file.clone();
    let exports = Exports::new(&env.state_dir);
    let open = move || match access {
        DumpAccess::Write(name) => exports.create_dump(&name, &file),
        DumpAccess::Read { path, stamp } => exports.open_dump(&path, stamp, &file),
    };
    run_disk_io(env, open).await
}

/// Lists the exports, or reads the one in `path`.
pub(crate) async fn query_exports(env: &NodeEnv, path: Option<String>) -> Result<Fact, Fault> {
    let exports = Exports::new(&env.state_dir);
    let attempted = "read the exports";
    let read = move || match path {
        Some(path) => exports.find(&path).map(|export| Fact::Export(export.map(Box::new))),
        None => exports.list().map(Fact::Exports),
    };
    let result = env
        .run_on_remote_file(attempted, read)
        .await
        .map_err(|error| pool_fault(&error, attempted))?;
    Ok(result.unwrap_or_else(|error| Fact::No { reason: error.to_string() }))
}

/// Applies the call to the export directory. Returns lines for the job's log.
fn apply_export_call(exports: &Exports, call: &NodeExport) -> io::Result<Vec<String>> {
    match call {
        NodeExport::Begin { name, .. } => exports.begin(name)?,
        NodeExport::Finish { name, config, .. } => {
            return Ok(vec![format!(
                "The export is in {}",
                exports.finish(name, config)?.display()
            )]);
        }
        NodeExport::Abandon { name, .. } => exports.abandon(name)?,
        NodeExport::Remove { name, except } => exports.remove(name, except.as_deref())?,
        NodeExport::Resume { .. }
        | NodeExport::Offer { .. }
        | NodeExport::OfferCrossCluster { .. }
        | NodeExport::Withdraw { .. } => {}
    }
    Ok(Vec::new())
}

/// Grants or revokes the access of other nodes and clusters.
async fn change_grants(transfers: &Transfers, call: NodeExport) -> Result<(), ActorError> {
    match call {
        NodeExport::Begin { name, instance, from }
        | NodeExport::Resume { name, instance, from } => {
            let access = DumpAccess::Write(name);
            transfers.grant(Grant::Dumps { instance, to: from, access }).await
        }
        NodeExport::Offer { path, stamp, instance, to } => {
            let access = DumpAccess::Read { path, stamp };
            transfers.grant(Grant::Dumps { instance, to, access }).await
        }
        NodeExport::OfferCrossCluster { instance, secret, config, disks } => {
            match CrossClusterOffer::new(instance, &secret, *config, disks) {
                Some(offer) => transfers.grant(Grant::CrossCluster(Arc::new(offer))).await,
                None => Ok(()),
            }
        }
        NodeExport::Finish { instance, .. }
        | NodeExport::Abandon { instance, .. }
        | NodeExport::Withdraw { instance } => {
            transfers.revoke(Subject::Dumps(instance)).await?;
            transfers.revoke(Subject::CrossCluster(instance)).await
        }
        NodeExport::Remove { .. } => Ok(()),
    }
}

impl CallHandler for NodeExport {
    type Env = NodeEnv;

    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let changed = change_grants(&env.transfers, self.clone()).await;
            changed.map_err(|error| error.to_fault("change who may use an export"))?;
            let exports = Exports::new(&env.state_dir);
            let call = self.clone();
            let applied = run_disk_io(env, move || apply_export_call(&exports, &call)).await;
            applied.map(CallOutcome::with_notes).map_err(|error| {
                Fault::new(FaultCode::EnvironmentError, ErrorChain(&*error).to_string())
                    .context("change the directory of exports")
            })
        }
        .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        recover_by_repeating()
    }
}

/// Serves dumps to other nodes, and instances to other clusters.
pub(crate) fn accept_streams(system: &System, env: &Arc<NodeEnv>) -> Result<(), BulkError> {
    accept::<DumpFile, _, _>(
        system,
        env,
        |env, peer, dump| env.transfers.read(|grants| grants.dump_access(peer.node.into(), dump)),
        |env, peer, dump, stream| {
            let peer = peer.node.into();
            let own_env = Arc::clone(env);
            env.transfers.serve(peer, move |grants| {
                let subject = Subject::Dumps(dump.instance);
                let writes_here = matches!(grants.dump_access(peer, &dump)?, DumpAccess::Write(_));
                let future = dump::serve(own_env, peer, dump, stream).boxed();
                Ok(StreamWork { subject, writes_here, future })
            });
        },
    )?;
    accept::<CrossClusterRequest, _, _>(
        system,
        env,
        |env, _, request| env.transfers.read(|grants| grants.offer(&request.secret)),
        |env, peer, request, stream| {
            let own_env = Arc::clone(env);
            env.transfers.serve(peer.node.into(), move |grants| {
                let subject = Subject::CrossCluster(grants.offer(&request.secret)?.instance);
                let future = cross_cluster::serve(own_env, request, stream).boxed();
                Ok(StreamWork { subject, writes_here: false, future })
            });
        },
    )
}
