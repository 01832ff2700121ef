//! Units for tests.

mod allocator;
mod delay;
mod jqueue;
#[cfg(feature = "next-version")]
mod next;
mod os_params;
