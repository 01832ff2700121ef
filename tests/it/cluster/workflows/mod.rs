//! Tests of the workflows that the master drives.

mod fixture;
mod moves;
mod node_maintenance;
mod power;
mod repair;
mod rolling;
