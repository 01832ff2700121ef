//! Local overrides: an operator on the node starts or stops a guest without the master.
//!
//! The effects are the same as those of a job's calls, but there are no fencing tokens: no master
//! term and no new run epoch, which only the Raft log can issue. The guest is therefore started
//! under the last epoch that this node started. If the log has issued a later epoch since, that
//! start is the newer one, and this guest is recognized as stale.
//!
//! `actors/local` decides who may request an override, and `actors/instance` orders it among the
//! guest's calls.

use std::time::Duration;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{LocalAction, LocalActionKind, LocalActionOutcome};
use gantry_model::names::InstanceName;
use gantry_model::rpc::calls::{CallOutcome, InstanceStart, InstanceStop};
use gantry_model::rpc::report::{GuestReport, GuestState};
use gantry_model::units::Millis;

use super::GuestHost;
use crate::calls::CallHandler;
use crate::env::NodeEnv;
use crate::faults::guest_fault;
use crate::hypervisor::saved_memory;
use crate::journal::LastStart;

/// How long a start may take. Attaching disks and creating interfaces takes seconds. A lower value
/// fails on a busy machine; a higher one keeps the operator waiting during an emergency.
pub(crate) const LOCAL_START_TIMEOUT: Duration = Duration::from_secs(120);

/// The requested action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalOverride {
    Start,
    Stop {
        timeout: Millis,
        /// This stop has waited for another stop, whose timeout it capped at `timeout`.
        after_another: bool,
    },
}

/// Performs a local override, and journals it before and after. Returns notes for the operator.
pub(crate) async fn run_local_override(
    host: &GuestHost,
    instance: InstanceUuid,
    action: LocalOverride,
    forced: bool,
) -> Result<Vec<String>, Fault> {
    let env = &host.env;
    let guest = env.find_guest(instance).await?;
    let last = env
        .run_with_journal("read a last start", move |journal| journal.last_start(instance))
        .await;
    let last = last.map_err(|error| error.to_fault("find out how the guest was started last"))?;
    match action {
        LocalOverride::Start => start(host, instance, guest, last, forced).await,
        LocalOverride::Stop { after_another: true, .. } if guest.is_none() => {
            let note = "it was already being stopped; your timeout was applied as an upper limit";
            Ok(vec![note.to_owned()])
        }
        LocalOverride::Stop { timeout, .. } => stop(host, guest, last, timeout, forced).await,
    }
}

async fn start(
    host: &GuestHost,
    instance: InstanceUuid,
    guest: Option<GuestReport>,
    last: Option<LastStart>,
    forced: bool,
) -> Result<Vec<String>, Fault> {
    let env = &host.env;
    let refuse = |code, text| Err(Fault::new(code, text));
    let Some(LastStart { spec, is_growing, is_switching, .. }) = last else {
        let text =
            format!("this node has no record of how to start a guest of instance {instance}");
        return refuse(FaultCode::UnknownEntity, text);
    };
    let in_state = |state| guest.as_ref().filter(|guest| guest.state == state);
    let shut_down = guest.as_ref().filter(|guest| guest.state.is_off());
    // A guest that was left paused before its first instruction is resumed now.
    let is_paused =
        guest.as_ref().is_some_and(|guest| guest.state.is_resumable() && guest.epoch == spec.epoch);
    if in_state(GuestState::Moved).or(in_state(GuestState::Leaving)).is_some() {
        let text = format!(
            "instance {} has moved to another node, and may be running there; if you are sure \
             that it is not, stop what is left of it here, and start it again",
            spec.name
        );
        return refuse(FaultCode::WrongState, text);
    }
    if let (Some(guest), None, false) = (&guest, shut_down, is_paused) {
        let text =
            format!("instance {} is already running here (epoch {})", spec.name, guest.epoch);
        return refuse(FaultCode::WrongState, text);
    }
    if is_switching || (is_growing && !is_paused) {
        let reason = if is_switching {
            "is being replaced by a copy, and only the master knows which one counts"
        } else {
            "has not finished growing, and the master may still wipe its new space"
        };
        let text = format!(
            "a disk of instance {} {reason}; start the instance with `gnt-instance startup`",
            spec.name
        );
        return refuse(FaultCode::WrongState, text);
    }
    let handle = env.hypervisor_handle(spec.hvparams.kind(), "look for saved memory")?;
    if !is_paused && saved_memory::has_suspension(&saved_memory::list(handle).await?, instance) {
        let text = format!(
            "instance {} is suspended, and only the master knows whether its memory is still \
             valid; start it with `gnt-instance startup`",
            spec.name
        );
        return refuse(FaultCode::WrongState, text);
    }
    let action = new_action(env, LocalActionKind::Start, &spec.name, instance, spec.epoch, forced);
    run_journaled(env, action, async {
        let attempted = format!("start instance {}", spec.name);
        // The hypervisor still has the remains of the last run.
        if let Some(shut_down) = shut_down {
            stop_call(shut_down, None, Millis(0)).execute(host).await?;
        }
        let hypervisor = env.hypervisors.get(spec.hvparams.kind());
        let hypervisor = hypervisor.map_err(|error| guest_fault(&error, &attempted))?;
        if !is_paused {
            let allowed = hypervisor.record_restart(instance, spec.epoch).await;
            allowed.map_err(|error| guest_fault(&error, &attempted))?;
        }
        let mut start = InstanceStart { spec: spec.clone(), paused: false };
        // Otherwise a guest that has been installed since its last start would boot the installer.
        if let gantry_model::params::HvParams::Kvm(params) = &mut start.spec.hvparams {
            params.clear_start_requests();
        }
        let started = tokio::time::timeout(LOCAL_START_TIMEOUT, start.execute(host)).await;
        started.unwrap_or_else(|_| {
            let text = format!("{attempted} took longer than {LOCAL_START_TIMEOUT:?}");
            Err(Fault::new(FaultCode::OutcomeUnknown, text))
        })
    })
    .await
}

