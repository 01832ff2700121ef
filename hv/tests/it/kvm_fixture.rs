//! The test fixture for running guests under real QEMU.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::ProcessIdentity;
use gantry_hv::conformance::Fixture;
use gantry_hv::kvm::{Accelerator, AcceleratorChoice, KvmConfig, KvmHypervisor};
use gantry_hv::test_guest::TINY_GUEST_IMAGE;
use gantry_hv::{Device, Hypervisor};
use gantry_model::config::{DiskLocation, DiskMode, GuestSpec, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid, RunEpoch};
use gantry_model::names::InstanceName;
use gantry_model::params::KvmParams;
use gantry_model::rpc::report::GuestReport;
use gantry_model::units::MiB;
use uuid::Uuid;

/// A state directory with its hypervisor. Dropping it kills the guests.
pub(crate) struct KvmFixture {
    dir: tempfile::TempDir,
    hypervisor: Option<Arc<dyn Hypervisor>>,
    n_guests: u32,
}

impl KvmFixture {
    pub(crate) fn new() -> Self {
        let program = KvmParams::default().kvm_path;
        assert!(Path::new(&program).exists(), "install the Debian package qemu-system-x86");
        let dir = tempfile::Builder::new().prefix("gh").tempdir_in("/tmp").expect("tempdir");
        let mut fixture = Self { dir, hypervisor: None, n_guests: 0 };
        fixture.restart();
        fixture
    }

    /// The state directory.
    pub(crate) fn base(&self) -> &Path {
        self.dir.path()
    }

    /// The configuration of this fixture's hypervisors.
    pub(crate) fn config(&self) -> KvmConfig {
        let accelerator = AcceleratorChoice::Fixed(Accelerator::Tcg);
        let images = gantry_host::ImagePaths::allow_all();
        KvmConfig { accelerator, images, ..KvmConfig::new(self.base()) }
    }

    fn make_disk(&self, name: &str) -> PathBuf {
        let path = self.base().join(name);
        let file = std::fs::File::create(&path).expect("creates");
        file.set_len(MiB(1).bytes()).expect("extends");
        file.write_all_at(TINY_GUEST_IMAGE, 0).expect("writes");
        path
    }
}

impl Fixture for KvmFixture {
    fn hypervisor(&self) -> Arc<dyn Hypervisor> {
        Arc::clone(self.hypervisor.as_ref().expect("not crashed"))
    }

    fn guest(&mut self) -> (GuestSpec, Vec<Device>) {
        self.n_guests += 1;
        let n = u128::from(self.n_guests);
        let instance = InstanceUuid(Uuid::from_u128(0x6a00_0000 + n));
        let path = self.make_disk(&format!("disk{n}"));
        let disk = Volume {
            uuid: DiskUuid(Uuid::from_u128(0xd150_0000 + n)),
            instance,
            index: 0,
            size: MiB(1),
            mode: DiskMode::Rw,
            replica: None,
            firmware: None,
            location: DiskLocation::File { path: path.to_string_lossy().into_owned() },
        };
        let spec = GuestSpec {
            instance,
            name: InstanceName::new(&format!("guest{n}.example")).expect("a name"),
            hvparams: KvmParams::default().into(),
            memory: MiB(16),
            vcpus: 1,
            disks: vec![disk],
            nics: Vec::new(),
            epoch: RunEpoch(5),
            network_port: None,
            tags: Vec::new(),
            uid_pool: Vec::new(),
            limits: Default::default(),
            networks: Default::default(),
            machine: Default::default(),
            dimms: Vec::new(),
            balloon: None,
            cpu_level: 0,
            cloud_init: None,
            host_key_seed: Default::default(),
            pci_devices: Vec::new(),
            pci_pools: Default::default(),
            metadata: None,
        };
        (spec, vec![Device::Path(path)])
    }

    fn crash(&mut self) {
        let hypervisor = self.hypervisor.take().expect("not crashed twice");
        assert_eq!(Arc::strong_count(&hypervisor), 1, "somebody still uses it");
    }

    fn restart(&mut self) {
        self.hypervisor = Some(Arc::new(KvmHypervisor::new(self.config())));
    }

    fn kill_externally(&mut self, report: &GuestReport) -> BoxFuture<'_, ()> {
        let pid = report.pid.expect("a guest of qemu is a process");
        Box::pin(async move {
            let process = ProcessIdentity::from_pid(pid).expect("proc").expect("alive");
            process.kill().expect("killed");
            let timeout = std::time::Duration::from_secs(180);
            assert!(process.wait_gone(timeout).await.expect("proc"));
        })
    }
}

impl Drop for KvmFixture {
    fn drop(&mut self) {
        // A test that failed in the middle must not leave its guests running.
        let kvm = self.base().join("run/kvm");
        for entry in std::fs::read_dir(kvm).into_iter().flatten().flatten() {
            let pid_file = entry.path().join("pid");
            let arguments = ["-pidfile", &pid_file.to_string_lossy()];
            for process in gantry_host::find_by_arguments(&arguments).expect("proc") {
                process.kill().expect("ours");
            }
        }
    }
}
