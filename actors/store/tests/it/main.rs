//! Tests of the store through its public API.

mod batching;
mod cluster;
mod comparison;
mod determinism;
mod fixtures;
mod history;
mod levels;
mod network;
mod one_voter;
mod overload;
mod power;
mod recovery;
mod three_voters;
