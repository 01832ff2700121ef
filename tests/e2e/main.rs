//! Faults with real processes: real `gantry` binaries, real QEMU with the tiny guest, real files.
//!
//! Every test has a directory and loopback addresses of its own, so that all may run at once.
//! Whatever a test starts ends with it, guests too. Deliberately absent: what the simulation does
//! better (many seeds, many nodes, broken networks).

mod backup;
mod certificates;
mod client_death;
mod commit_points;
mod completion;
mod console;
mod crash_points;
mod cut_off;
mod daily;
mod defaults;
mod demo;
mod disk_content;
mod disk_full;
mod grow_disk;
mod guest_death;
mod guest_start;
mod guide;
mod images;
mod joining;
mod leader_death;
mod live_disks;
mod local_access;
mod maintenance;
mod many_questions;
mod master_ip;
mod membership;
mod merge;
mod migration;
mod model;
mod moves;
mod os;
mod past_master;
mod power;
mod readding;
mod recovery;
mod refusals;
mod repository;
mod restores;
mod rig;
mod routing;
mod service;
mod takeover;
mod takeovers;
mod tools;
mod tracing;
mod verify;
