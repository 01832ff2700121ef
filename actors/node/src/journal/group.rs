//! Group commit: several writers share one flush.
//!
//! The writer that gets the database lock runs all waiting work in one transaction and commits
//! once. The other writers find their work done when they get the lock. There is no background
//! thread, so a simulation can run this inline. A writer can queue its work before it has a thread,
//! so the number of threads does not limit how many writers share a flush.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use redb::Database;

use super::JournalError;
use super::error::RuleError;
use super::open::{Medium, begin_write};
use super::tables::Tables;

/// The maximum number of writers in one flush. A batch costs one page allocation and one fsync. A
/// lower value means more flushes under load; a higher one makes the first writer of a batch wait
/// longer for the last.
const BATCH_MAX: usize = 256;

/// One writer's part of a transaction. It stores its own result until the commit has ended.
type TransactionFn = Box<dyn FnOnce(&mut Tables<'_>) -> Result<(), redb::Error> + Send>;

struct Ticket {
    work: Mutex<Option<TransactionFn>>,
    /// The result of the flush that included the work, once it has ended.
    flush_result: Mutex<Option<Result<(), JournalError>>>,
}

/// A write that the next flush will include. Dropping it withdraws it, unless a flush has taken it.
#[must_use]
pub struct QueuedWrite<T> {
    ticket: Arc<Ticket>,
    value: Arc<Mutex<Option<Result<T, JournalError>>>>,
}

impl<T> QueuedWrite<T> {
    /// Whether a flush that included this write has ended, so that committing it does not block.
    #[must_use]
    pub fn is_flushed(&self) -> bool {
        self.ticket.flush_result.lock().is_some()
    }
}

/// The database, behind a lock that batches writers.
pub(super) struct GroupCommit {
    medium: Medium,
    waiting: Mutex<Vec<Weak<Ticket>>>,
    /// `None` after a disk error, because redb must then be reopened.
    disk: Mutex<Option<Database>>,
    flushes: AtomicU64,
}

impl std::fmt::Debug for GroupCommit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupCommit").field("medium", &self.medium).finish_non_exhaustive()
    }
}

impl GroupCommit {
    pub(super) fn open(medium: Medium) -> Result<Self, JournalError> {
        let db = medium.catch_panic("open", || medium.open())?;
        Ok(Self {
            medium,
            waiting: Mutex::new(Vec::new()),
            disk: Mutex::new(Some(db)),
            flushes: AtomicU64::new(0),
        })
    }

    pub(super) fn n_flushes(&self) -> u64 {
        self.flushes.load(Ordering::Relaxed)
    }

    /// Runs `rule` in a transaction, and returns once that is durable. A refusal changes nothing.
    /// After a disk error, it is unknown whether the change was stored.
    pub(super) fn submit<T: Send + 'static>(
        &self,
        rule: impl FnOnce(&mut Tables<'_>) -> Result<T, RuleError> + Send + 'static,
    ) -> Result<T, JournalError> {
        self.wait(self.enqueue(rule))
    }

    /// Queues `rule` for the next flush. Does not wait for the disk.
    pub(super) fn enqueue<T: Send + 'static>(
        &self,
        rule: impl FnOnce(&mut Tables<'_>) -> Result<T, RuleError> + Send + 'static,
    ) -> QueuedWrite<T> {
        let value = Arc::new(Mutex::new(None));
        let slot = value.clone();
        let work: TransactionFn = Box::new(move |tables| {
            let outcome = match rule(tables) {
                Ok(value) => Ok(value),
                Err(RuleError::Refused(refusal)) => Err(refusal),
                Err(RuleError::Database(error)) => return Err(error),
            };
            *slot.lock() = Some(outcome);
            Ok(())
        });
        let ticket =
            Arc::new(Ticket { work: Mutex::new(Some(work)), flush_result: Mutex::new(None) });
        let mut waiting = self.waiting.lock();
        // Withdrawn writes would pile up while the disk hangs.
        waiting.retain(|other| other.strong_count() > 0);
        waiting.push(Arc::downgrade(&ticket));
        QueuedWrite { ticket, value }
    }

    /// Returns once the write is durable, and flushes if no other writer has done so.
    pub(super) fn wait<T>(&self, write: QueuedWrite<T>) -> Result<T, JournalError> {
        let QueuedWrite { ticket, value } = write;
        let settled = loop {
            // A write that is already durable must not wait for the flush of later ones.
            if let Some(settled) = ticket.flush_result.lock().take() {
                break settled;
            }
            let mut disk = self.disk.lock();
            if let Some(settled) = ticket.flush_result.lock().take() {
                break settled;
            }
            if ticket.work.lock().is_none() {
                break Err(JournalError::Lost);
            }
            self.flush(&mut disk);
        };
        settled?;
        let outcome = value.lock().take();
        outcome.expect("work that was flushed has left its value")
    }

    /// Commits a batch of waiting work, in order of arrival.
    fn flush(&self, disk: &mut Option<Database>) {
        let batch: Vec<_> = {
            let mut waiting = self.waiting.lock();
            let n_taken = waiting.len().min(BATCH_MAX);
            waiting.drain(..n_taken).filter_map(|ticket| ticket.upgrade()).collect()
        };
        let outcome = self.medium.catch_panic("use", || self.commit(disk, &batch));
        if outcome.is_err() {
            // redb refuses everything after an I/O error until it is opened again, and may panic
            // while it closes a damaged file.
            let closed = self.medium.catch_panic("close", || {
                drop(disk.take());
                Ok(())
            });
            if let Err(error) = closed {
                tracing::error!(%error, "the journal could not be closed");
            }
        }
        for ticket in batch {
            *ticket.flush_result.lock() = Some(outcome.clone());
        }
    }

    fn commit(
        &self,
        disk: &mut Option<Database>,
        batch: &[Arc<Ticket>],
    ) -> Result<(), JournalError> {
        let db = match disk {
            Some(db) => db,
            none => none.insert(self.medium.open()?),
        };
        let run = || {
            let txn = begin_write(db)?;
            let changed = {
                let mut tables = Tables::open(&txn)?;
                for ticket in batch {
                    let work = ticket.work.lock().take();
                    let work = work.expect("a ticket is in one batch only");
                    work(&mut tables)?;
                }
                tables.changed
            };
            if changed {
                txn.commit()?;
                self.flushes.fetch_add(1, Ordering::Relaxed);
            } else {
                txn.abort()?;
            }
            Ok::<_, redb::Error>(())
        };
        run().map_err(|error| self.medium.wrap_error("write to", error))
    }
}
