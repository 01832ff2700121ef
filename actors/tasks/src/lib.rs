//! Background tasks whose panics do not go unnoticed.
//!
//! A task from `tokio::spawn` that panics just ends, and the daemon keeps running without it. So
//! clippy refuses that function, and each task says what it is:
//!
//! | the task | use |
//! | --- | --- |
//! | a loop that can begin again | [`supervise`], or [`restart_after_panic`] on another executor |
//! | a loop without which its owner must stop | [`catch_panic`], and stop the owner |
//! | work for one request, or work whose result is awaited | [`spawn_once`] |
//!
//! `gantry-runtime` builds on these, and also shows its tasks beside the actors.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::task::JoinHandle;

/// The pause before a task starts again. With a shorter one, a task that panics at once floods the
/// log; a longer one interrupts fencing and the renewal of leases for too long.
pub const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A task has panicked. This has been logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task {name} has panicked")]
pub struct Panicked {
    /// The name of the task.
    pub name: &'static str,
}

/// Runs a future, and logs its panic as an error.
///
/// # Errors
/// [`Panicked`] if it panics.
pub fn catch_panic<F: Future>(
    name: &'static str,
    future: F,
) -> impl Future<Output = Result<F::Output, Panicked>> {
    AssertUnwindSafe(future)
        .catch_unwind()
        .map(move |outcome| outcome.map_err(|payload| report(name, &*payload)))
}

fn report(name: &'static str, payload: &(dyn Any + Send)) -> Panicked {
    let owned = payload.downcast_ref::<String>().map(String::as_str);
    let reason = owned.or(payload.downcast_ref::<&str>().copied());
    tracing::error!(task = name, reason, "a background task has panicked; please report this bug");
    Panicked { name }
}

/// Runs the futures that `start` returns, until one ends without a panic.
pub async fn restart_after_panic<F: Future<Output = ()>>(
    name: &'static str,
    mut start: impl FnMut() -> F,
) {
    while catch_panic(name, start()).await.is_err() {
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

/// Spawns [`restart_after_panic`] on the current runtime.
///
/// # Panics
/// Outside of a tokio runtime.
pub fn supervise<F>(name: &'static str, start: impl FnMut() -> F + Send + 'static) -> JoinHandle<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    spawn_once(restart_after_panic(name, start))
}

/// Spawns a task on the current runtime. Use it only if a panic is harmless, or if the caller
/// awaits the handle and so notices it.
///
/// # Panics
/// Outside of a tokio runtime.
#[expect(clippy::disallowed_methods, reason = "this is the function to use instead")]
#[track_caller]
pub fn spawn_once<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    tokio::spawn(future)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_is_restarted_after_each_panic_and_not_after_its_end() {
        let mut n_starts = 0;
        restart_after_panic("test", || {
            n_starts += 1;
            let fails = n_starts < 3;
            async move { assert!(!fails, "injected") }
        })
        .await;
        assert_eq!(n_starts, 3);
    }
}
