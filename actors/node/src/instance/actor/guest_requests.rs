//! Client requests to a running guest that need no job: opening its display, listing its addresses.

use std::net::IpAddr;
use std::sync::Arc;

use gantry_hv::{HvError, Hypervisor};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{OpenDisplay, OpenedDisplay, QueryGuestAddresses};
use gantry_runtime::{Context, Handler, Reply};

use super::InstanceActor;
use crate::env::NodeEnv;
use crate::faults::guest_fault;

pub(crate) async fn with_running_guest<T>(
    env: Arc<NodeEnv>,
    instance: InstanceUuid,
    attempted: &str,
    request: impl AsyncFnOnce(Arc<dyn Hypervisor>) -> Result<T, HvError>,
) -> Result<T, Fault> {
    let to_fault = |error| guest_fault(&error, attempted);
    let guest = env.find_guest(instance).await?;
    let guest = guest.ok_or(HvError::NotRunning { instance }).map_err(to_fault)?;
    request(env.hypervisors.get(guest.hypervisor).map_err(to_fault)?).await.map_err(to_fault)
}

impl Handler<OpenDisplay> for InstanceActor {
    fn handle(
        &mut self,
        _: OpenDisplay,
        reply: Reply<Result<OpenedDisplay, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let instance = self.instance;
        let request =
            async move |hypervisor: Arc<dyn Hypervisor>| hypervisor.display()?.open(instance).await;
        let pending =
            with_running_guest(Arc::clone(&self.env), instance, "open the display", request);
        ctx.spawn_then(pending, |_, result, _| reply.send(result));
    }
}

impl Handler<QueryGuestAddresses> for InstanceActor {
    fn handle(
        &mut self,
        _: QueryGuestAddresses,
        reply: Reply<Result<Vec<IpAddr>, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        // The agent serves one client at a time, and a snapshot must not wait behind readers.
        if std::mem::replace(&mut self.is_agent_busy, true) {
            let text = "the guest agent is busy with another client";
            return reply.send(Err(Fault::new(FaultCode::TempInsufficientResources, text)));
        }
        let instance = self.instance;
        let request = async move |hypervisor: Arc<dyn Hypervisor>| {
            hypervisor.agent()?.addresses(instance).await
        };
        let pending =
            with_running_guest(Arc::clone(&self.env), instance, "ask the guest agent", request);
        ctx.spawn_then(pending, |actor, result, _| {
            actor.is_agent_busy = false;
            reply.send(result);
        });
    }
}
