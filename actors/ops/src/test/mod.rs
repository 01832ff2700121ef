//! Logical units for testing and debugging a cluster.

mod allocator;
mod delay;
mod jqueue;
#[cfg(feature = "next-version")]
mod next;
mod os_params;
