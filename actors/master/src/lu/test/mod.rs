//! Units for tests.

mod allocator;
mod delay;
#[cfg(feature = "next-version")]
mod next;
