//! Migrations between this node and others.

pub(crate) mod incoming;
pub(crate) mod outgoing;
mod replies;
pub(crate) mod switchover;
pub(crate) mod tunnel;
