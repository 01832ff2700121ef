//! The handlers of API version 2, Ganeti's remote API. `docs/api.md` lists the differences.

pub(crate) mod adjust;
pub(crate) mod cluster;
pub(crate) mod jobs;
pub(crate) mod objects;
