//! Tests of the runtime's guarantees. They use simulated nodes unless real threads matter.

mod actix_bridge;
mod asks;
mod fixture;
mod futures;
mod introspection;
mod mailboxes;
mod network;
mod one_thread;
mod passivation;
mod platforms;
mod remote;
mod supervision;
mod threads;
mod watching;
