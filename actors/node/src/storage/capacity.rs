//! Measures a backend's pools and disks for the node's reports, without waiting for a hung backend.

use std::time::Duration;

use gantry_model::config::disks::DiskProblem;
use gantry_model::ids::DiskUuid;
use gantry_model::rpc::report::PoolReport;
use gantry_model::verify::Problem;
use gantry_runtime::{Context, TimerHandle};
use gantry_storage::{PoolSpace, Storage as _};
use gantry_wire::ErrorChain;
use tokio::sync::oneshot;

use super::{GuardedStorage, StorageActor};

/// How long a measurement is waited for. Afterwards the previous figures are used until it ends, so
/// a hanging backend delays other jobs only once. A shorter time would place instances by stale
/// figures whenever LVM is busy.
pub(super) const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// One backend's part of the node's report.
#[derive(Clone, Debug, Default)]
pub(super) struct BackendStatus {
    pub(super) pools: Vec<PoolReport>,
    pub(super) disk_problems: Vec<(DiskUuid, DiskProblem)>,
    /// What is wrong with the backend as a whole.
    pub(super) problems: Vec<Problem>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    Measuring,
    /// The measurement has exceeded [`MEASUREMENT_TIMEOUT`].
    Overdue,
}

/// The latest figures, and the requests that wait for new ones. One measurement runs at a time.
#[derive(Default)]
pub(super) struct Capacity {
    latest: BackendStatus,
    phase: Phase,
    timer: Option<TimerHandle>,
    /// The requests that the running measurement answers.
    current_requests: Vec<oneshot::Sender<BackendStatus>>,
    /// Later requests. The running measurement may have missed a disk that was just created.
    next_requests: Vec<oneshot::Sender<BackendStatus>>,
}

impl StorageActor {
    /// Answers with new figures if the backend provides them in time, and else with the latest.
    pub(super) fn request_status(
        &mut self,
        reply: oneshot::Sender<BackendStatus>,
        ctx: &mut Context<Self>,
    ) {
        if self.capacity.phase == Phase::Overdue {
            return self.send_status(vec![reply]);
        }
        self.capacity.next_requests.push(reply);
        if self.capacity.phase == Phase::Idle {
            self.begin_measurement(ctx);
        }
    }

    fn begin_measurement(&mut self, ctx: &mut Context<Self>) {
        self.capacity.phase = Phase::Measuring;
        self.capacity.current_requests = std::mem::take(&mut self.capacity.next_requests);
        self.capacity.timer = Some(ctx.after(MEASUREMENT_TIMEOUT, |actor, _| {
            actor.capacity.phase = Phase::Overdue;
            let mut requests = std::mem::take(&mut actor.capacity.current_requests);
            requests.append(&mut actor.capacity.next_requests);
            actor.send_status(requests);
        }));
        ctx.spawn_then(measure(self.storage.clone()), |actor, status, ctx| {
            actor.capacity.latest = status;
            actor.capacity.phase = Phase::Idle;
            actor.capacity.timer = None;
            let requests = std::mem::take(&mut actor.capacity.current_requests);
            actor.send_status(requests);
            if !actor.capacity.next_requests.is_empty() {
                actor.begin_measurement(ctx);
            }
        });
    }

    fn send_status(&self, requests: Vec<oneshot::Sender<BackendStatus>>) {
        let status = BackendStatus { problems: self.problems(), ..self.capacity.latest.clone() };
        for reply in requests {
            let _unwanted = reply.send(status.clone());
        }
    }
}

/// Asks the backend for its figures. What it cannot measure is left out, to keep the rest.
async fn measure(storage: GuardedStorage) -> BackendStatus {
    let template = storage.template();
    let mut status = BackendStatus::default();
    match storage.list_pools().await {
        Ok(pools) => {
            for (name, PoolSpace { total, free, spindles }) in pools {
                status.pools.push(PoolReport { template, name, total, free, spindles });
            }
        }
        Err(error) => {
            let error = ErrorChain(&error);
            tracing::warn!(%template, %error, "the space for disks could not be measured");
        }
    }
    match storage.list_disk_problems().await {
        Ok(disk_problems) => status.disk_problems = disk_problems,
        Err(error) => {
            let error = ErrorChain(&error);
            tracing::warn!(%template, %error, "the health of disks could not be checked");
        }
    }
    status
}
