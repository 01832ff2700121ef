//! A private tokio runtime that runs the requests of blocking callers.

use std::io;
use std::sync::mpsc;

use tokio::runtime::{Builder, Handle, Runtime};

/// These threads hash and encrypt all traffic, so fewer would slow down a backup on a fast link.
const N_THREADS: usize = 4;

/// A runtime that may be used and dropped inside an async task, where `Runtime::block_on` and
/// dropping a `Runtime` panic. The node drops repositories there, and `gantry backup extract` also
/// reads them there.
pub(super) struct BackgroundRuntime {
    handle: Handle,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

impl BackgroundRuntime {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(N_THREADS)
            .thread_name("gantry-s3")
            .enable_all()
            .build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Blocks until `future` has finished. Returns `None` if it has panicked.
    pub(super) fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = mpsc::channel();
        self.handle.spawn(async move {
            let output = future.await;
            // This cannot fail, because the caller waits for it.
            let _sent = sender.send(output);
        });
        receiver.recv().ok()
    }
}

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
