//! Tests of the workflows that the master drives.

mod fixture;
mod moves;
mod power;
mod repair;
mod rolling;
