//! Takes a guest over from a QEMU that has Ganeti's command line and files.
//!
//! The way back needs Ganeti's library, so only the lab's `adoption` scenario tests it.

use std::path::PathBuf;
use std::sync::Arc;

use gantry_host::{Command, CommandRunner, ProcessIdentity, RealRunner};
use gantry_hv::conformance::Fixture;
use gantry_hv::ganeti::{GanetiHost, WithGanetiGuests};
use gantry_hv::kvm::{KvmConfig, KvmHypervisor, QmpClient, RunDir};
use gantry_hv::{
    DeadlineHandle, Device, DirectSwitchover, HandedOver, Handover, HvError, Hypervisor,
    LiveMigration,
};
use gantry_model::config::GuestSpec;
use gantry_model::config::adoption::GuestOwner;
use gantry_model::config::machine::Machine;
use gantry_model::ids::RunEpoch;
use gantry_model::rpc::report::GuestState;
use serde_json::{Value, json};

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::TEST_TIMEOUT;

/// A node on which Ganeti has started the tiny guest.
struct Node {
    fixture: KvmFixture,
    host: GanetiHost,
    kvm: Arc<KvmHypervisor>,
    spec: GuestSpec,
    disks: Vec<Device>,
    source: ProcessIdentity,
    monitor: QmpClient,
}

/// How far a handover has got when the daemon dies.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Progress {
    Accepted,
    Sent,
    Resumed,
}

async fn wait_until(mut is_reached: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !is_reached().await {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, poll).await.expect("in time");
}

impl Node {
    /// `hidden_options` are missing from the runtime file.
    async fn new(hidden_options: &str) -> Self {
        let mut fixture = KvmFixture::new();
        let (spec, disks) = fixture.guest();
        let spec = GuestSpec { machine: Machine::for_ganeti(), ..spec };
        let mut host = GanetiHost::new(fixture.base());
        host.run_dir = fixture.base().join("g");
        let files = host.run_dir.join("kvm-hypervisor").display().to_string();
        for directory in ["conf", "ctrl", "pid"] {
            std::fs::create_dir_all(format!("{files}/{directory}")).expect("creates");
        }
        let name = &spec.name;
        let link = format!("{files}/link");
        std::os::unix::fs::symlink(spec.disks[0].location.pool(), &link).expect("links");
        let disk = json!({ "uuid": spec.disks[0].uuid, "hvinfo": { "addr": "0xc" } });
        let runtime = json!([["kvm", "-m", 16, "-smp", "1"], [], {}, [[disk, link, null]]]);
        std::fs::write(format!("{files}/conf/{name}.runtime"), runtime.to_string())
            .expect("writes");
        let arguments = format!(
            "-m 16 -pidfile {files}/pid/{name} -device virtio-balloon -daemonize -serial null -usb \
             -display none -net none -qmp unix:{files}/qmp,server=on,wait=off \
             -qmp unix:{files}/ctrl/{name}.kvmd,server=on,wait=off \
             -drive file={link},format=raw,if=none,id=disk \
             -device virtio-blk-pci,addr=0xc,drive=disk {hidden_options}"
        );
        let qemu = Command::new("/usr/bin/qemu-system-x86_64").args(arguments.split_whitespace());
        RealRunner.run(qemu).await.expect("QEMU starts");
        host.register(&[(&spec).into()]).expect("is recorded");
        let source = host.find_qemu(&(&spec).into()).expect("proc").expect("it runs");
        let socket = PathBuf::from(format!("{files}/qmp"));
        let (monitor, _) = QmpClient::connect(&socket, TEST_TIMEOUT).await.expect("QMP");
        let kvm =
            Arc::new(KvmHypervisor::new(KvmConfig { ganeti: host.clone(), ..fixture.config() }));
        let node = Self { fixture, host, kvm, spec, disks, source, monitor };
        wait_until(async || node.count_boots() == 1).await;
        node
    }

    fn count_boots(&self) -> u8 {
        std::fs::read(self.spec.disks[0].location.pool()).expect("reads")[512]
    }

    async fn ask_source(&self, command: &'static str, arguments: Option<Value>) -> Value {
        self.monitor.execute_raw(command, arguments, TEST_TIMEOUT).await.expect("QEMU answers")
    }

