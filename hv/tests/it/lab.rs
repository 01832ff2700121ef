//! Runs the conformance suite on real Xen, LXC and chroot. The lab's `conformance` scenarios run
//! it, and name the guest's disk in `GANTRY_TEST_GUEST`.
//!
//! `docs/conformance.md` gives the reason for each group of cases that is left out.
//!
//! covers: H180 H195 H196

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::{Cgroup, Command, CommandRunner, RealRunner};
use gantry_hv::conformance::Fixture;
use gantry_hv::{Device, Hypervisor, Managed, ManagedConfig};
use gantry_model::config::{DiskLocation, DiskMode, GuestSpec, Volume};
use gantry_model::ids::{DiskUuid, InstanceUuid, RunEpoch};
use gantry_model::names::InstanceName;
use gantry_model::params::{ChrootParams, HvParams, LxcParams, TscMode, XenHvmParams};
use gantry_model::rpc::report::GuestReport;
use gantry_model::units::MiB;
use uuid::Uuid;

struct Lab {
    dir: tempfile::TempDir,
    image: PathBuf,
    make: fn(ManagedConfig) -> Managed,
    hvparams: HvParams,
    hypervisor: Option<Arc<dyn Hypervisor>>,
}

fn lab(make: fn(ManagedConfig) -> Managed, hvparams: HvParams) -> Lab {
    let image = std::env::var_os("GANTRY_TEST_GUEST").expect("the lab sets GANTRY_TEST_GUEST");
    let dir = tempfile::tempdir_in("/var/tmp").expect("tempdir");
    let mut lab = Lab { dir, image: image.into(), make, hvparams, hypervisor: None };
    lab.restart();
    lab
}

impl Fixture for Lab {
    fn hypervisor(&self) -> Arc<dyn Hypervisor> {
        Arc::clone(self.hypervisor.as_ref().expect("not crashed"))
    }

    fn guest(&mut self) -> (GuestSpec, Vec<Device>) {
        let id = Uuid::new_v4();
        let path = self.dir.path().join("disk");
        let size = MiB::from_bytes_floor(std::fs::copy(&self.image, &path).expect("copies"));
        let disk = Volume {
            uuid: DiskUuid(id),
            instance: InstanceUuid(id),
            index: 0,
            size,
            mode: DiskMode::Rw,
            replica: None,
            firmware: None,
            location: DiskLocation::File { path: path.to_string_lossy().into_owned() },
        };
        let spec = GuestSpec {
            instance: InstanceUuid(id),
            name: InstanceName::new(&format!("g{}", id.simple())).expect("a name"),
            hvparams: self.hvparams.clone(),
            memory: MiB(32),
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
        self.hypervisor = None;
    }

    fn restart(&mut self) {
        self.hypervisor = Some(Arc::new((self.make)(ManagedConfig::new(self.dir.path()))));
    }

    fn kill_externally(&mut self, report: &GuestReport) -> BoxFuture<'_, ()> {
        let name = report.name.clone();
        let cgroup = Cgroup::new(format!("gantry/{}", report.instance));
        Box::pin(async move {
            if let HvParams::XenHvm(_) = self.hvparams {
                let destroy = Command::new("/usr/sbin/xl").args(["destroy", name.as_str()]);
                RealRunner.run(destroy).await.expect("destroyed");
            }
            while cgroup.is_populated().expect("reads") {
                cgroup.set("cgroup.kill", "1").expect("killed");
                tokio::task::yield_now().await;
            }
        })
    }
}

mod xen {
    use super::*;

    fn hvm() -> Lab {
        let params = XenHvmParams { tsc_mode: TscMode::Native, ..XenHvmParams::default() };
        lab(gantry_hv::xen::hvm, params.into())
    }

    gantry_hv::conformance_tests!(hvm, ignore = "needs a lab machine"; console reset pause);
}

mod lxc {
    use super::*;

    /// The guest reboots itself, which needs sys_boot.
    fn lxc() -> Lab {
        let params = LxcParams { drop_capabilities: "sys_admin".into(), ..LxcParams::default() };
        lab(gantry_hv::container::lxc, params.into())
    }

    gantry_hv::conformance_tests!(lxc, ignore = "needs a lab machine"; console reset balloon);
}

mod chroot {
    use super::*;

    fn chroot() -> Lab {
        lab(gantry_hv::container::chroot, ChrootParams::default().into())
    }

    gantry_hv::conformance_tests!(chroot, ignore = "needs a lab machine"; balloon);
    gantry_hv::conformance_cases! { [chroot, ignore = "needs a lab machine"]; conformance:
        a_lost_reset_is_resolved
    }
}
