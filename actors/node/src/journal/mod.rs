//! A node's intent journal: the calls that the node has accepted, and their results.
//!
//! It owns one file, `<state-dir>/agent.redb`, and the rules that make each effect happen once:
//!
//! - An intent is on disk before its effect begins, and a result before it is sent.
//! - The highest master term, each job's highest attempt and each instance's highest epoch are on
//!   disk before anything is done under them. Lower ones are refused.
//! - A step ID always names the same call. A settled job never begins another step.
//!
//! The journal also stores each instance's last start, the local overrides, and whether this
//! machine may have the master IP.
//!
//! Unless it says otherwise, a method may wait for the disk, so call it only from a blocking
//! thread. The effects and their recovery are in `calls`.

mod error;
mod group;
mod local;
mod master_ip;
mod open;
mod rules;
mod tables;

use std::collections::BTreeSet;
use std::path::Path;

use parking_lot::Mutex;

pub use error::JournalError;
use gantry_model::ids::{JobAttempt, JobId, MasterTerm, Revision};
use gantry_model::jobs::steps::{StepId, StepResult};
use gantry_model::messages::CallNode;
use gantry_model::units::Timestamp;
use group::GroupCommit;
pub use group::QueuedWrite;
pub use local::LastStart;
pub use open::Medium;
pub use tables::FORMAT;
use tables::{StepKey, step_key};

/// The state in which [`Journal::begin`] found a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Begin {
    /// The step was unknown. Its intent is now recorded, and the effect may begin.
    New,
    /// The step has already ended with this result.
    Finished(StepResult),
    /// The intent was recorded earlier, but there is no result.
    Open(Box<CallNode>),
}

/// An intent that the next flush will include; see [`Journal::queue_intent`].
#[must_use]
pub struct QueuedIntent {
    write: QueuedWrite<Begin>,
    step: StepId,
    oldest_unfinished_job: JobId,
}

impl QueuedIntent {
    /// See [`QueuedWrite::is_flushed`].
    #[must_use]
    pub fn is_flushed(&self) -> bool {
        self.write.is_flushed()
    }
}

/// The intent journal. A node's actors share it, and concurrent writers share one flush.
#[derive(Debug)]
pub struct Journal {
    disk: GroupCommit,
    /// Steps whose effect may have begun. Kept in memory for when the disk cannot be read.
    begun: Mutex<BTreeSet<StepKey>>,
}

impl Journal {
    /// Opens the journal at `path`, or creates it.
    ///
    /// # Errors
    /// `Disk` if the file is unusable or damaged, or `Format` if another version wrote it.
    pub fn open(path: &Path) -> Result<Self, JournalError> {
        Self::open_on(Medium::File(path.to_owned()))
    }

    /// Opens the journal on `medium`, or creates it.
    ///
    /// # Errors
    /// As for [`Journal::open`].
    pub fn open_on(medium: Medium) -> Result<Self, JournalError> {
        let disk = GroupCommit::open(medium)?;
        let begun = disk.submit(rules::list_begun_steps)?;
        Ok(Self { disk, begun: Mutex::new(begun) })
    }

    /// Checks the fencing tokens, and persists them if they are the highest so far.
    ///
    /// # Errors
    /// [`JournalError::StaleTerm`], `StaleAttempt` or `Settled` for an outdated token, or `Disk`.
    pub fn admit(
        &self,
        term: MasterTerm,
        attempt: JobAttempt,
        job: JobId,
    ) -> Result<(), JournalError> {
        self.disk.submit(move |tables| rules::admit(tables, term, attempt, job))
    }

    /// Admits the tokens of a call, forgets settled jobs, and records the intent, all in one flush.
    /// When this returns [`Begin::New`], the intent is on disk. `now` is kept with a start.
    ///
    /// # Errors
    /// Fails if a token is stale, with `OtherCall` if the step ID belongs to another call, or with
    /// `Disk`. The effect must not begin then.
    pub fn begin(&self, call: &CallNode, now: Timestamp) -> Result<Begin, JournalError> {
        self.commit_intent(self.queue_intent(call.clone(), now)?)
    }

    /// The first half of [`Journal::begin`], which does not wait for the disk. Any later flush
    /// includes the intent, but the effect must wait for [`Journal::commit_intent`].
    ///
    /// # Errors
    /// `Encode` if the call cannot be encoded.
    pub fn queue_intent(
        &self,
        call: CallNode,
        now: Timestamp,
    ) -> Result<QueuedIntent, JournalError> {
        let encoded = tables::encode("intent", &call)?;
        let step = call.step;
        let oldest_unfinished_job = call.oldest_unfinished_job.min(call.step.job);
        let write = self.disk.enqueue(move |tables| rules::begin(tables, &call, &encoded, now));
        Ok(QueuedIntent { write, step, oldest_unfinished_job })
    }

