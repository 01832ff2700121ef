//! Jobs and workflows: their progress, their control, queue limits and the records of tasks.

pub(super) mod busy;
pub(super) mod control;
mod created;
pub(super) mod journal;
pub(super) mod submitter;
pub(super) mod task_records;
pub(super) mod workflows;
