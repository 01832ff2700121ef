//! The node call that takes a running guest over from Ganeti, or gives it back.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::{HandedOver, Handover};
use gantry_model::config::GuestSpec;
use gantry_model::config::adoption::GuestOwner;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{
    CallOutcome, CallWithAnswer, HandoverAnswer, InstanceChangeOwner, Recovery,
};

use super::{GuestHost, refuse_second_guest};
use crate::calls::CallHandler;
use crate::disk;
use crate::disk::attach::attach;
use crate::faults::{disk_fault, guest_fault};
use crate::network::metadata;

impl CallHandler for InstanceChangeOwner {
    type Env = GuestHost;

    fn execute<'a>(&'a self, host: &'a GuestHost) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        let env = &host.env;
        async move {
            let Self { spec, owner } = self;
            let attempted = match owner {
                Some(owner) => format!("hand instance {} over to {owner}", spec.name),
                None => format!("finish the handover of instance {}", spec.name),
            };
            refuse_second_guest(env, spec, &attempted).await?;
            let hypervisor = env.hypervisor(spec.hvparams.kind(), &attempted)?;
            let report = hypervisor.query(spec.instance).await;
            let report = report.map_err(|error| guest_fault(&error, &attempted))?;
            // A guest that has only been sent away is in the middle of an earlier handover.
            if report.is_none_or(|report| report.state.is_off()) {
                return Ok(Self::outcome(HandoverAnswer::Found(None)));
            }
            let Some(handover) = hypervisor.capabilities().handover else {
                let text = "this node was not adopted from Ganeti";
                return Err(Fault::new(FaultCode::WrongState, text).context(attempted));
            };
            let outcome = match owner {
                Some(owner) => hand_over(host, handover, spec, *owner, &attempted).await,
                None => finish_handover(host, handover, spec, &attempted).await,
            };
            env.resources_changed.notify_one();
            outcome
        }
        .boxed()
    }

    /// The hypervisor completes or undoes an interrupted handover before it begins the next.
    fn recover<'a>(&'a self, _host: &'a GuestHost) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}

async fn hand_over(
    host: &GuestHost,
    handover: &dyn Handover,
    spec: &GuestSpec,
    owner: GuestOwner,
    attempted: &str,
) -> Result<CallOutcome, Fault> {
    // The guest is using these disks, so no failure may detach one.
    let mut devices = Vec::new();
    for disk in &spec.disks {
        let device = attach(&host.env, disk, Some(&spec.name)).await;
        devices.push(device.map_err(|error| disk_fault(&error, attempted))?);
    }

    let handed_over = handover.hand_over(spec, &devices, owner).await;
    let mut outcome = match handed_over.map_err(|error| guest_fault(&error, attempted))? {
        HandedOver::NeedsRestart(reason) => {
            return Ok(InstanceChangeOwner::outcome(HandoverAnswer::NeedsRestart(reason)));
        }
        HandedOver::Already => CallOutcome::default(),
        HandedOver::Live(pause) => {
            let note = format!("the guest was paused for {} ms", pause.as_millis());
            CallOutcome::with_notes(vec![note])
        }
    };
    if owner == GuestOwner::Gantry {
        outcome.warnings = register_guest(host, spec).await;
    }
    Ok(outcome)
}

async fn finish_handover(
    host: &GuestHost,
    handover: &dyn Handover,
    spec: &GuestSpec,
    attempted: &str,
) -> Result<CallOutcome, Fault> {
    let owner = handover.finish_handover(spec).await;
    let owner = owner.map_err(|error| guest_fault(&error, attempted))?;
    let mut outcome = InstanceChangeOwner::outcome(HandoverAnswer::Found(owner));
    if owner == Some(GuestOwner::Gantry) {
        outcome.warnings = register_guest(host, spec).await;
    }
    Ok(outcome)
}

/// Does for a guest that has arrived what a start does for its own. Returns the warnings.
async fn register_guest(host: &GuestHost, spec: &GuestSpec) -> Vec<String> {
    let mut warnings = metadata::offer(&host.network, spec).await;
    warnings.extend(disk::record_clients(&host.env, &spec.disks).await);
    warnings
}
