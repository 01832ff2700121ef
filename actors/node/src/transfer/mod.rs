//! Migrations between this node and others.

pub(crate) mod incoming;
pub(crate) mod outgoing;
pub(crate) mod tunnel;
