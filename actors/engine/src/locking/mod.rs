//! The lock table: lock ownership and wait queues for jobs.
//!
//! The lock actor on the leader feeds [`LockTable`] one event at a time, and so do the tests. The
//! table leaves the following to its caller:
//!
//! - Timeouts. A job that has waited too long changes its priority or withdraws its request.
//! - The journal. A release must be committed before the table learns of it.
//! - Job lifetimes. The caller sends [`LockEvent::Release`] for a dead job.
//! - Late messages from finished attempts. The table forgets jobs that neither hold nor wait for a
//!   lock, so the lock actor has to reject such messages.
//!
//! # Conflicts
//!
//! Two jobs conflict on the same lock, or on a set lock and a member of its level, unless both use
//! shared mode. A request is granted atomically once it conflicts with no holder and with no waiter
//! that is ahead of it. A requested lock is *covered* if the job already holds that lock or its set
//! in a sufficient mode. A covered lock never causes a wait.
//!
//! Waiters are ordered by *queue priority*: first by job priority, then by age, which is the job
//! ID. A waiting job inherits the best queue priority of all jobs that wait for its locks, directly
//! or transitively.
//!
//! # Freedom from deadlock
//!
//! In the wait-for graph, X → Y means that X waits and Y blocks it. The edge is a *holder edge* if
//! Y holds a conflicting lock, and a *queue edge* if Y is a conflicting waiter ahead of X. As long
//! as the graph has no cycle, some job can make progress.
//!
//! 1. *No cycle contains a queue edge.* Because of inheritance, a holder edge X → Y to a waiting Y
//!    implies that Y's queue priority is at least as good as X's. A queue edge implies that it is
//!    strictly better. The priority never gets worse along a cycle, so it cannot get better either.
//! 2. *Only two cycles of holder edges are possible.* A lock that a job waits for is not covered,
//!    so it is not below the job's highest held lock. Consider a cycle X₁ → X₂ → …, in which Xᵢ
//!    waits for aᵢ and is blocked by bᵢ, held by Xᵢ₊₁. Then aᵢ₊₁ is not below bᵢ. If bᵢ is aᵢ, or a
//!    member of the set aᵢ, the requested locks do not decrease. If bᵢ is the set of aᵢ, the next
//!    job waits either for that set (an upgrade) or for a lock above all its members, because an
//!    exclusive member would be refused and a shared member is covered. That leaves two cases:
//!    - The requested locks never decrease. Then they are all equal: two jobs upgrade one lock.
//!    - They decrease somewhere. Then one job upgrades a shared set, while another job that holds a
//!      member of that level waits for an exclusive member. (A longer cycle would include a job
//!      that waits for an exclusive member, and the upgrader blocks such a job directly.)
//! 3. The table detects both cases when the second job makes its request, and refuses it at once
//!    with the retryable [`LockError::UpgradeContended`]. The cases cannot arise in any other
//!    way, because a waiting job cannot acquire anything.
//!
//! Each job has at most one pending request, so it waits for a single set of locks. Releases never
//! wait, so all edges to a job disappear when that job ends.
//!
//! # Freedom from starvation
//!
//! A waiter is overtaken only by jobs with a better queue priority, and by jobs that hold a lock
//! that such a job waits for. At the waiter's own priority, these are the finitely many older jobs.
//! Only [`LockEvent::ChangePriority`] helps against an endless stream of higher-priority jobs.
//!
//! # Cost
//!
//! The cost of a request depends on the number of its locks. If it has to wait, the cost also
//! depends on its blockers and on the locks that the job holds. Each waiter watches one blocker on
//! one lock, and is checked again only when that blocker releases or downgrades the lock or falls
//! behind in the queue. In a long queue for one lock, each release therefore wakes only one job.

mod event;
mod index;
mod inherit;
mod order;
mod queue;
mod table;

#[cfg(test)]
mod tests;

pub use event::{LockEffect, LockError, LockEvent};
pub use order::{CHANGES_PER_REQUEST_MAX, config_lock};
pub use table::LockTable;
