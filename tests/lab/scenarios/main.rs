//! Scenarios on real hypervisors and storage. `cargo xtask lab NAME` runs them; see `gantry_lab`.

mod adoption;
mod backups;
mod clone;
mod conformance;
mod disks;
mod drbd;
mod firewall;
mod kvm;
mod lvm;
mod migrate;
mod network;
mod one_writer;
mod packets;
mod power_loss;
mod qa;
mod readme;
mod recordings;
mod replicas;
mod services;
mod settings;
mod shared;
mod slow_network;
mod smoke;
mod thin;
mod unattended;
mod voter;
