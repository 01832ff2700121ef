//! The actor system: refs, mailboxes, supervision, death watch and the platform.
//!
//! This crate manages the actors of one node and delivers messages to local and remote actors. An
//! [`Actor`] is a struct with one [`Handler`] per message. A [`System`] spawns actors and returns
//! refs: a [`LocalRef`] knows the actor's type, while an [`ActorRef`] knows only the message type
//! and works for both local and remote receivers. A [`Platform`] provides threads, time, randomness
//! and pools for blocking work, either real or simulated.
//!
//! Senders can rely on the following:
//!
//! - `tell` reports whether the message was accepted. Mailboxes are bounded in messages and bytes.
//! - `ask` ends by its deadline with one of four outcomes, which is always accurate: *done*, *not
//!   delivered*, *not started* or *unknown* ([`gantry_wire::AskError`]).
//! - Dropping an ask does not cancel its message. An expired deadline does.
//! - A panic is caught, published as a [`SystemEvent`] and reported to the askers. The actor is
//!   restarted according to its [`Supervision`]; refs and queued messages survive.
//!
//! The runtime is built on actix, whose types appear only in the [bridge](#plain-actix) to plain
//! actix actors. It opens no sockets (the caller attaches a `Link`), and takes time and randomness
//! only from the platform.
//!

#![doc = include_str!("guide.md")]
#![warn(missing_docs)]

mod actix_bridge;
mod actor;
mod bulk;
mod cell;
mod context;
mod delivery;
mod flight;
mod mailbox;
mod names;
mod platform;
mod protocol;
mod quick;
mod reference;
mod reply;
mod segments;
mod supervision;
mod system;
mod task_table;

pub use actix_bridge::{ActixAddress, Checked, IN_FLIGHT_MAX, Publication};
pub use actor::{Actor, Handler};
pub use bulk::{Bulk, BulkKind};
pub use context::{Context, TASKS_MAX, TimerHandle};
pub use delivery::{ASK_TIMEOUT, AskOptions, Deadline, Delivery, Sender, TELL_DEADLINE};
pub use flight::{FLIGHT_RECORDS, Failure, FlightRecord, SLOWEST_KEPT, Stall};
pub use mailbox::{MAILBOX_BYTES, MAILBOX_MESSAGES, MailboxLimits};
pub use platform::{
    BlockingClass, BlockingError, Clock, Platform, PlatformError, RealConfig, STUCK_AFTER, SimNode,
    TaskHandle, raise_thread_priority, simulate,
};
pub use protocol::Protocol;
pub use quick::{QuickError, QuickNode};
pub use reference::{ActorRef, LocalRef};
pub use reply::{Ask, Reply};
pub use supervision::{
    BACKOFF_FIRST, BACKOFF_MAX, Backoff, Escalation, RESTARTS_MAX, RESTARTS_WINDOW, Supervision,
};
pub use system::{
    ACTORS_MAX, ActorEvent, ActorInfo, ActorWatch, EVENTS_KEPT, ExitReason, FlightLog, Location,
    NodeCertainty, Router, SpawnError, SpawnOptions, System, SystemConfig, SystemEvent, Thread,
    WATCH_EVENTS_KEPT, WATCHES_MAX, WATCHES_PER_NODE_MAX,
};
pub use task_table::TaskGroup;
