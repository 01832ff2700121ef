//! Raises the scheduling priority of the threads on which the cluster's master depends.

use std::cell::Cell;

/// Added to the nice value. At -10 a thread gets nine times the CPU share of an ordinary one.
/// Nearer to zero, busy programs delay heartbeats; further away, a flood of packets starves jobs.
const NICE_INCREMENT: i32 = -10;

thread_local! {
    static IS_RAISED: Cell<bool> = const { Cell::new(false) };
}

/// Raises the priority of the calling thread, once. Without `CAP_SYS_NICE` it stays as it is.
/// Threads and programs that this thread starts inherit the priority, so it must start no guest.
pub fn raise_thread_priority() {
    if IS_RAISED.replace(true) {
        return;
    }
    // On Linux, each thread has its own nice value.
    if let Err(error) = rustix::process::nice(NICE_INCREMENT) {
        tracing::debug!(%error, "could not raise the priority of this thread");
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn only_the_calling_thread_is_raised_and_only_once() {
        let before = getpriority_process(None).expect("has a priority");
        let raised = std::thread::spawn(|| {
            raise_thread_priority();
            raise_thread_priority();
            getpriority_process(None).expect("has a priority")
        });
        assert_eq!(raised.join().expect("no panic"), (before + NICE_INCREMENT).max(-20));
        assert_eq!(getpriority_process(None), Ok(before));
    }
}
