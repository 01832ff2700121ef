//! Turns the silence or the panic of a hypervisor into a fault that names it.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::params::HypervisorKind;

/// How long a hypervisor may take for a request that concerns no single guest. A lower value takes
/// a busy node for a hung one. A higher one exceeds the 30 s for which a job waits for its facts.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a request may take that waits for the lock of a guest, which a long call may hold. A
/// lower value reports such a guest as unreadable; a higher one waits longer for a lost answer.
pub(crate) const GUEST_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Runs a request to a hypervisor. A fault says nothing about what the request has done.
pub(super) async fn run_guarded<T>(
    kind: HypervisorKind,
    timeout: Duration,
    request: impl Future<Output = T>,
) -> Result<T, Fault> {
    // A hypervisor's future may be dropped at any point, and unwinding only does that.
    match tokio::time::timeout(timeout, AssertUnwindSafe(request).catch_unwind()).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(payload)) => Err(panic_fault(kind, &*payload)),
        Err(_) => Err(silence_fault(kind, timeout)),
    }
}

pub(super) fn silence_fault(kind: HypervisorKind, timeout: Duration) -> Fault {
    let text = format!("hypervisor {kind} does not answer within {} s", timeout.as_secs());
    Fault::new(FaultCode::EnvironmentError, text)
}

fn panic_fault(kind: HypervisorKind, payload: &(dyn Any + Send)) -> Fault {
    let literal = payload.downcast_ref::<&str>().copied();
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let message = literal.or(formatted).unwrap_or("no message");
    Fault::new(FaultCode::InternalError, format!("hypervisor {kind} has panicked: {message}"))
}
