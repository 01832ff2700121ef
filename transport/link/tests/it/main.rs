//! Integration tests of the links.

mod bulk;
mod crowds;
mod identity;
mod local;
mod quic_clients;
mod quic_conformance;
mod quic_faults;
mod retiring;
mod rig;
mod sim;
