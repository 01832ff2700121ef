//! Admission control and concurrency limits for expensive queries.
//!
//! Read-only clients (users with read access, and nodes that are not master candidates) must not be
//! able to stall the cluster. Expensive queries therefore run outside the cluster actor, on their
//! own thread pool and against an immutable snapshot. All read-only clients share one computation
//! at a time and take turns. Clients that may change the cluster have a separate queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::messages::{SubmitJobs, cluster_path};
use gantry_runtime::{BlockingClass, Delivery, Sender};
use gantry_wire::Message as _;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use uuid::Uuid;

use crate::context::MasterContext;

/// Maximum number of running and waiting queries per client. A lower value breaks scripts that
/// start many commands at once; with a higher one, a single user could fill the queue.
const QUERIES_PER_CLIENT_MAX: usize = 128;

/// Maximum number of running and waiting queries per queue. Each is a task of the cluster actor,
/// which stops receiving messages when it has too many tasks.
const QUERIES_PER_QUEUE_MAX: usize = 1_024;

const _: () = assert!(2 * QUERIES_PER_QUEUE_MAX < gantry_runtime::TASKS_MAX);

/// The concurrency limits of one queue.
struct Limits {
    /// Running queries per client.
    per_client: usize,
    /// Running plans. Each may use tens of megabytes and wait for nodes.
    plans: usize,
    /// Concurrent computations. The pool has as many threads as both queues allow together.
    computations: usize,
}

const READER_LIMITS: Limits = Limits { per_client: 1, plans: 4, computations: 1 };
const WRITER_LIMITS: Limits = Limits { per_client: 16, plans: 16, computations: 2 };

/// The sender of a query. Forwarded queries count against the node that forwards them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    /// A caller in this process.
    Local,
    /// A user of this machine.
    User(u32),
    /// The holder of a certificate.
    Certificate(Uuid),
}

impl Client {
    fn from_delivery(delivery: &Delivery) -> Self {
        match &delivery.from {
            Sender::Local => Self::Local,
            Sender::Peer(peer) => match peer.local_user {
                Some(uid) => Self::User(uid),
                None => Self::Certificate(peer.certificate.subject),
            },
        }
    }
}

/// The queues for expensive queries.
pub(super) struct QueryPool {
    readers: Arc<Queue>,
    writers: Arc<Queue>,
}

/// The queries of one class of clients.
struct Queue {
    limits: Limits,
    plans: Semaphore,
    computations: Semaphore,
    clients: Mutex<BTreeMap<Client, ClientState>>,
}

struct ClientState {
    n_queries: usize,
    permits: Arc<Semaphore>,
}

/// A slot in a queue, released on drop.
pub(super) struct QueueSlot {
    queue: Arc<Queue>,
    client: Client,
    permits: Arc<Semaphore>,
}

/// Permission for a query to run now.
pub(super) struct QueryPermit<'a> {
    queue: &'a Queue,
    _client: SemaphorePermit<'a>,
    _plan: Option<SemaphorePermit<'a>>,
}

impl Default for QueryPool {
    fn default() -> Self {
        Self { readers: Queue::new(READER_LIMITS), writers: Queue::new(WRITER_LIMITS) }
    }
}

impl QueryPool {
    /// Reserves a queue slot for the query in `delivery`.
    ///
    /// # Errors
    /// `NotStarted` if too many queries are waiting. The client may retry later.
    pub(super) fn admit(&self, delivery: &Delivery) -> Result<QueueSlot, Fault> {
        let queue = if is_read_only(delivery) { &self.readers } else { &self.writers };
        queue.admit(Client::from_delivery(delivery)).ok_or_else(|| {
            let text = "too many queries are waiting for the master";
            Fault::new(FaultCode::NotStarted, text)
        })
    }
}

/// Whether the sender has no right to change the cluster.
pub(super) fn is_read_only(delivery: &Delivery) -> bool {
    !delivery.role().may(SubmitJobs::ACCESS)
}

