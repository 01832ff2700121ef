//! Helpers that change the parameters of a QEMU guest and boot it.

use std::time::Duration;

use gantry_hv::Device;
use gantry_hv::conformance::Fixture;
use gantry_hv::test_guest::TINY_GUEST_UP;
use gantry_model::config::GuestSpec;
use gantry_model::params::KvmParams;
use tokio::io::AsyncReadExt;

use crate::kvm_fixture::KvmFixture;

/// The timeout for anything that a test waits for. Only a failing test reaches it.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(180);

/// Replaces the guest's parameters with the defaults, modified by `change`.
pub(crate) fn with_params(spec: GuestSpec, change: impl FnOnce(&mut KvmParams)) -> GuestSpec {
    let mut params = KvmParams::default();
    change(&mut params);
    GuestSpec { hvparams: params.into(), ..spec }
}

/// Starts the guest and waits until it reports on its console that it is up.
pub(crate) async fn boot(fixture: &KvmFixture, spec: &GuestSpec, disks: &[Device]) {
    let hv = fixture.hypervisor();
    hv.start(spec, disks).await.expect("starts");
    let mut console = hv.console(spec.instance).await.expect("has a console");
    let mut output = String::new();
    let up = async {
        while !output.contains(TINY_GUEST_UP) {
            output.push(char::from(console.read_u8().await.expect("goes on")));
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, up).await.expect("boots");
}
