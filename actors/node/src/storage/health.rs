//! A backend's health: what the node reports about it, and its part of `gnt-cluster verify`.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::DiskTemplate;
use gantry_model::verify::{Code, HealthReport, Problem};
use gantry_runtime::Context;
use gantry_storage::Storage as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::StorageActor;

/// How long `verify` warns of a panic. A shorter time could hide it from the operator; a longer one
/// would keep warning of a backend that works.
const PANIC_REPORTED_FOR: Duration = Duration::from_secs(60 * 60);

/// A check of the backend's pools and disks that has not started yet.
pub(super) type PendingCheck = BoxFuture<'static, HealthReport>;

/// The health checks of one backend. They run one at a time, because a check of a hung mount never
/// ends, and each further one would block another thread.
#[derive(Default)]
pub(super) struct HealthChecks {
    is_running: bool,
    waiting: VecDeque<(PendingCheck, oneshot::Sender<HealthReport>)>,
}

/// The finding for a backend that does not answer. `details` may change without making it a new
/// finding.
pub(crate) fn unresponsive_problem(template: DiskTemplate, details: &str) -> Problem {
    let fix = format!("{details}; check its servers, mounts and devices");
    Problem::new(Code::NodeSetup, format!("storage {template} does not answer"), fix)
}

impl StorageActor {
    /// What is wrong with the backend as a whole. This asks the backend nothing.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let template = self.storage.template();
        let now = Instant::now();
        let inherited = self.inherited.lock();
        let mut problems = Vec::new();
        if let Some(details) = inherited.queue.describe_silence(now) {
            problems.push(unresponsive_problem(template, &details));
        }
        if let Some(panics) = inherited.queue.panics()
            && now.saturating_duration_since(panics.last_at) < PANIC_REPORTED_FOR
        {
            let text = format!("storage {template} has panicked");
            let fix = format!(
                "report this bug with the node's log: {} panic(s), the last one with {:?}",
                panics.count, panics.last_message
            );
            problems.push(Problem::new(Code::NodeSetup, text, fix).error_if(false));
        }
        problems
    }

    /// Checks the backend's pools and disks. Drops `reply` if an earlier check hangs.
    pub(super) fn check_health(
        &mut self,
        check: PendingCheck,
        reply: oneshot::Sender<HealthReport>,
        ctx: &mut Context<Self>,
    ) {
        if self.health_checks.is_running
            && self.inherited.lock().queue.is_stuck_in_background(Instant::now())
        {
            return;
        }
        self.health_checks.waiting.push_back((check, reply));
        self.start_health_check(ctx);
    }

    fn start_health_check(&mut self, ctx: &mut Context<Self>) {
        self.health_checks.waiting.retain(|(_, reply)| !reply.is_closed());
        if self.health_checks.is_running {
            return;
        }
        let Some((check, reply)) = self.health_checks.waiting.pop_front() else { return };
        self.health_checks.is_running = true;
        ctx.spawn_then(check, move |actor, findings, ctx| {
            let _unwanted = reply.send(findings);
            actor.health_checks.is_running = false;
            actor.start_health_check(ctx);
        });
    }
}
