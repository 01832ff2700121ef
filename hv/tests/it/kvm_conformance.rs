//! Runs the conformance suite on real QEMU, emulated with TCG.
//!
//! covers: H130 H131 H132 H133 H135 H145 H152 H154 H157 H159 H167

use crate::kvm_fixture::KvmFixture;

gantry_hv::conformance_tests!(
    KvmFixture::new, ignore = "needs QEMU"; console reset pause hotplug saved_memory
);
