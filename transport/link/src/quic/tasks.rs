//! Spawns and tracks the tasks of one link.
//!
//! A link may share its runtime with a node's control actors, so it cannot stop by shutting the
//! runtime down. Instead it tracks all of its tasks, including quinn's.

use std::future::Future;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::timer::ConnectionTimer;

/// All tasks of one link.
#[derive(Debug)]
pub(super) struct Tasks {
    handle: Handle,
    /// `None` after shutdown.
    set: Mutex<Option<JoinSet<()>>>,
}

impl Tasks {
    pub(super) fn new(handle: Handle) -> Arc<Self> {
        Arc::new(Self { handle, set: Mutex::new(Some(JoinSet::new())) })
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Runs `task` on the link's runtime until it completes or the link shuts down.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut set = self.set.lock();
        if let Some(set) = set.as_mut() {
            // Reap finished tasks. A panic has already been reported where it happened.
            while set.try_join_next().is_some() {}
            set.spawn_on(task, &self.handle);
        }
    }

    /// Like [`Tasks::spawn`], for a loop that starts again after a panic.
    pub(super) fn supervise<F>(&self, name: &'static str, start: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn(gantry_tasks::restart_after_panic(name, start));
    }

    /// Aborts all tasks; dropping the last one closes the socket. No task is polled again, so
    /// nothing more is sent to any peer.
    pub(super) async fn shutdown(&self) {
        let set = self.set.lock().take();
        if let Some(mut set) = set {
            set.shutdown().await;
        }
    }
}

/// A quinn runtime that spawns into the link's task set.
#[derive(Debug)]
pub(super) struct LinkRuntime(pub(super) Arc<Tasks>);

impl quinn::Runtime for LinkRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(ConnectionTimer::new(at))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.0.spawn(future);
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> std::io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
