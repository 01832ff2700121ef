//! Integration tests of the hypervisors. Those in `lab` only run in a lab machine.

mod fake_conformance;
mod fake_migration;
mod fake_store;
mod kvm;
mod kvm_cdrom;
mod kvm_conformance;
mod kvm_fixture;
mod kvm_foreign_machines;
mod kvm_guest;
mod kvm_handover;
mod kvm_isolation;
mod kvm_machine;
mod kvm_matrix;
mod kvm_media;
mod kvm_migration;
mod kvm_network;
mod kvm_params;
mod kvm_post_copy;
mod kvm_quiesce;
mod kvm_rate_limits;
mod kvm_resize;
mod kvm_suspend;
mod lab;
mod namespace;
mod network_conformance;
mod tiny_guest;