    /// The second half of [`Journal::begin`].
    ///
    /// # Errors
    /// As for [`Journal::begin`].
    pub fn commit_intent(&self, intent: QueuedIntent) -> Result<Begin, JournalError> {
        let QueuedIntent { write, step, oldest_unfinished_job } = intent;
        let begin = self.disk.wait(write)?;
        self.forget_below(oldest_unfinished_job);
        self.with_begun(|begun| begun.insert(step_key(step)));
        Ok(begin)
    }

    /// Whether the effect of this step may have begun, in this run of the daemon or an earlier one.
    /// It is answered from memory, to interpret a failure of [`Journal::begin`]: `false` means that
    /// nothing has happened, and `true` that the outcome is unknown until the disk works again.
    #[must_use]
    pub fn may_have_begun(&self, step: StepId) -> bool {
        self.with_begun(|begun| begun.contains(&step_key(step)))
    }

    /// Records how a step ended.
    ///
    /// # Errors
    /// `NotBegun`, `OtherResult` if the step already has a different result, or `Disk`.
    pub fn finish(&self, step: StepId, result: &StepResult) -> Result<(), JournalError> {
        self.commit_result(self.queue_result(step, result)?)
    }

    /// The first half of [`Journal::finish`], which does not wait for the disk.
    ///
    /// # Errors
    /// `Encode` if the result cannot be encoded.
    pub fn queue_result(
        &self,
        step: StepId,
        result: &StepResult,
    ) -> Result<QueuedWrite<()>, JournalError> {
        let encoded = tables::encode("result", result)?;
        Ok(self.disk.enqueue(move |tables| rules::finish(tables, step, &encoded)))
    }

    /// The second half of [`Journal::finish`].
    ///
    /// # Errors
    /// As for [`Journal::finish`].
    pub fn commit_result(&self, result: QueuedWrite<()>) -> Result<(), JournalError> {
        self.disk.wait(result)
    }

    /// Persists a master term, and returns the results of these steps (`None` if a step has not
    /// ended). No call from an older term can begin afterwards.
    ///
    /// # Errors
    /// [`JournalError::StaleTerm`] if a higher term was seen, or `Disk`.
    pub fn install_term(
        &self,
        term: MasterTerm,
        steps: &[StepId],
    ) -> Result<Vec<(StepId, Option<StepResult>)>, JournalError> {
        let steps = steps.to_vec();
        self.disk.submit(move |tables| rules::install_term(tables, term, &steps))
    }

    /// Deletes all records of jobs below `oldest_unfinished_job`, and refuses these jobs from now
    /// on.
    ///
    /// # Errors
    /// `Disk` if the file cannot be written.
    pub fn prune(&self, oldest_unfinished_job: JobId) -> Result<(), JournalError> {
        self.disk.submit(move |tables| rules::prune(tables, oldest_unfinished_job))?;
        self.forget_below(oldest_unfinished_job);
        Ok(())
    }

    /// The highest revision of the cluster's log that this node has seen.
    ///
    /// # Errors
    /// `Disk` if the file cannot be read.
    pub fn revision(&self) -> Result<Revision, JournalError> {
        self.disk.submit(rules::revision)
    }

    /// Records that the cluster's log has reached `revision`.
    ///
    /// # Errors
    /// `Disk` if the file cannot be written.
    pub fn record_revision(&self, revision: Revision) -> Result<(), JournalError> {
        self.disk.submit(move |tables| rules::record_revision(tables, revision))
    }

    /// The calls of the steps that have begun but not ended, for diagnostics and tests.
    ///
    /// # Errors
    /// `Damaged` if an intent cannot be decoded, or `Disk`.
    pub fn list_open_intents(&self) -> Result<Vec<CallNode>, JournalError> {
        self.disk.submit(rules::list_open_intents)
    }

    /// The number of flushes that committed a change, for diagnostics and tests.
    #[must_use]
    pub fn n_flushes(&self) -> u64 {
        self.disk.n_flushes()
    }

    fn forget_below(&self, job: JobId) {
        self.with_begun(|begun| {
            if begun.first().is_some_and(|first| first.0 < job.0) {
                *begun = begun.split_off(&(job.0, 0, 0, 0));
            }
        });
    }

    fn with_begun<T>(&self, f: impl FnOnce(&mut BTreeSet<StepKey>) -> T) -> T {
        f(&mut self.begun.lock())
    }
}
