//! The node's part of the test that file locks in the shared directory are visible to other nodes.
//!
//! Each node locks its own byte for a while, and then looks for the other nodes' locks. If two
//! nodes do this at about the same time, the later one must see the earlier one's lock.

use std::fs::File;
use std::path::Path;

use gantry_host::fs::file_locks;
use gantry_model::config::DiskTemplate;
use gantry_model::verify::{Code, HealthCheck, HealthReport, LockTest, Problem};
use gantry_storage::SharedMarker;

use crate::env::NodeEnv;

pub(super) async fn examine(env: &NodeEnv, check: &HealthCheck, findings: &mut HealthReport) {
    let code = Code::NodeSharedFileStoragePathUnusable;
    let shared = check.pools.iter().find(|(template, _)| *template == DiskTemplate::SharedFile);
    let Some((_, directory)) =
        shared.filter(|_| findings.problems.iter().all(|problem| problem.code != code))
    else {
        return;
    };
    let own_byte = LockTest::byte_of(env.node);
    let test = move |path: &Path| {
        // Open for writing, as QEMU does. NFS 4 delegates a file to readers, whose locks then stay
        // local.
        let file = File::options().read(true).write(true).open(path)?;
        file_locks::lock_byte_shared(&file, own_byte)?;
        Ok((file_locks::find_locked_bytes(&file)?, file))
    };
    let marker = SharedMarker::path_in(Path::new(directory));
    match env.run_path_io("lock a file in the shared directory", &marker, test).await {
        Ok((seen, file)) => {
            findings.lock_test = Some(LockTest { time: env.now(), seen });
            tokio::spawn(async move {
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
