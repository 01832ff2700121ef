//! Tools for tests that kill an actor of the node in the middle of its work.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{Blocking, BlockingLost};
use gantry_runtime::{System, SystemEvent};
use gantry_wire::ActorPath;
use parking_lot::Mutex;

use crate::fixture::{Fixture, NODE, eventually};

/// How long each piece of blocking work takes. It is longer than the restart of an actor.
const WORK_TIME: Duration = Duration::from_millis(500);

/// The path of an actor below the node's actor.
pub(crate) fn service_path(name: &str) -> ActorPath {
    ActorPath::new(&format!("/node/{NODE}/{name}")).expect("a path")
}

/// Kills an actor below the node's actor, and waits until it has been restarted.
pub(crate) async fn kill_service(system: &System, name: &str) {
    let mut events = system.events();
    assert!(system.kill(service_path(name)), "there is no actor {name}");
    while !matches!(events.recv().await.expect("an event"), SystemEvent::Restarted { .. }) {}
}

/// The paths of the live actors that have been restarted.
pub(crate) fn restarted_actors(system: &System) -> Vec<ActorPath> {
    let actors = system.actors().into_iter();
    actors.filter(|actor| actor.restarts > 0).map(|actor| actor.path).collect()
}

/// Runs blocking work in virtual time. Like a thread, it continues if its caller is dropped.
#[derive(Clone, Default)]
pub(crate) struct SlowPool(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    n_started: usize,
    n_running: usize,
    has_overlapped: bool,
    /// How much longer than usual the next piece of work takes.
    next_delay: Duration,
}

impl SlowPool {
    /// A fixture whose copies and backups run on this pool.
    pub(crate) fn fixture(&self) -> Fixture {
        Fixture { blocking: Arc::new(self.clone()), ..Fixture::new() }
    }

    pub(crate) fn n_started(&self) -> usize {
        self.0.lock().n_started
    }

    /// Makes the next piece of work take `delay` longer.
    pub(crate) fn delay_next(&self, delay: Duration) {
        self.0.lock().next_delay = delay;
    }

    /// Returns while the `number`th piece of work is running.
    pub(crate) async fn wait_for_start(&self, number: usize) {
        eventually("the work starts", || self.n_started() >= number).await;
    }

    /// Whether two pieces of work have ever run at the same time.
    pub(crate) fn has_overlapped(&self) -> bool {
        self.0.lock().has_overlapped
    }

    fn count_start(&self) {
        let mut counts = self.0.lock();
        counts.n_started += 1;
        counts.n_running += 1;
        if counts.n_running > 1 {
            counts.has_overlapped = true;
        }
    }

    fn count_end(&self) {
        self.0.lock().n_running -= 1;
    }
}

impl Blocking for SlowPool {
    fn run(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, Result<(), BlockingLost>> {
        let pool = self.clone();
        let delay = std::mem::take(&mut self.0.lock().next_delay);
        let thread = gantry_tasks::spawn_once(async move {
            pool.count_start();
            tokio::time::sleep(WORK_TIME + delay).await;
            work();
            pool.count_end();
        });
        Box::pin(async move { thread.await.map_err(|_| BlockingLost) })
    }
}