    async fn source_is(&self, state: &str) -> bool {
        self.ask_source("query-status", None).await["status"] == state
    }

    async fn hand_over(&self, owner: GuestOwner) -> Result<HandedOver, HvError> {
        self.kvm.hand_over(&self.spec, &self.disks, owner).await
    }

    async fn crash_when(&mut self, progress: Progress) {
        let GuestSpec { instance, epoch, .. } = self.spec;
        self.kvm.accept(&self.spec, &self.disks).await.expect("accepts");
        self.kvm.permit(instance, epoch).await.expect("permits");
        if progress >= Progress::Sent {
            let socket = RunDir::new(self.fixture.base(), instance).incoming_socket();
            let capabilities =
                json!({ "capabilities": [{ "capability": "return-path", "state": true }] });
            self.ask_source("migrate-set-capabilities", Some(capabilities)).await;
            self.ask_source("stop", None).await;
            self.ask_source(
                "migrate",
                Some(json!({ "uri": format!("unix:{}", socket.display()) })),
            )
            .await;
            wait_until(async || self.source_is("postmigrate").await).await;
        }
        if progress >= Progress::Resumed {
            self.kvm.take_over(instance, epoch).await.expect("resumes");
        }
        self.kvm = Arc::new(KvmHypervisor::new(KvmConfig {
            ganeti: self.host.clone(),
            ..self.fixture.config()
        }));
    }

