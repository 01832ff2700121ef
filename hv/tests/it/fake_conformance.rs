//! Runs the conformance suite on the fake hypervisor, with its store in memory and in a directory.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::Pool;
use gantry_hv::conformance::{Fixture, small_guest};
use gantry_hv::fake::{FakeGuestStore, FakeHypervisor};
use gantry_hv::{Device, Hypervisor};
use gantry_model::config::GuestSpec;
use gantry_model::params::FakeParams;
use gantry_model::rpc::report::GuestReport;

struct FakeFixture {
    open_store: Box<dyn Fn() -> FakeGuestStore + Send>,
    current_store: FakeGuestStore,
    hypervisor: Option<Arc<dyn Hypervisor>>,
    n_guests: u32,
}

impl FakeFixture {
    fn new(open_store: Box<dyn Fn() -> FakeGuestStore + Send>) -> Self {
        let current_store = open_store();
        let mut fixture = Self { open_store, current_store, hypervisor: None, n_guests: 0 };
        fixture.restart();
        fixture
    }
}

impl Fixture for FakeFixture {
    fn hypervisor(&self) -> Arc<dyn Hypervisor> {
        Arc::clone(self.hypervisor.as_ref().expect("not crashed"))
    }

    fn guest(&mut self) -> (GuestSpec, Vec<Device>) {
        self.n_guests += 1;
        (small_guest(self.n_guests, FakeParams::default().into()), vec![Device::Record])
    }

    fn crash(&mut self) {
        let hypervisor = self.hypervisor.take().expect("not crashed twice");
        assert_eq!(Arc::strong_count(&hypervisor), 1, "somebody still uses it");
    }

    fn restart(&mut self) {
        self.current_store = (self.open_store)();
        self.hypervisor = Some(Arc::new(FakeHypervisor::new(&self.current_store, "node1")));
    }

    fn kill_externally(&mut self, report: &GuestReport) -> BoxFuture<'_, ()> {
        let instance = report.instance;
        Box::pin(async move { self.current_store.crash_guest(instance).await.expect("dies") })
    }
}

mod in_memory {
    use super::*;

    fn fixture() -> FakeFixture {
        let guest_store = FakeGuestStore::in_memory();
        FakeFixture::new(Box::new(move || guest_store.clone()))
    }

    gantry_hv::conformance_tests!(fixture; console reset pause balloon hotplug saved_memory);
}

mod in_a_directory {
    use super::*;

    /// Each restart reopens the store, as a new process would.
    fn fixture() -> FakeFixture {
        let dir = tempfile::tempdir().expect("tempdir");
        FakeFixture::new(Box::new(move || {
            FakeGuestStore::in_directory(dir.path(), Arc::new(Pool)).expect("made")
        }))
    }

    gantry_hv::conformance_tests!(fixture; console reset pause balloon hotplug saved_memory);
}
