//! A guest's serial console, as the instance actor offers it: output is read by offset, and input
//! is written in order.
//!
//! This module owns the output ring buffer and the task that fills it. It does not interpret escape
//! sequences, and it leaves authorization to the access class of the messages.

mod pump;
mod ring;

pub(crate) use pump::{Console, INPUT_BYTES_MAX};
pub use ring::{CONSOLE_RING_BYTES, ConsoleRing};
