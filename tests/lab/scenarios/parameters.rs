//! Observes the effect of each hypervisor parameter, for the table in `docs/parameters.md`.

mod containers;
mod kvm;
mod xen;
