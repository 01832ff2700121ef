//! Asks guests how much memory they use. The size of QEMU's process does not show that: it includes
//! the guest's page cache, and never shrinks.

use std::time::Duration;

use futures_util::future::join_all;
use gantry_host::Meter;
use gantry_model::ids::InstanceUuid;

use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::balloon::{QomGetGuestStats, QomSetNumber};
use crate::kvm::qmp::machine::QomGet;

const BALLOON_PATH: &str = "/machine/peripheral/balloon0";

/// How often a guest's driver reports, in seconds. A lower value wakes idle guests more often.
const REPORT_INTERVAL_SECONDS: u64 = 10;

/// How long a measurement waits for one guest, which a job may be using. The measurements of the
/// other guests wait as long.
const GUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl KvmHypervisor {
    /// Omits the guests that have no balloon driver or do not answer.
    pub(in crate::kvm) async fn list_meters(&self) -> Vec<(InstanceUuid, Meter)> {
        let meters = self.known_instances().into_iter().map(|instance| async move {
            let meter = tokio::time::timeout(GUEST_TIMEOUT, self.query_meter(instance)).await;
            Some((instance, meter.ok()??))
        });
        join_all(meters).await.into_iter().flatten().collect()
    }

    async fn query_meter(&self, instance: InstanceUuid) -> Option<Meter> {
        let slot = self.slot(instance);
        let slot = slot.lock().await;
        let guest = slot.as_ref()?;
        // It is not part of a migration's stream. Setting it again has no effect.
        let interval = QomSetNumber {
            path: BALLOON_PATH,
            property: "guest-stats-polling-interval",
            value: REPORT_INTERVAL_SECONDS,
        };
        guest.execute(interval).await.ok()?;
        let query = QomGetGuestStats(QomGet { path: BALLOON_PATH, property: "guest-stats" });
        let memory_bytes = guest.execute(query).await.ok()?.used_bytes()?;
        Some(Meter::Guest { pid: guest.process().pid, memory_bytes })
    }
}
