//! A SAN backend for tests, whose node is the only one.

use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{CommandRunner, Pool};
use gantry_model::errors::Fault;
use gantry_model::ids::ClusterUuid;
use gantry_storage::{ClusterLock, SanStorage, SharedMetadata};
use uuid::Uuid;

struct UncontestedLock;

impl ClusterLock for UncontestedLock {
    fn acquire(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async { Ok(()) })
    }

    fn release(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async { Ok(()) })
    }
}

pub(crate) fn start(runner: Arc<dyn CommandRunner>, directory: &Path) -> Arc<SanStorage> {
    let cluster = ClusterUuid(Uuid::from_u128(1));
    let storage =
        Arc::new(SanStorage::new(runner, Arc::new(Pool), cluster, directory.join("lock")));
    let served = Arc::clone(&storage);
    #[expect(clippy::disallowed_methods, reason = "the task ends with the test")]
    tokio::spawn(async move { served.serve(Arc::new(UncontestedLock)).await });
    storage
}
