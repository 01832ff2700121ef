//! The blocks of a disk that have changed since its backups, kept across the runs of its guest.
//!
//! ```text
//!          start, or arrival after a migration
//!  closed ─────────────────────────────────────▶ open: QEMU's dirty bitmaps have the rest
//!         ◀─────────────────────────────────────
//!          orderly end: the bitmaps are added
//! ```
//!
//! A record is closed only after its hypervisor has exited. A crash thus leaves an open record of a
//! process that is gone, which is never used. A record that is lost only costs a full read. Other
//! writers are the business of the log: see [`gantry_model::config::change_tracking`].

mod blocks;
mod files;
mod record;

pub(crate) use blocks::BLOCK_BYTES;
pub use blocks::ChangedBlocks;
pub use files::ChangeRecords;
pub use record::{ChangeRecord, Changes, Checkpoint, CheckpointRequest};
