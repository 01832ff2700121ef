//! Ganeti's developer tools. They are frozen: we keep them working but add no features.

pub(crate) mod fmtjson;
pub(crate) mod listrunner;
pub(crate) mod test_confd;
pub(crate) mod test_jobqueue;
pub(crate) mod test_osparams;
pub(crate) mod wconfd;
