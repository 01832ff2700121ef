//! Tests of the node agent with real threads and a real QEMU guest. They need QEMU, so they are
//! ignored by default.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gantry_host::ProcessIdentity;
use gantry_hv::HypervisorRegistry;
use gantry_hv::kvm::{Accelerator, AcceleratorChoice, KvmConfig, KvmHypervisor};
use gantry_hv::test_guest::{TINY_GUEST_IMAGE, TINY_GUEST_UP};
use gantry_model::config::{DiskLocation, GuestSpec, Volume};
use gantry_model::messages::{ReadConsole, WriteConsole};
use gantry_model::params::{HypervisorKind, KvmParams};
use gantry_model::rpc::calls::{
    DiskActivate, DiskRemove, DiskWriteImage, InstanceReboot, InstanceStart, InstanceStop,
};
use gantry_model::units::{MiB, Millis};
use gantry_node::PlatformBlocking;
use gantry_storage::conformance::new_disk;
use gantry_storage::{FileStorage, StorageRegistry};

use crate::fixture::{Fixture, Leader, WEB1, disk, spec};
use crate::real::{Agent, TIMEOUT};

/// A state directory. Dropping it kills the QEMU process that uses it.
struct StateDir(tempfile::TempDir);

impl Drop for StateDir {
    fn drop(&mut self) {
        let pid_file = pid_file(self.0.path());
        let arguments = ["-pidfile", &pid_file.to_string_lossy()];
        for process in gantry_host::find_by_arguments(&arguments).unwrap_or_default() {
            let _gone = process.kill();
        }
    }
}

fn pid_file(dir: &Path) -> PathBuf {
    dir.join(format!("run/kvm/{WEB1}/pid"))
}

impl Agent {
    async fn with_kvm(dir: &Path, boot: u128, leader: &Leader) -> Self {
        Self::start(dir, boot, leader, |platform| {
            let accelerator = AcceleratorChoice::Fixed(Accelerator::Tcg);
            let kvm = KvmHypervisor::new(KvmConfig { accelerator, ..KvmConfig::new(dir) });
            let blocking = Arc::new(PlatformBlocking::new(platform.clone()));
            let file = FileStorage::new(dir.join("disks"), blocking).expect("absolute");
            let hypervisors = HypervisorRegistry::new().with(Arc::new(kvm));
            (hypervisors, StorageRegistry::new().with(Arc::new(file)))
        })
        .await
    }

    async fn read_until(&self, offset: &mut u64, text: &str) {
        let mut seen = String::new();
        while !seen.contains(text) {
            let read = ReadConsole { offset: *offset, wait: Millis(20_000) };
            let chunk = self.ask(read).await.expect("readable");
            assert!(!chunk.bytes.is_empty(), "no {text:?} in {seen:?}");
            *offset = chunk.offset + chunk.bytes.len() as u64;
            seen.push_str(&String::from_utf8_lossy(&chunk.bytes));
        }
    }
}

fn guest_spec(disk: Volume) -> GuestSpec {
    GuestSpec {
        hvparams: KvmParams::default().into(),
        memory: MiB(16),
        disks: vec![disk],
        ..spec(1)
    }
}

fn pid(leader: &Leader) -> Option<u32> {
    leader.with_state(|observed| observed.guests.get(&WEB1).and_then(|guest| guest.pid))
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("never: {what}"));
}

