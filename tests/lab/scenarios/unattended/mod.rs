//! Scenarios for `docs/fencing.md` and `docs/notifications.md`, with default timeouts.
//!
//! Emulated machines have DRBD and a watchdog. Containers have systemd and a real fence agent, and
//! run at full speed. `ROUNDS` sets the number of incidents.

#![expect(clippy::disallowed_methods, reason = "the timeouts of the lab run in real time")]

mod containers;
mod controller;
mod machines;
mod rack;
mod rounds;
mod site;
