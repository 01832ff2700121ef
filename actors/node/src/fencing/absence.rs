//! Tells the master that this node is about to fall silent, so that it is not fenced for that.

use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_model::errors::Fault;
use gantry_model::fencing::AbsenceKind;
use gantry_model::messages::{AbsenceAck, AnnounceAbsence, cluster_path};
use gantry_runtime::System;
use tokio::time::Instant;

use super::NodeFencing;
use crate::env::NodeEnv;

/// How long a shutdown waits for guests to migrate away. The remaining ones still need time to shut
/// down before systemd forces the reboot, after 30 minutes.
pub const MIGRATIONS_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// How long to wait for anything else: a master, or the release of leases. A lower value does not
/// outlast an election; twice this must fit into the stop timeout of the service.
const MASTER_TIMEOUT: Duration = Duration::from_secs(8);

/// The timeout of one request. With a higher value, a dead master would use up all the time.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a voter stays after the last lease was released. A node that has missed that answer
/// asks again within this time, and needs the majority for it.
const RELEASE_GRACE: Duration = Duration::from_secs(5);

const REPEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Returns when the node may go, or when the master has not allowed that in time.
pub(crate) async fn announce(system: &System, fencing: &NodeFencing, kind: AbsenceKind) {
    let env = &fencing.env;
    match kind {
        AbsenceKind::Shutdown => {
            wait_until_ready(system, env, kind).await;
            fencing.is_host_shutting_down.store(true, Ordering::Release);
        }
        AbsenceKind::DaemonStop => {
            let may_be_fenced =
                fencing.is_monitored.load(Ordering::Relaxed) || fencing.may_hold_lease();
            if may_be_fenced && wait_until_ready(system, env, kind).await {
                let released = fencing.wait_for_renewals_to_end();
                // If this times out, the task warns of it when it ends.
                let _elapsed = tokio::time::timeout(MASTER_TIMEOUT, released).await;
            }
        }
    }
}

/// Returns whether the announcement is in the log.
async fn wait_until_ready(system: &System, env: &NodeEnv, kind: AbsenceKind) -> bool {
    let message = AnnounceAbsence { node: env.node, boot: system.boot(), kind };
    let cluster = system.actor_ref::<AnnounceAbsence>(cluster_path());
    let started = Instant::now();
    let mut last_progress = started;
    let mut is_recorded = false;
    let mut has_seen_leases = false;
    loop {
        let answer = cluster.ask(message, REPLY_TIMEOUT).await;
        let answer = answer.map_err(|error| Fault::from_ask(&error)).flatten();
        is_recorded |= answer.is_ok();
        has_seen_leases |= matches!(answer, Ok(AbsenceAck::Disarming));
        let reason = match answer {
            Ok(AbsenceAck::Ready) => {
                if has_seen_leases {
                    tokio::time::sleep(RELEASE_GRACE).await;
                }
                return true;
            }
            Ok(AbsenceAck::Migrating) => {
                last_progress = Instant::now();
                "guests are still migrating".to_owned()
            }
            Ok(AbsenceAck::Disarming) => "nodes still hold watchdog leases".to_owned(),
            Err(fault) => fault.one_line(),
        };
        if last_progress.elapsed() > MASTER_TIMEOUT || started.elapsed() > MIGRATIONS_TIMEOUT {
            tracing::warn!(reason, "stopping without the master's confirmation");
            return is_recorded;
        }
        tokio::time::sleep(REPEAT_INTERVAL).await;
    }
}