// covers: D57
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs QEMU"]
async fn a_disk_has_links_while_it_is_attached_and_the_machine_has_not_booted() {
    let dir = StateDir(tempfile::Builder::new().prefix("gn").tempdir_in("/tmp").expect("made"));
    let path = dir.0.path();
    let leader = Leader::default();
    let file = path.join("disks/web1");
    let links = path.join("run/instance-disks");
    let location = DiskLocation::File { path: file.to_string_lossy().into_owned() };
    let disk = Volume { location, ..disk(&Fixture::new()) };
    let spec = guest_spec(disk.clone());
    let by_name = format!("{}:0", spec.name);
    let by_id = disk.uuid.to_string();
    let targets = || [&by_name, &by_id].map(|link| links.join(link).canonicalize().ok());

    let agent = Agent::with_kvm(path, 1, &leader).await;
    agent.call_ok(1, new_disk(&disk)).await;
    agent.call_ok(2, InstanceStart { spec, paused: true }).await;
    agent.stop().await;
    let agent = Agent::with_kvm(path, 2, &leader).await;
    assert_eq!(targets(), [Some(file.clone()), Some(file.clone())]);
    let hypervisor = HypervisorKind::Kvm;
    let disks = vec![disk.clone()];
    let stop = InstanceStop { instance: WEB1, hypervisor, timeout: Millis(0), epoch: None, disks };
    agent.call_ok(3, stop).await;
    assert!(!links.join(&by_name).is_symlink() && !links.join(&by_id).is_symlink());
    agent.call_ok(4, DiskActivate { disk, active: true }).await;
    assert_eq!(targets(), [None, Some(file)]);
    agent.stop().await;

    std::fs::write(links.join(".boot"), "an earlier one").expect("written");
    Agent::with_kvm(path, 3, &leader).await.stop().await;
    assert_eq!(targets(), [None, None]);
}

/// covers: H130 H131 H132
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs QEMU"]
async fn a_real_guest_outlives_its_agent() {
    let program = KvmParams::default().kvm_path;
    assert!(Path::new(&program).exists(), "install the Debian package qemu-system-x86");
    let dir = tempfile::Builder::new().prefix("gn").tempdir_in("/tmp").expect("a directory");
    let dir = StateDir(dir);
    let path = dir.0.path();
    let image = path.join("tiny.img");
    std::fs::write(&image, TINY_GUEST_IMAGE).expect("written");
    let location =
        DiskLocation::File { path: path.join("disks/web1").to_string_lossy().into_owned() };
    let disk = Volume { location, ..disk(&Fixture::new()) };
    let leader = Leader::default();

    let agent = Agent::with_kvm(path, 1, &leader).await;
    agent.call_ok(1, new_disk(&disk)).await;
    let image = image.to_string_lossy().into_owned();
    agent.call_ok(2, DiskWriteImage { disk: disk.clone(), image }).await;
    agent.call_ok(3, InstanceStart { spec: guest_spec(disk.clone()), paused: false }).await;
    let mut offset = 0;
    agent.read_until(&mut offset, &format!("{TINY_GUEST_UP}1")).await;
    wait_until("it is reported", || pid(&leader).is_some()).await;
    let before = pid(&leader);
    agent.stop().await;

    leader.with_state(|observed| *observed = Default::default());
    let agent = Agent::with_kvm(path, 2, &leader).await;
    wait_until("it is adopted", || pid(&leader) == before).await;
    // The start is in the journal, so resending it starts nothing.
    agent.call_ok(3, InstanceStart { spec: guest_spec(disk.clone()), paused: false }).await;
    assert_eq!(pid(&leader), before);
    let mut offset = 0;
    agent.ask(WriteConsole { bytes: b"r".to_vec() }).await.expect("written");
    agent.read_until(&mut offset, &format!("{TINY_GUEST_UP}2")).await;
    let kvm = HypervisorKind::Kvm;
    let mark = uuid::Uuid::from_u128(0x7e);
    agent.call_ok(4, InstanceReboot { instance: WEB1, hypervisor: kvm, mark }).await;
    agent.read_until(&mut offset, &format!("{TINY_GUEST_UP}3")).await;
    let stop = InstanceStop {
        instance: WEB1,
        hypervisor: kvm,
        timeout: Millis(30_000),
        epoch: None,
        disks: Vec::new(),
    };
    let stopped = agent.call_ok(5, stop).await;
    assert!(stopped.notes.is_empty(), "the guest shut down cleanly: {stopped:?}");
    wait_until("its end is reported", || pid(&leader).is_none()).await;
    let process = ProcessIdentity::from_pid(before.expect("it ran")).expect("proc");
    assert!(process.is_none(), "{process:?}");
    agent.call_ok(6, DiskRemove { disk, undoes_creation: false }).await;
    agent.stop().await;
}
