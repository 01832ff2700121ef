//! Admission control and concurrency limits for expensive queries.
//!
//! Read-only clients (users with read access, and nodes that are not master candidates) must not be
//! able to stall the cluster. Expensive queries therefore run outside the cluster actor, on their
//! own thread pool and against an immutable snapshot. All read-only clients share one computation
//! at a time and take turns. Clients that may change the cluster have a separate queue.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{SubmitJobs, cluster_path};
use gantry_runtime::{BlockingClass, Delivery, Sender};
use gantry_wire::Message as _;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use uuid::Uuid;

use crate::context::MasterContext;

/// Maximum number of running and waiting queries per client. A lower value breaks scripts that
/// start many commands at once; with a higher one, a single user could fill the queue.
const OF_ASKER_MAX: usize = 128;

/// Maximum number of running and waiting queries per queue. Each is a task of the cluster actor,
/// which stops receiving messages when it has too many tasks.
const OF_ALL_MAX: usize = 1_024;

const _: () = assert!(2 * OF_ALL_MAX < gantry_runtime::TASKS_MAX);

/// The concurrency limits of one queue.
struct Limits {
    /// Running queries per client.
    of_asker: usize,
    /// Running plans. Each may use tens of megabytes and wait for nodes.
    plans: usize,
    /// Concurrent computations. The pool has as many threads as both queues allow together.
    computed: usize,
}

const LOOKERS: Limits = Limits { of_asker: 1, plans: 4, computed: 1 };
const OTHERS: Limits = Limits { of_asker: 16, plans: 16, computed: 2 };

/// The sender of a query. Forwarded queries count against the node that forwards them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Asker {
    /// A caller in this process.
    Here,
    /// A user of this machine.
    User(u32),
    /// The holder of a certificate.
    Holder(Uuid),
}

impl Asker {
    fn of(delivery: &Delivery) -> Self {
        match &delivery.from {
            Sender::Local => Self::Here,
            Sender::Peer(peer) => match peer.local_user {
                Some(uid) => Self::User(uid),
                None => Self::Holder(peer.certificate.subject),
            },
        }
    }
}

/// The queues for expensive queries.
pub(super) struct Questions {
    lookers: Arc<Queue>,
    others: Arc<Queue>,
}

/// The queries of one class of clients.
struct Queue {
    limits: Limits,
    plans: Semaphore,
    computed: Semaphore,
    askers: Mutex<BTreeMap<Asker, OfAsker>>,
}

struct OfAsker {
    n_questions: usize,
    permits: Arc<Semaphore>,
}

/// A slot in a queue, released on drop.
pub(super) struct Place {
    queue: Arc<Queue>,
    asker: Asker,
    permits: Arc<Semaphore>,
}

/// Permission for a query to run now.
pub(super) struct Turn<'a> {
    queue: &'a Queue,
    _own: SemaphorePermit<'a>,
    _plan: Option<SemaphorePermit<'a>>,
}

impl Default for Questions {
    fn default() -> Self {
        Self { lookers: Queue::new(LOOKERS), others: Queue::new(OTHERS) }
    }
}

impl Questions {
    /// Reserves a queue slot for the query in `delivery`.
    ///
    /// # Errors
    /// `NotStarted` if too many queries are waiting. The client may retry later.
    pub(super) fn admit(&self, delivery: &Delivery) -> Result<Place, Fault> {
        let queue = if is_looker(delivery) { &self.lookers } else { &self.others };
        queue.admit(Asker::of(delivery)).ok_or_else(|| {
            let text = "too many queries are waiting for the master";
            Fault::new(FaultCode::NotStarted, text)
        })
    }
}

/// Whether the sender has no right to change the cluster.
pub(super) fn is_looker(delivery: &Delivery) -> bool {
    !delivery.role().may(SubmitJobs::ACCESS)
}

impl Queue {
    fn new(limits: Limits) -> Arc<Self> {
        let plans = Semaphore::new(limits.plans);
        let computed = Semaphore::new(limits.computed);
        Arc::new(Self { limits, plans, computed, askers: Mutex::default() })
    }

    fn admit(self: &Arc<Self>, asker: Asker) -> Option<Place> {
        let mut clients = self.askers.lock().unwrap_or_else(PoisonError::into_inner);
        let n_total: usize = clients.values().map(|entry| entry.n_questions).sum();
        let n_own = clients.get(&asker).map_or(0, |entry| entry.n_questions);
        if n_total >= OF_ALL_MAX || n_own >= OF_ASKER_MAX {
            return None;
        }
        let entry = clients.entry(asker).or_insert_with(|| OfAsker {
            n_questions: 0,
            permits: Arc::new(Semaphore::new(self.limits.of_asker)),
        });
        entry.n_questions += 1;
        Some(Place { queue: Arc::clone(self), asker, permits: Arc::clone(&entry.permits) })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut clients = self.queue.askers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = clients.get_mut(&self.asker) {
            entry.n_questions -= 1;
            if entry.n_questions == 0 {
                clients.remove(&self.asker);
            }
        }
    }
}

impl Place {
    /// Waits until the client may run another query.
    pub(super) async fn turn(&self) -> Turn<'_> {
        Turn { queue: &self.queue, _own: permit(&self.permits).await, _plan: None }
    }

    /// Waits until the client may run another query and the queue may run another plan.
    pub(super) async fn plan(&self) -> Turn<'_> {
        let query_permit = self.turn().await;
        Turn { _plan: Some(permit(&self.queue.plans).await), ..query_permit }
    }
}

impl Turn<'_> {
    /// Runs `work` on the compute pool. Other queries get their turn between two calls.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        context: &MasterContext,
        name: &'static str,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Fault> {
        let _permit = permit(&self.queue.computed).await;
        let platform = context.system.platform();
        let path = cluster_path();
        let done = platform.blocking(BlockingClass::Compute, name, path.as_str(), deadline, work);
        done.await.map_err(|error| Fault::from_error(FaultCode::NotStarted, name, &error))
    }
}

async fn permit(semaphore: &Semaphore) -> SemaphorePermit<'_> {
    semaphore.acquire().await.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn take_all(queue: &Arc<Queue>, uid: u32) -> Vec<Place> {
        std::iter::from_fn(|| queue.admit(Asker::User(uid))).collect()
    }

    #[test]
    fn queue_slots_are_limited_per_client_and_readers_cannot_block_writers() {
        let pool = Questions::default();
        let greedy = take_all(&pool.lookers, 1000);
        assert_eq!(greedy.len(), OF_ASKER_MAX);
        assert!(pool.lookers.admit(Asker::User(1001)).is_some());
        let others: Vec<_> = (1001..1100).flat_map(|uid| take_all(&pool.lookers, uid)).collect();
        assert_eq!(greedy.len() + others.len(), OF_ALL_MAX);
        assert!(pool.lookers.admit(Asker::User(2000)).is_none());
        assert!(pool.others.admit(Asker::User(0)).is_some());
        drop((greedy, others));
        assert!(pool.lookers.askers.lock().expect("not poisoned").is_empty());
    }

    #[tokio::test]
    async fn a_client_waits_only_for_its_own_queries() {
        let pool = Questions::default();
        let admit = |uid| pool.lookers.admit(Asker::User(uid)).expect("a free slot");
        let first = admit(1000);
        let second = admit(1000);
        let other = admit(1001);
        let running = first.plan().now_or_never().expect("no query is ahead of it");
        assert!(second.plan().now_or_never().is_none());
        assert!(other.plan().now_or_never().is_some());
        drop(running);
        assert!(second.plan().now_or_never().is_some());
    }
}