async fn stop(
    host: &GuestHost,
    guest: Option<GuestReport>,
    last: Option<LastStart>,
    timeout: Millis,
    forced: bool,
) -> Result<Vec<String>, Fault> {
    let env = &host.env;
    let Some(guest) = guest else {
        return Err(Fault::new(FaultCode::WrongState, "it does not run here"));
    };
    let action =
        new_action(env, LocalActionKind::Stop, &guest.name, guest.instance, guest.epoch, forced);
    run_journaled(env, action, stop_call(&guest, last, timeout).execute(host)).await
}

/// Kills a guest and releases its disks, without a record that would keep the watcher from starting
/// the instance later.
pub(crate) async fn kill_guest(host: &GuestHost, guest: &GuestReport) -> Result<(), Fault> {
    let instance = guest.instance;
    let last = host
        .env
        .run_with_journal("read a last start", move |journal| journal.last_start(instance))
        .await;
    let last = last.map_err(|error| error.to_fault("find out how the guest was started last"))?;
    stop_call(guest, last, Millis(0)).execute(host).await.map(drop)
}

fn stop_call(guest: &GuestReport, last: Option<LastStart>, timeout: Millis) -> InstanceStop {
    let current_start = last.filter(|last| last.spec.epoch == guest.epoch);
    InstanceStop {
        instance: guest.instance,
        hypervisor: guest.hypervisor,
        timeout,
        epoch: Some(guest.epoch),
        disks: current_start.map(|last| last.spec.disks).unwrap_or_default(),
    }
}

fn new_action(
    env: &NodeEnv,
    kind: LocalActionKind,
    name: &InstanceName,
    instance: InstanceUuid,
    epoch: gantry_model::ids::RunEpoch,
    forced: bool,
) -> LocalAction {
    let name = name.clone();
    let end = LocalActionOutcome::Open;
    LocalAction { number: 0, at: env.now(), kind, instance, name, epoch, forced, end }
}

/// Journals the action, runs `effect`, and journals the result.
async fn run_journaled(
    env: &NodeEnv,
    action: LocalAction,
    effect: impl Future<Output = Result<CallOutcome, Fault>>,
) -> Result<Vec<String>, Fault> {
    let kind = action.kind;
    let instance = action.instance;
    let epoch = action.epoch;
    tracing::warn!(?kind, %instance, %epoch, "operating on a guest without the master");
    let begun = env
        .run_with_journal("begin a local action", move |journal| journal.begin_local(&action))
        .await;
    let number = begun.map_err(|error| error.to_fault("record the planned action"))?;
    let result = effect.await;
    let end = match &result {
        Ok(_) => LocalActionOutcome::Done,
        Err(fault) => LocalActionOutcome::Failed(fault.one_line()),
    };
    let ended = env
        .run_with_journal("finish a local action", move |journal| journal.end_local(number, end))
        .await;
    let mut notes = result?.notes;
    if let Err(error) = ended {
        let fault = error.to_fault("the action was carried out, but could not be recorded");
        notes.push(fault.one_line());
    }
    Ok(notes)
}

/// Derives the outcome of actions that an earlier daemon left unfinished from the guests' states.
pub(crate) fn resolve_open_actions(
    actions: &[LocalAction],
    guests: &[GuestReport],
) -> Vec<(u64, LocalActionOutcome)> {
    let open = actions.iter().filter(|action| action.end == LocalActionOutcome::Open);
    open.map(|action| {
        let runs = |guest: &GuestReport| {
            (guest.instance, guest.epoch) == (action.instance, action.epoch)
                && !guest.state.is_off()
        };
        let runs = guests.iter().any(runs);
        let is_done = runs == (action.kind == LocalActionKind::Start);
        let reason = if runs { "the guest still runs" } else { "the guest does not run" };
        let end = if is_done {
            LocalActionOutcome::Done
        } else {
            LocalActionOutcome::Failed(format!("the daemon ended meanwhile, and {reason}"))
        };
        (action.number, end)
    })
    .collect()
}
