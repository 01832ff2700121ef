//! Tests that the end of a snapshot undoes only what its start has done, under real QEMU.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gantry_hv::conformance::Fixture;
use gantry_hv::{Freeze, QuiesceReason};
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::report::GuestState;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

use crate::kvm_fixture::KvmFixture;
use crate::kvm_guest::{boot, with_params};

/// Boots a guest and puts a fake agent behind its channel. The flag says whether it is frozen.
async fn boot_with_agent(fixture: &mut KvmFixture) -> (InstanceUuid, Arc<AtomicBool>) {
    let (spec, disks) = fixture.guest();
    let spec = with_params(spec, |params| params.use_guest_agent = true);
    boot(fixture, &spec, &disks).await;
    let socket = fixture.base().join("run/kvm").join(spec.instance.to_string()).join("qga");
    std::fs::remove_file(&socket).expect("QEMU has made it");
    let listener = UnixListener::bind(&socket).expect("listens");
    let is_frozen = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_frozen);
    gantry_tasks::spawn_once(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _client_may_leave = serve(stream, &flag).await;
        }
    });
    (spec.instance, is_frozen)
}

/// Answers like `qemu-ga`, which refuses a second freeze and accepts a thaw from anybody.
async fn serve(stream: UnixStream, is_frozen: &AtomicBool) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = Vec::new();
    while stream.read_until(b'\n', &mut line).await? > 0 {
        line.retain(|byte| *byte != 0xff);
        let request: Value = serde_json::from_slice(&line)?;
        line.clear();
        let was_frozen = is_frozen.load(Ordering::SeqCst);
        let reply = match request["execute"].as_str().unwrap_or_default() {
            "guest-sync-delimited" => json!({ "return": request["arguments"]["id"] }),
            "guest-fsfreeze-status" if was_frozen => json!({ "return": "frozen" }),
            "guest-fsfreeze-status" => json!({ "return": "thawed" }),
            "guest-fsfreeze-freeze" if !was_frozen => {
                is_frozen.store(true, Ordering::SeqCst);
                json!({ "return": 1 })
            }
            "guest-fsfreeze-thaw" => {
                is_frozen.store(false, Ordering::SeqCst);
                json!({ "return": 1 })
            }
            _ => json!({ "error": { "desc": "the command is not allowed" } }),
        };
        stream.write_all(format!("{reply}\n").as_bytes()).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn the_freeze_of_another_program_is_left_alone() {
    let mut fixture = KvmFixture::new();
    let (instance, is_frozen) = boot_with_agent(&mut fixture).await;
    let hv = fixture.hypervisor();
    let quiescer = hv.quiescer().expect("KVM has one");
    is_frozen.store(true, Ordering::SeqCst);

    let freeze = quiescer.quiesce(instance, QuiesceReason::Snapshot).await.expect("paused");
    assert!(matches!(freeze, Freeze::Failed(reason) if reason.contains("another program")));
    quiescer.release(instance).await.expect("released");
    assert!(is_frozen.load(Ordering::SeqCst));
    hv.kill(instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_repeated_freeze_counts_as_frozen_and_is_thawed() {
    let mut fixture = KvmFixture::new();
    let (instance, is_frozen) = boot_with_agent(&mut fixture).await;
    let hv = fixture.hypervisor();
    let quiescer = hv.quiescer().expect("KVM has one");

    for _ in 0..2 {
        let freeze = quiescer.quiesce(instance, QuiesceReason::Snapshot).await.expect("paused");
        assert_eq!(freeze, Freeze::Frozen);
        assert!(is_frozen.load(Ordering::SeqCst));
    }
    quiescer.release(instance).await.expect("released");
    assert!(!is_frozen.load(Ordering::SeqCst));
    hv.kill(instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU"]
async fn a_guest_that_was_paused_before_stays_paused() {
    let mut fixture = KvmFixture::new();
    let (spec, disks) = fixture.guest();
    let hv = fixture.hypervisor();
    hv.start_paused(&spec, &disks).await.expect("starts");
    let quiescer = hv.quiescer().expect("KVM has one");

    quiescer.quiesce(spec.instance, QuiesceReason::Snapshot).await.expect("paused");
    quiescer.release(spec.instance).await.expect("released");
    let again = hv.start_paused(&spec, &disks).await.expect("is still there");
    assert_eq!(again.report.state, GuestState::Paused);
    hv.kill(spec.instance).await.expect("killed");
}
