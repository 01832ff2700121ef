//! The parts of the actors below `/node/<uuid>` that own work which outlives a call.
//!
//! Each permanent actor owns one table, and runs no code that uses a disk, a repository or the
//! network. That code runs in children, one for each piece of work, so that a panic ends only that
//! work. `docs/design/services.md` says what each failure costs.

pub(crate) mod handle;
pub(crate) mod supervisor;
pub(crate) mod task;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod work_locks;
