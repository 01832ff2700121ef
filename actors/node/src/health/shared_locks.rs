//! The node's part of the test that file locks in the shared directory are visible to other nodes.
//!
//! Each node locks its own byte for a while, and then looks for the other nodes' locks. If two
//! nodes do this at about the same time, the later one must see the earlier one's lock.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use gantry_host::fs::file_locks;
use gantry_model::config::DiskTemplate;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::verify::{Code, HealthCheck, HealthReport, LockTest, Problem};
use gantry_storage::{SharedMarker, StorageError};

use crate::env::NodeEnv;
use crate::faults::disk_fault;

pub(super) async fn examine(env: &NodeEnv, check: &HealthCheck, findings: &mut HealthReport) {
    let code = Code::NodeSharedFileStoragePathUnusable;
    let shared = check.pools.iter().find(|pool| pool.template() == DiskTemplate::SharedFile);
    let Some(pool) =
        shared.filter(|_| findings.problems.iter().all(|problem| problem.code != code))
    else {
        return;
    };
    match lock_marker(env, Path::new(pool.name())).await {
        Ok((seen, file)) => {
            findings.lock_test = Some(LockTest { time: env.now(), seen });
            gantry_tasks::spawn_once(async move {
                tokio::time::sleep(LockTest::HOLD_DURATION).await;
                // Closing the file blocks on the file server.
                tokio::task::spawn_blocking(move || drop(file));
            });
        }
        Err(fault) => {
            findings.problems.push(Problem::new(code, fault.one_line(), LockTest::FIX.to_owned()));
        }
    }
}

/// Locks this node's byte of the marker. Returns the bytes that others have locked, and the file.
async fn lock_marker(env: &NodeEnv, directory: &Path) -> Result<(BTreeSet<u32>, File), Fault> {
    let attempted = "lock a file in the shared directory";
    let own_byte = LockTest::byte_of(env.node);
    let marker = SharedMarker::path_in(directory);
    let test = move || -> std::io::Result<_> {
        // Open for writing, as QEMU does. NFS 4 delegates a file to readers, whose locks then stay
        // local.
        let file = File::options().read(true).write(true).open(marker)?;
        file_locks::lock_byte_shared(&file, own_byte)?;
        Ok((file_locks::find_locked_bytes(&file)?, file))
    };
    let to_fault = |error: StorageError| disk_fault(&error, attempted);
    let storage = env.storage_actors.for_background(DiskTemplate::SharedFile).map_err(to_fault)?;
    let locked = storage.run_io(attempted, None, test).await.map_err(to_fault)?;
    locked.map_err(|error| Fault::from_error(FaultCode::EnvironmentError, attempted, &error))
}