impl Queue {
    fn new(limits: Limits) -> Arc<Self> {
        let plans = Semaphore::new(limits.plans);
        let computations = Semaphore::new(limits.computations);
        Arc::new(Self { limits, plans, computations, clients: Mutex::default() })
    }

    fn admit(self: &Arc<Self>, client: Client) -> Option<QueueSlot> {
        let mut clients = self.clients.lock();
        let n_total: usize = clients.values().map(|entry| entry.n_queries).sum();
        let n_own = clients.get(&client).map_or(0, |entry| entry.n_queries);
        if n_total >= QUERIES_PER_QUEUE_MAX || n_own >= QUERIES_PER_CLIENT_MAX {
            return None;
        }
        let entry = clients.entry(client).or_insert_with(|| ClientState {
            n_queries: 0,
            permits: Arc::new(Semaphore::new(self.limits.per_client)),
        });
        entry.n_queries += 1;
        Some(QueueSlot { queue: Arc::clone(self), client, permits: Arc::clone(&entry.permits) })
    }
}

impl Drop for QueueSlot {
    fn drop(&mut self) {
        let mut clients = self.queue.clients.lock();
        if let Some(entry) = clients.get_mut(&self.client) {
            entry.n_queries -= 1;
            if entry.n_queries == 0 {
                clients.remove(&self.client);
            }
        }
    }
}

impl QueueSlot {
    /// Waits until the client may run another query.
    pub(super) async fn acquire(&self) -> QueryPermit<'_> {
        QueryPermit {
            queue: &self.queue,
            _client: acquire_permit(&self.permits).await,
            _plan: None,
        }
    }

    /// Waits until the client may run another query and the queue may run another plan.
    pub(super) async fn acquire_for_plan(&self) -> QueryPermit<'_> {
        let query_permit = self.acquire().await;
        QueryPermit { _plan: Some(acquire_permit(&self.queue.plans).await), ..query_permit }
    }
}

impl QueryPermit<'_> {
    /// Runs `work` on the compute pool. Other queries get their turn between two calls.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        context: &MasterContext,
        name: &'static str,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Fault> {
        let _permit = acquire_permit(&self.queue.computations).await;
        let platform = context.system.platform();
        let path = cluster_path();
        let done =
            platform.run_blocking(BlockingClass::Compute, name, path.as_str(), deadline, work);
        done.await.map_err(|error| Fault::from_error(FaultCode::NotStarted, name, &error))
    }
}

async fn acquire_permit(semaphore: &Semaphore) -> SemaphorePermit<'_> {
    semaphore.acquire().await.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn take_all(queue: &Arc<Queue>, uid: u32) -> Vec<QueueSlot> {
        std::iter::from_fn(|| queue.admit(Client::User(uid))).collect()
    }

    #[test]
    fn queue_slots_are_limited_per_client_and_readers_cannot_block_writers() {
        let pool = QueryPool::default();
        let greedy = take_all(&pool.readers, 1000);
        assert_eq!(greedy.len(), QUERIES_PER_CLIENT_MAX);
        assert!(pool.readers.admit(Client::User(1001)).is_some());
        let others: Vec<_> = (1001..1100).flat_map(|uid| take_all(&pool.readers, uid)).collect();
        assert_eq!(greedy.len() + others.len(), QUERIES_PER_QUEUE_MAX);
        assert!(pool.readers.admit(Client::User(2000)).is_none());
        assert!(pool.writers.admit(Client::User(0)).is_some());
        drop((greedy, others));
        assert!(pool.readers.clients.lock().is_empty());
    }

    #[tokio::test]
    async fn a_client_waits_only_for_its_own_queries() {
        let pool = QueryPool::default();
        let admit = |uid| pool.readers.admit(Client::User(uid)).expect("a free slot");
        let first = admit(1000);
        let second = admit(1000);
        let other = admit(1001);
        let running = first.acquire_for_plan().now_or_never().expect("no query is ahead of it");
        assert!(second.acquire_for_plan().now_or_never().is_none());
        assert!(other.acquire_for_plan().now_or_never().is_some());
        drop(running);
        assert!(second.acquire_for_plan().now_or_never().is_some());
    }
}
