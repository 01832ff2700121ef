//! Integration tests of the links.

mod bulk;
mod ca_rotation;
mod connection_limits;
mod fixture;
mod identity;
mod local;
mod quic_clients;
mod quic_conformance;
mod quic_faults;
mod sim;
mod tcp;
