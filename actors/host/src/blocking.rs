//! The single entry point for work that blocks its thread.
//!
//! Real nodes use [`Pool`]. The simulation uses [`Inline`], so that nothing runs on a thread that
//! it does not control.

use std::any::Any;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

/// The work did not finish, because it panicked or the thread pool has shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("blocking work was lost")]
pub struct BlockingLost;

/// An executor for blocking work.
pub trait Blocking: Send + Sync + 'static {
    /// Runs the work. Once started, it runs to completion even if the future is dropped.
    fn run(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, Result<(), BlockingLost>>;
}

/// Runs `work` on the executor and returns its result.
///
/// # Errors
/// [`BlockingLost`] if the work panicked or the thread pool has shut down.
pub async fn run_blocking<T: Send + 'static>(
    blocking: &dyn Blocking,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BlockingLost> {
    let value = run_boxed(blocking, Box::new(move || Box::new(work()))).await?;
    Ok(*value.downcast().expect("it is the result of this work"))
}

/// Not generic, so that the channel and the task-local values are not compiled for each closure.
async fn run_boxed(
    blocking: &dyn Blocking,
    work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
) -> Result<Box<dyn Any + Send>, BlockingLost> {
    let work = crate::stall::inherit_watchdog(work);
    let guard = crate::WorkGuard::for_current_task();
    let (sender, mut receiver) = oneshot::channel();
    blocking
        .run(Box::new(move || {
            let _guard = guard;
            // Sending fails if the caller has stopped waiting, which is fine.
            let _unwanted = sender.send(work());
        }))
        .await?;
    receiver.try_recv().map_err(|_| BlockingLost)
}

/// Runs work on tokio's blocking thread pool.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pool;

impl Blocking for Pool {
    fn run(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, Result<(), BlockingLost>> {
        Box::pin(async { tokio::task::spawn_blocking(work).await.map_err(|_| BlockingLost) })
    }
}

/// Runs work on the caller's thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Inline;

impl Blocking for Inline {
    fn run(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, Result<(), BlockingLost>> {
        Box::pin(async {
            work();
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn both_executors_return_the_result() {
        assert_eq!(run_blocking(&Pool, || 7).await, Ok(7));
        assert_eq!(run_blocking(&Inline, || 7).await, Ok(7));
    }

    #[tokio::test]
    async fn a_panic_on_the_pool_is_an_error() {
        assert_eq!(run_blocking(&Pool, || panic!("on purpose")).await, Err::<(), _>(BlockingLost));
    }
}
