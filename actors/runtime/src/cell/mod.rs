//! The cell that runs one actor. [`Core`] is its state machine, and `shell` runs it as a task.

mod core;
mod entry;
mod shell;
mod turn_clock;

pub(crate) use entry::{ClosureEntry, DispatchOutcome, MailboxEntry, MessageEntry};
pub(crate) use shell::run;

pub(crate) use self::core::{Core, LifecyclePolicy};
