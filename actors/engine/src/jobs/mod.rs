//! Job scheduling and execution. [`JobMachine`] decides what a running job does next.
//!
//! ```text
//!            declare ──▶ lock ──▶ (next stage)             per opcode
//!                          │
//!                          ▼
//!              declare facts ──▶ gather ──▶ check
//!                                             │ plan
//!                                             ▼
//!        ┌──────────────▶ decide next ──▶ commit "step began" ──▶ call ──┐
//!        │                    │ finish                                   │ ended
//!        └────────────────────┼──────────────────────────────────────────┘
//!                             ▼                        failed ▼
//!                 commit "opcode ended"  ◀── undo … undo ◀── commit "rollback"
//! ```
//!
//! The machine sequences the work and records it. The decisions of the logical unit arrive as
//! events, and all I/O leaves as effects. The intent is committed before any external effect, so
//! after a crash a new machine can resume from the job's record.
//!
//! The master's job actor drives the machine. The machine does not interpret locks or plans, and
//! does not know how calls are transported.

mod batch;
mod convoy;
mod early_release;
mod exclusive_check;
mod execute;
mod filters;
mod kill;
mod machine;
mod protocol;
mod rejection;
mod resume;
mod rollback;
mod scheduler;
mod slots;
mod slow_check;

pub use convoy::Convoys;
pub use machine::JobMachine;
pub use protocol::{
    CallEnd, JobEffect, JobEvent, LockStage, NextStep, RETRY_DELAY_MAX, RETRY_DELAY_MIN,
};
pub use scheduler::{Readiness, Scheduler, readiness};

#[cfg(test)]
mod tests;
