//! The deadline of a running call, which the instance actor can shorten or cancel.
//!
//! The actor owns the handle, and lends it to the future of the call. As with the stall watchdog,
//! code anywhere in that future finds it without a parameter. Another actor or task does not, so
//! take the deadline in the call and pass it on.

use std::sync::Arc;
use std::time::Duration;

use gantry_hv::{DeadlineHandle, ShutdownDeadline};

tokio::task_local! {
    static HANDLE: Option<Arc<DeadlineHandle>>;
}

/// Runs a call whose deadline `handle` controls. Without a handle, the call cannot be canceled.
pub(crate) fn with_deadline_handle<Call: Future>(
    handle: Option<Arc<DeadlineHandle>>,
    call: Call,
) -> impl Future<Output = Call::Output> {
    HANDLE.scope(handle, call)
}

/// Limits the running call to `timeout` from now, and returns its deadline.
pub(crate) fn call_deadline(timeout: Duration) -> ShutdownDeadline {
    let Ok(Some(handle)) = HANDLE.try_with(Clone::clone) else {
        // Nothing can shorten or cancel this deadline.
        return timeout.into();
    };
    handle.shorten(timeout);
    handle.deadline()
}

#[cfg(test)]
mod tests {
    use gantry_hv::DeadlineState;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn a_handle_cancels_only_its_own_call() {
        let handle = Arc::new(DeadlineHandle::default());
        handle.cancel();
        let call = async { call_deadline(TIMEOUT).state() };
        assert_eq!(with_deadline_handle(Some(handle), call).await, DeadlineState::Canceled);
        assert_eq!(call_deadline(TIMEOUT).state(), DeadlineState::Remaining(TIMEOUT));
    }
}
