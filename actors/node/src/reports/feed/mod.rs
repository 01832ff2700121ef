//! The event feed from a node to the master. It numbers the node's events, and makes the master's
//! observed state converge even if reports are lost.
//!
//! [`FeedState`] does no I/O: it takes events, and returns what to send and when to wake it. The
//! node actor drives it. The feed does not know which node is the master, because the path
//! `/cluster` is routed there.

mod guests;
mod state;
#[cfg(test)]
mod tests;

pub use guests::KnownGuests;
pub use state::{
    BACKOFF_FIRST, BACKOFF_MAX, BATCH_EVENTS_MAX, FeedEffect, FeedEvent, FeedPosition, FeedState,
    NOT_A_MEMBER_DELAY, QUEUE_EVENTS_MAX,
};
