//! Batches several steps into one log entry.
//!
//! A configuration change takes effect when its entry is applied, and has no external effect that
//! must wait for the disk. So consecutive changes, and the call, wait or opcode end that follows
//! them, share one atomic entry. This saves two entries when an instance is created and started.
//!
//! If the log rejects such an entry, it does not say which step was at fault. None of the steps has
//! then begun, and the rest of the opcode uses one entry per step to find the failing one.

use super::machine::BatchStart;
use super::machine::JobMachine;
use super::protocol::JobEffect;

/// Maximum number of configuration changes in one entry. Fewer would cost more disk flushes; many
/// more would bring the entry close to the size limit.
pub(super) const BATCH_STEPS_MAX: usize = 16;

impl JobMachine {
    /// Starts a batch unless one is open. Call this before adding a step to the pending entry.
    pub(super) fn open_batch(&mut self) {
        let n_facts = self.pending_facts.len();
        let n_steps = self.steps.len();
        self.batch.get_or_insert(BatchStart { n_facts, n_steps });
    }

    /// Whether the step after a configuration change may share its entry.
    pub(super) fn can_extend_batch(&self) -> bool {
        let n_open = self.batch.map_or(0, |batch| self.steps.len() - batch.n_steps);
        !self.is_batching_disabled && n_open < BATCH_STEPS_MAX
    }

    /// Discards a rejected batch and retries its steps one by one. Returns `None` if there is
    /// nothing to split. `ends_with_step` tells whether the entry ended with the start of a step.
    pub(super) fn split_batch(&mut self, ends_with_step: bool) -> Option<Vec<JobEffect>> {
        let batch = self.batch.take()?;
        if self.is_batching_disabled || (ends_with_step && self.steps.len() == batch.n_steps + 1) {
            return None;
        }
        self.is_batching_disabled = true;
        self.steps.truncate(batch.n_steps);
        self.reduced_locks = None;
        self.rollback_cause = None;
        self.pending_facts = std::mem::take(&mut self.committing_facts);
        self.pending_facts.truncate(batch.n_facts);
        Some(self.decide())
    }
}
