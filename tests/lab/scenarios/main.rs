//! Scenarios on real hypervisors and storage. `cargo xtask lab NAME` runs them; see `gantry_lab`.

mod conformance;
mod drbd;
mod lvm;
mod readme;
mod recordings;
mod shared;
mod smoke;
mod thin;