    async fn assert_runs_only_with(&self, owner: GuestOwner) {
        let own = self.kvm.query(self.spec.instance).await.expect("queries").map(|own| own.state);
        if owner == GuestOwner::Gantry {
            assert_eq!(own, Some(GuestState::Running));
            assert!(!self.source.is_alive().expect("proc"));
        } else {
            assert_eq!(own, None);
            assert!(self.source_is("running").await);
        }
        assert_eq!(self.count_boots(), 1);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _maybe_gone = self.source.kill();
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_moves_into_our_qemu() {
    let node = Node::new("").await;
    let moved = node.hand_over(GuestOwner::Gantry).await;
    assert!(matches!(moved, Ok(HandedOver::Live(_))), "{moved:?}");
    node.assert_runs_only_with(GuestOwner::Gantry).await;
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_with_other_hardware_stays() {
    for (options, expected) in [("-device virtio-rng-pci", "PCI"), ("-cpu qemu64,+aes", "CPU")] {
        let node = Node::new(options).await;
        let stayed = node.hand_over(GuestOwner::Gantry).await;
        assert!(
            matches!(&stayed, Ok(HandedOver::NeedsRestart(why)) if why.contains(expected)),
            "{stayed:?}"
        );
        node.assert_runs_only_with(GuestOwner::Ganeti).await;
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_continues_if_our_qemu_refuses_its_state() {
    let node = Node::new("-serial null").await;
    let failed = node.hand_over(GuestOwner::Gantry).await;
    assert!(matches!(failed, Err(HvError::NotSent { .. })), "{failed:?}");
    node.assert_runs_only_with(GuestOwner::Ganeti).await;
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_that_uses_another_file_than_its_disk_stays() {
    let mut node = Node::new("").await;
    node.disks = node.fixture.guest().1;
    let stayed = node.hand_over(GuestOwner::Gantry).await;
    assert!(matches!(stayed, Ok(HandedOver::NeedsRestart(_))), "{stayed:?}");
    node.assert_runs_only_with(GuestOwner::Ganeti).await;
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn an_interrupted_handover_is_completed() {
    for progress in [Progress::Accepted, Progress::Sent, Progress::Resumed] {
        let mut node = Node::new("").await;
        node.crash_when(progress).await;
        node.hand_over(GuestOwner::Gantry)
            .await
            .unwrap_or_else(|error| panic!("{progress:?}: {error}"));
        node.assert_runs_only_with(GuestOwner::Gantry).await;
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_that_was_sent_but_not_resumed_can_stay_with_ganeti() {
    let mut node = Node::new("").await;
    node.crash_when(Progress::Sent).await;
    assert_eq!(node.hand_over(GuestOwner::Ganeti).await.unwrap(), HandedOver::Already);
    node.assert_runs_only_with(GuestOwner::Ganeti).await;
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn finishing_a_handover_leaves_the_guest_where_it_last_ran() {
    for (progress, owner) in [
        (Progress::Accepted, GuestOwner::Ganeti),
        (Progress::Sent, GuestOwner::Ganeti),
        (Progress::Resumed, GuestOwner::Gantry),
    ] {
        let mut node = Node::new("").await;
        node.crash_when(progress).await;
        assert_eq!(node.kvm.finish_handover(&node.spec).await.unwrap(), Some(owner));
        node.assert_runs_only_with(owner).await;
    }
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_that_its_handover_has_paused_resumes_after_a_canceled_stop() {
    let mut node = Node::new("").await;
    node.crash_when(Progress::Accepted).await;
    node.ask_source("stop", None).await;
    let both = WithGanetiGuests::new(node.kvm.clone(), node.host.clone());
    let handle = DeadlineHandle::default();
    handle.cancel();
    both.stop(node.spec.instance, handle.deadline()).await.unwrap_err();
    node.hand_over(GuestOwner::Ganeti).await.unwrap();
    node.assert_runs_only_with(GuestOwner::Ganeti).await;
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn finishing_a_handover_resumes_the_guest_although_our_qemu_has_died() {
    let mut node = Node::new("").await;
    node.crash_when(Progress::Accepted).await;
    node.ask_source("stop", None).await;
    node.kvm.kill(node.spec.instance).await.unwrap();
    node.kvm.finish_handover(&node.spec).await.unwrap();
    node.assert_runs_only_with(GuestOwner::Ganeti).await;
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_console_is_ours_once_the_guest_has_resumed_here() {
    let mut node = Node::new("").await;
    node.crash_when(Progress::Resumed).await;
    // Ganeti's QEMU has no console in these tests.
    let both = WithGanetiGuests::new(node.kvm.clone(), node.host.clone());
    assert!(both.capabilities().console.unwrap().console(node.spec.instance).await.is_ok());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn outdated_memory_is_never_resumed() {
    let mut node = Node::new("").await;
    node.crash_when(Progress::Resumed).await;
    node.kvm.kill(node.spec.instance).await.unwrap();
    assert_eq!(node.hand_over(GuestOwner::Gantry).await.unwrap(), HandedOver::Already);
    assert!(!node.source.is_alive().unwrap());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_of_ganeti_is_listed_and_not_started_again() {
    let node = Node::new("").await;
    let both = WithGanetiGuests::new(node.kvm.clone(), node.host.clone());
    assert_eq!(both.list().await.unwrap().guests[0].pid, Some(node.source.pid));
    let again = GuestSpec { epoch: RunEpoch(6), ..node.spec.clone() };
    let refusal = both.start(&again, &node.disks).await.unwrap_err().to_string();
    assert!(refusal.contains("still runs"), "{refusal}");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_is_found_and_killed_without_ganetis_files() {
    let node = Node::new("").await;
    std::fs::remove_dir_all(&node.host.run_dir).unwrap();
    let both: Box<dyn Hypervisor> =
        Box::new(WithGanetiGuests::new(node.kvm.clone(), node.host.clone()));
    assert_eq!(both.list().await.unwrap().guests[0].pid, Some(node.source.pid));
    both.kill(node.spec.instance).await.unwrap();
    assert!(!node.source.is_alive().unwrap());
}

/// Returns a node whose QEMU of Ganeti counts as the target of a hand-back that has failed.
async fn with_staged_record() -> (Node, Box<dyn Hypervisor>) {
    let node = Node::new("").await;
    let record = node.fixture.base().join(format!("run/ganeti/{}", node.spec.instance));
    std::fs::rename(&record, record.with_extension("staged")).expect("renames");
    let both = WithGanetiGuests::new(node.kvm.clone(), node.host.clone());
    (node, Box::new(both))
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_stop_removes_the_target_of_a_failed_hand_back() {
    let (node, both) = with_staged_record().await;
    both.kill(node.spec.instance).await.unwrap();
    assert!(!node.source.is_alive().unwrap());
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_start_removes_the_target_of_a_failed_hand_back() {
    let (node, both) = with_staged_record().await;
    both.start(&node.spec, &node.disks).await.unwrap();
    assert!(!node.source.is_alive().unwrap());
}
