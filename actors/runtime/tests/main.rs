//! Tests of the runtime's guarantees. They use simulated nodes unless real threads matter.

mod asks;
mod futures;
mod introspection;
mod mailboxes;
mod network;
mod one_thread;
mod passivation;
mod platforms;
mod remote;
mod rig;
mod supervision;
mod threads;
mod watching;
