//! End-to-end tests with real `gantry` processes, real QEMU with the tiny guest, and real files.
//!
//! Every test has its own directory and loopback addresses, so all tests can run in parallel. When
//! a test ends, everything that it started is killed, including guests. Tests with many seeds, many
//! nodes or unreliable networks belong in the simulation.

mod async_replicas;
mod backup;
mod backup_copies;
mod certificates;
mod changed_blocks;
mod client_death;
mod clones;
mod commit_points;
mod completion;
mod configuration;
mod console;
mod crash_points;
mod cross_cluster;
mod daily;
mod defaults;
mod demo;
mod dialect;
mod disk_content;
mod disk_full;
mod drills;
mod explanations;
mod fence_agents;
mod fixture;
mod frozen_storage;
mod grow_disk;
mod guest_death;
mod guest_start;
mod guide;
mod images;
mod import;
mod joining;
mod launch;
mod leader_death;
mod live_disks;
mod local_access;
mod local_override;
mod maintenance;
mod master_ip;
mod membership;
mod merge;
mod migration;
mod moves;
mod notifications;
mod operator_errors;
mod os;
mod partition;
mod power;
mod prometheus;
mod readding;
mod recovery;
mod repository;
mod request_burst;
mod restores;
mod routing;
mod sequences;
mod service;
mod takeover;
mod takeover_series;
mod tools;
mod tracing;
mod transfers;
mod verify;
