//! What the node records about itself and its guests, and sends to the master without being asked.

pub mod feed;
pub(crate) mod usage;
pub(crate) mod wait;
