//! The cell that runs one actor. [`Core`] is its state machine, and `shell` runs it as a task.

mod core;
mod letter;
mod shell;
mod turn_clock;

pub(crate) use letter::{ClosureLetter, Letter, MessageLetter, Opened};
pub(crate) use shell::run;

pub(crate) use self::core::{Core, Lifetime};
