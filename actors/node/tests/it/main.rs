//! Integration tests of the intent journal and of the node agent's actors. Most use real journals
//! and fake backends on the simulated platform.

mod actor_failures;
mod allocators;
mod backup_actors;
mod backups;
mod calls;
mod console;
mod crashes;
mod disk_trouble;
mod downloads;
mod every_call;
mod facts;
mod faulty;
mod fixture;
mod guests;
mod hooks;
mod hung_storage;
mod hypervisor_outages;
mod journal;
mod local;
mod oob;
mod qemu;
mod real;
mod replicas;
mod reports;
mod startup;
mod transfers;
