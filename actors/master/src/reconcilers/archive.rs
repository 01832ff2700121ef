//! Archives old jobs.

use std::time::Duration;

use gantry_model::messages::AutoArchived;
use gantry_model::units::Millis;

use super::Duty;
use crate::cluster::archive::auto_archive;
use crate::context::MasterContext;

/// How often old jobs are looked for: as often as Ganeti's watcher runs. Lower makes an entry for
/// every few jobs, higher keeps them that much longer.
const ARCHIVE_EVERY: Duration = Duration::from_secs(300);

/// Age from its end at which a job is archived by itself (row S228: 6 hours). Lower hides last
/// night's jobs from lists, higher makes lists and snapshots longer.
const ARCHIVE_AFTER: Millis = Millis(6 * 3600 * 1000);

pub(super) struct Archiver(pub(super) MasterContext);

impl Duty for Archiver {
    async fn round(&mut self) {
        tokio::time::sleep(ARCHIVE_EVERY).await;
        match auto_archive(self.0.clone(), Some(ARCHIVE_AFTER)).await {
            Ok(AutoArchived { archived: 0, .. }) => {}
            Ok(AutoArchived { archived, left }) => {
                tracing::info!(archived, left, "old jobs archived");
            }
            Err(fault) => {
                tracing::warn!(fault = fault.one_line(), "old jobs were not archived");
            }
        }
    }
}
