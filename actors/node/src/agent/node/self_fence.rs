//! Self-fencing: a node that is marked offline stops its guests and replicas, as with Ganeti's
//! `maintain_node_health`.
//!
//! No job calls an offline node, so this does not wait for the instance actors.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use gantry_model::errors::Fault;
use gantry_model::messages::SelfFence;
use gantry_runtime::{Context, Handler, Reply};

use super::{NodeActor, accept_term};
use crate::hypervisor::{ANSWER_TIMEOUT, GUEST_TIMEOUT, HypervisorHandle};
use crate::instance::actor::InstanceActors;
use crate::instance::local_override::kill_guest;

/// How many guests are killed at once. Each kill detaches the guest's disks, so with a low value a
/// hanging backend would keep other guests alive. A higher one would overflow the journal's queue.
const KILLS_AT_ONCE: usize = 128;

impl Handler<SelfFence> for NodeActor {
    fn handle(
        &mut self,
        message: SelfFence,
        reply: Reply<Result<Vec<String>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        // Do not queue the request: it could run when the node is online again.
        if std::mem::replace(&mut self.is_self_fencing, true) {
            return reply.send(Ok(Vec::new()));
        }
        let instances = Arc::clone(&self.instances);
        let stopping = async move {
            accept_term(&instances.host.env, message.term).await?;
            stop_all(&instances).await
        };
        ctx.spawn_then(stopping, |actor, stopped, _| {
            actor.is_self_fencing = false;
            reply.send(stopped);
        });
    }
}

/// Stops all guests and replicas. Continues after a failure, and returns the last one.
async fn stop_all(instances: &InstanceActors) -> Result<Vec<String>, Fault> {
    let env = &instances.host.env;
    let mut stopped = Vec::new();
    let mut failure = None;
    let handles = env.hypervisor_actors.all();
    // A hypervisor that hangs must not keep the guests of the others running.
    let results = join_all(handles.iter().map(|handle| kill_guests(instances, handle))).await;
    for result in results.into_iter().flatten() {
        match result {
            Ok(guest) => stopped.push(guest),
            Err(fault) => failure = Some(fault),
        }
    }
    let mirrors = env.storage.iter().filter_map(|storage| storage.capabilities().mirror);
    for result in join_all(mirrors.map(|mirror| mirror.stop_all())).await {
        match result {
            Ok(disks) => stopped.extend(disks.iter().map(|disk| format!("replica of {disk}"))),
            Err(error) => failure = Some(Fault::from_error(error.code(), "stop a replica", &error)),
        }
    }
    match failure {
        Some(fault) => Err(fault),
        None => Ok(stopped),
    }
}

/// Kills the guests of one hypervisor. Returns a description or a fault for each, or one fault if
/// they cannot be listed.
async fn kill_guests(
    instances: &InstanceActors,
    handle: &HypervisorHandle,
) -> Vec<Result<String, Fault>> {
    let guests = match handle.list(ANSWER_TIMEOUT).await {
        Ok(listing) => listing.guests,
        Err(fault) => return vec![Err(fault)],
    };
    let kills = guests.into_iter().map(|guest| async move {
        tracing::warn!(instance = %guest.name, "killing a guest, because this node is offline");
        // A shutdown in progress may hold the guest's lock. If its actor is gone, so is the call.
        if let Some(actor) = instances.get(guest.instance) {
            let _gone = actor.act(|actor, _| {
                actor.shorten_running_call(Duration::ZERO);
            });
        }
        let killed =
            handle.guard(GUEST_TIMEOUT, Box::pin(kill_guest(&instances.host, &guest))).await;
        killed.flatten().map(|()| format!("instance {}", guest.name))
    });
    futures_util::stream::iter(kills).buffer_unordered(KILLS_AT_ONCE).collect().await
}
