//! The node that keeps an export: its calls, and which other node may read or write its dumps.

pub(crate) mod capture;
pub(crate) mod cross_cluster;
pub(crate) mod dump;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::names::InstanceName;
use gantry_model::rpc::calls::{CallOutcome, NodeExport, Recovery};
use gantry_model::rpc::facts::Fact;
use gantry_runtime::BulkKind;
use gantry_wire::{Access, ErrorChain};
use serde::{Deserialize, Serialize};

use super::CallHandler;
use super::disk::again;
use super::disk::transfer::{Failure, on_thread};
use crate::env::{NodeEnv, pool_fault};
use crate::storage::exports::Exports;

/// Which dump a stream carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DumpFile {
    pub(super) instance: InstanceUuid,
    pub(super) file: String,
    pub(super) is_written: bool,
    pub(super) compression: u8,
}

impl BulkKind for DumpFile {
    const KIND: &'static str = "dump";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

#[derive(Clone)]
pub(crate) enum Grant {
    Write(InstanceName),
    Read { path: String, stamp: u64 },
}

/// A peer has no [`Grant`] for the dump that it wants to read or write.
#[derive(Debug, thiserror::Error)]
#[error("the node of the export does not expect this dump; its daemon may have restarted")]
pub(crate) struct NotGranted;

/// They end with the daemon; the job then fails.
#[derive(Default)]
pub(crate) struct Grants(Mutex<BTreeMap<InstanceUuid, (NodeUuid, Grant)>>);

impl Grants {
    fn all(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, (NodeUuid, Grant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn check(&self, peer: NodeUuid, dump: &DumpFile) -> Result<Grant, NotGranted> {
        let found = self.all().get(&dump.instance).cloned().filter(|(node, grant)| {
            *node == peer && matches!(grant, Grant::Write(_)) == dump.is_written
        });
        found.map(|(_, grant)| grant).ok_or(NotGranted)
    }
}

pub(super) async fn open(env: &NodeEnv, peer: NodeUuid, dump: &DumpFile) -> Result<File, Failure> {
    let (grant, file) = (env.grants.check(peer, dump)?, dump.file.clone());
    let exports = Exports::of(&env.state_dir);
    let open = move || match grant {
        Grant::Write(name) => exports.create_dump(&name, &file),
        Grant::Read { path, stamp } => exports.open_dump(&path, stamp, &file),
    };
    on_thread(env, open).await
}

/// Lists the exports, or reads the one in `path`.
pub(crate) async fn look(env: &NodeEnv, path: Option<String>) -> Result<Fact, Fault> {
    let (exports, attempted) = (Exports::of(&env.state_dir), "read the exports");
    let look = move || match path {
        Some(path) => exports.find(&path).map(|found| Fact::Export(found.map(Box::new))),
        None => exports.list().map(Fact::Exports),
    };
    let found = env.quick(attempted, look).await.map_err(|error| pool_fault(&error, attempted))?;
    Ok(found.unwrap_or_else(|error| Fact::No { reason: error.to_string() }))
}

/// Returns lines for the job's log.
fn change(exports: &Exports, call: &NodeExport) -> io::Result<Vec<String>> {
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
        NodeExport::Offer { .. } | NodeExport::OfferAbroad { .. } | NodeExport::Withdraw { .. } => {
        }
    }
    Ok(Vec::new())
}

impl CallHandler for NodeExport {
    fn act<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        match self.clone() {
            Self::Begin { name, instance, from } => {
                env.grants.all().insert(instance, (from, Grant::Write(name)));
            }
            Self::Offer { path, stamp, instance, to } => {
                env.grants.all().insert(instance, (to, Grant::Read { path, stamp }));
            }
            Self::OfferAbroad { instance, secret, config, disks } => {
                env.abroad.add(instance, &secret, (*config, disks));
            }
            Self::Finish { instance, .. }
            | Self::Abandon { instance, .. }
            | Self::Withdraw { instance } => {
                env.grants.all().remove(&instance);
                env.abroad.withdraw(instance);
            }
            Self::Remove { .. } => {}
        }
        let (exports, call) = (Exports::of(&env.state_dir), self.clone());
        let failed = |error: Failure| {
            Fault::new(FaultCode::EnvironmentError, ErrorChain(&*error).to_string())
                .within("change the directory of exports")
        };
        on_thread(env, move || change(&exports, &call))
            .map(move |done| done.map(CallOutcome::with_notes).map_err(failed))
            .boxed()
    }

    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        again()
    }
}
