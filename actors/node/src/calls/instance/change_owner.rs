//! The node call that takes a running guest over from Ganeti, or gives it back.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_hv::HandedOver;
use gantry_model::config::adoption::GuestOwner;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::calls::{CallOutcome, CallWithAnswer, InstanceChangeOwner, Recovery};

use super::{attach, hypervisor, refuse_second_guest};
use crate::calls::{CallHandler, disk};
use crate::env::NodeEnv;
use crate::faults::{disk_fault, guest_fault};

impl CallHandler for InstanceChangeOwner {
    fn execute<'a>(&'a self, env: &'a NodeEnv) -> BoxFuture<'a, Result<CallOutcome, Fault>> {
        async move {
            let Self { spec, owner } = self;
            let attempted = format!("hand instance {} over to {owner}", spec.name);
            refuse_second_guest(env, spec, &attempted).await?;
            let hypervisor = hypervisor(env, spec.hvparams.kind(), &attempted)?;
            let report = hypervisor.query(spec.instance).await;
            let report = report.map_err(|error| guest_fault(&error, &attempted))?;
            // A guest that has only been sent away is in the middle of an earlier handover.
            if report.is_none_or(|report| report.state.is_off()) {
                return Ok(CallOutcome::default());
            }
            let Some(handover) = hypervisor.capabilities().handover else {
                let text = "this node was not adopted from Ganeti";
                return Err(Fault::new(FaultCode::WrongState, text).context(attempted));
            };
            // The guest is using these disks, so no failure may detach one.
            let mut devices = Vec::new();
            for disk in &spec.disks {
                let device = attach(env, disk, Some(&spec.name)).await;
                devices.push(device.map_err(|error| disk_fault(&error, &attempted))?);
            }

            let handed_over = handover.hand_over(spec, &devices, *owner).await;
            env.resources_changed.notify_one();
            let mut outcome = match handed_over.map_err(|error| guest_fault(&error, &attempted))? {
                HandedOver::NeedsRestart(reason) => return Ok(Self::outcome(reason)),
                HandedOver::Already => CallOutcome::default(),
                HandedOver::Live(pause) => {
                    let note = format!("the guest was paused for {} ms", pause.as_millis());
                    CallOutcome::with_notes(vec![note])
                }
            };
            if *owner == GuestOwner::Gantry {
                outcome.warnings = crate::metadata::offer(env, spec).await;
                outcome.warnings.extend(disk::record_clients(env, &spec.disks).await);
            }
            Ok(outcome)
        }
        .boxed()
    }

    /// The hypervisor completes or undoes an interrupted handover before it begins the next.
    fn recover<'a>(&'a self, _env: &'a NodeEnv) -> BoxFuture<'a, Recovery> {
        async { Recovery::NotStarted }.boxed()
    }
}
