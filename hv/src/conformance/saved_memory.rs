//! Conformance tests of [`SavedMemory`](crate::SavedMemory). The guest's key `i` toggles a flag
//! that exists only in its memory.

use gantry_model::config::{GuestSpec, MemoryId};
use gantry_model::ids::{SnapshotUuid, SuspensionUuid};
use gantry_model::rpc::report::GuestState;
use uuid::Uuid;

use super::{Fixture, RunningGuest, WAIT_TIMEOUT, start_guest};
use crate::error::HvError;
use crate::shutdown_timeout::DeadlineHandle;

const SUSPENSION: MemoryId = MemoryId::Suspension(SuspensionUuid(Uuid::from_u128(1)));
const SNAPSHOT: MemoryId = MemoryId::Snapshot(SnapshotUuid(Uuid::from_u128(2)));

/// Starts a guest, sets its flag, saves it and ends it. Its spec then has the next epoch.
async fn suspend_guest(fixture: &mut dyn Fixture) -> RunningGuest {
    let mut guest = start_guest(fixture).await;
    guest.press(b'i').await;
    guest.expect_output("IGNORE 1").await;
    let hv = fixture.hypervisor();
    let memory = hv.saved_memory().expect("supported");
    for _ in 0..2 {
        memory.save_memory(guest.instance(), SUSPENSION, WAIT_TIMEOUT.into()).await.expect("saves");
    }
    hv.kill(guest.instance()).await.expect("killed");
    guest.spec = GuestSpec { epoch: guest.spec.epoch.next(), ..guest.spec };
    guest
}

/// Continues the guest, checks that it has its flag, and ends it.
async fn expect_memory(fixture: &mut dyn Fixture, guest: &mut RunningGuest) {
    let hv = fixture.hypervisor();
    let memory = hv.saved_memory().expect("supported");
    for _ in 0..2 {
        memory.load_memory(&guest.spec, &guest.disks, SUSPENSION).await.expect("loads");
    }
    let report = hv.query(guest.instance()).await.expect("asks").expect("it exists");
    assert_eq!(report.state, GuestState::Arriving);
    memory.resume(guest.instance(), guest.spec.epoch).await.expect("resumes");
    guest.console = Some(hv.console(guest.instance()).await.expect("opens"));
    guest.press(b'i').await;
    guest.expect_output("IGNORE 0").await;
    hv.kill(guest.instance()).await.expect("killed");
}

/// Saved memory survives the daemon, and is gone once the guest has continued from it.
pub async fn a_saved_guest_continues_with_its_memory(fixture: &mut dyn Fixture) {
    let mut guest = suspend_guest(fixture).await;
    fixture.crash();
    fixture.restart();
    expect_memory(fixture, &mut guest).await;
    let hv = fixture.hypervisor();
    assert_eq!(hv.saved_memory().expect("supported").list_memory().await.expect("lists"), []);
}

/// A guest that boots writes to the disks, so the memory of its predecessor must not be loaded.
pub async fn a_boot_removes_the_memory_of_a_suspension(fixture: &mut dyn Fixture) {
    let guest = suspend_guest(fixture).await;
    let hv = fixture.hypervisor();
    hv.start(&guest.spec, &guest.disks).await.expect("boots");
    hv.kill(guest.instance()).await.expect("killed");
    let spec = GuestSpec { epoch: guest.spec.epoch.next(), ..guest.spec };
    let memory = hv.saved_memory().expect("supported");
    let error = memory.load_memory(&spec, &guest.disks, SUSPENSION).await.expect_err("outdated");
    assert!(matches!(error, HvError::NoSavedMemory), "{error}");
}

/// After a canceled save the guest answers, and no file is left.
pub async fn a_canceled_save_leaves_the_guest_running(fixture: &mut dyn Fixture) {
    let mut guest = start_guest(fixture).await;
    let hv = fixture.hypervisor();
    let memory = hv.saved_memory().expect("supported");
    let handle = DeadlineHandle::default();
    handle.cancel();
    let saved = memory.save_memory(guest.instance(), SUSPENSION, handle.deadline()).await;
    assert!(matches!(saved, Err(HvError::SaveCanceled)), "{saved:?}");
    guest.press(b'i').await;
    guest.expect_output("IGNORE 1").await;
    assert_eq!(memory.list_memory().await.expect("lists"), []);
    hv.kill(guest.instance()).await.expect("killed");
}

/// The memory of a snapshot stays when a guest executes, and a guest can continue from its copy.
pub async fn a_copy_of_saved_memory_outlives_the_original(fixture: &mut dyn Fixture) {
    let mut guest = suspend_guest(fixture).await;
    let hv = fixture.hypervisor();
    let memory = hv.saved_memory().expect("supported");
    memory.copy_memory(guest.instance(), SUSPENSION, SNAPSHOT).await.expect("copies");
    hv.start(&guest.spec, &guest.disks).await.expect("boots");
    hv.kill(guest.instance()).await.expect("killed");
    guest.spec.epoch = guest.spec.epoch.next();
    memory.copy_memory(guest.instance(), SNAPSHOT, SUSPENSION).await.expect("copies");
    expect_memory(fixture, &mut guest).await;
}
