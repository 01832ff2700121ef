//! Powers other machines on and off, with a fence agent or Ganeti's out-of-band helper.

pub(crate) mod fence_agent;
mod oob;
