//! The handlers of API version 2, Ganeti's remote API. See `docs/ganeti-differences.md`.

pub(crate) mod adjust;
pub(crate) mod cluster;
pub(crate) mod jobs;
pub(crate) mod objects;
