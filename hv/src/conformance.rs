//! Conformance tests that every hypervisor must pass.
//!
//! A backend implements [`Fixture`] and calls [`conformance_tests!`](crate::conformance_tests),
//! which generates one test per case. Guests are [tiny guests](crate::test_guest) or behave like
//! them.

mod changes;
pub mod migration;
mod saved_memory;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_model::config::{DiskLocation, DiskMode, GuestSpec, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, InstanceUuid, RunEpoch};
use gantry_model::names::InstanceName;
use gantry_model::params::HvParams;
use gantry_model::rpc::calls::{
    CallOutcome, InstanceReboot, InstanceStart, InstanceStop, Recovery,
};
use gantry_model::rpc::report::{GuestReport, GuestState};
use gantry_model::units::{MiB, Millis};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::broadcast;
use uuid::Uuid;

pub use self::changes::*;
pub use self::saved_memory::*;
use crate::contract::capabilities::ConsoleStream;
use crate::contract::{Device, GuestChange, GuestIntent, HvEvent, Hypervisor, StoppedBy};
use crate::error::HvError;
use crate::shutdown_timeout::DeadlineHandle;
use crate::test_guest::TINY_GUEST_UP;

/// Timeout for anything that is expected to happen. Emulated guests need seconds on a busy machine,
/// and only a failing test waits this long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

/// Shutdown timeout for a cooperative guest. It only expires if a test fails.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);

/// Shutdown timeout for a guest that ignores the request. The hypervisor queries the guest before
/// it sends the request, so a timeout shorter than that query kills the guest without asking.
const SHORT_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Test fixture that provides a hypervisor and guests for it.
pub trait Fixture: Send {
    /// The hypervisor under test.
    fn hypervisor(&self) -> Arc<dyn Hypervisor>;

    /// Returns a new guest and its disks, ready to boot.
    fn guest(&mut self) -> (GuestSpec, Vec<Device>);

    /// Simulates a daemon crash: drops the hypervisor and leaves the guests unmonitored.
    fn crash(&mut self);

    /// Simulates a daemon restart: creates a new hypervisor over the same guests and files.
    fn restart(&mut self);

    /// Kills a guest without the hypervisor's knowledge. `report` is the guest's latest report.
    fn kill_externally(&mut self, report: &GuestReport) -> BoxFuture<'_, ()>;
}

/// Describes a small guest with one disk, for [`Fixture::guest`]. Each `number` gives another
/// guest.
#[must_use]
pub fn small_guest(number: u32, hvparams: HvParams) -> GuestSpec {
    let instance = InstanceUuid(Uuid::from_u128(0xfa00_0000 + u128::from(number)));
    let disk = Volume {
        uuid: DiskUuid(Uuid::from_u128(0xd150_0000 + u128::from(number))),
        instance,
        index: 0,
        size: MiB(1),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location: DiskLocation::Fake,
    };
    GuestSpec {
        instance,
        name: InstanceName::new(&format!("guest{number}")).expect("a name"),
        hvparams,
        memory: MiB(16),
        vcpus: 1,
        disks: vec![disk],
        nics: Vec::new(),
        // The suite also needs an older epoch.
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
    }
}

/// Generates one test per case: `conformance_tests!(fixture; console reset pause balloon hotplug)`.
///
/// List the capabilities that the hypervisor has. `fixture()` returns a [`Fixture`]. If the tests
/// need a tool or a lab, write `fixture, ignore = "needs QEMU"; ...`. The cases for `reset` and
/// `pause` read the guest's console.
#[macro_export]
macro_rules! conformance_tests {
    (@console $fixture:tt) => {
        $crate::conformance_cases! { $fixture; conformance:
            a_guest_shuts_down_on_request
            an_unresponsive_guest_is_killed_after_the_timeout
            a_later_request_shortens_the_stop_timeout
            a_canceled_stop_leaves_the_guest_running
            a_user_shutdown_is_reported_as_unrequested
            a_late_console_reader_sees_all_output
        }
    };
    (@reset $fixture:tt) => {
        $crate::conformance_cases! { $fixture; conformance:
            a_reboot_resets_and_keeps_the_process
            a_lost_reset_is_resolved
        }
    };
    (@pause $fixture:tt) => {
        $crate::conformance_cases! { $fixture; conformance:
            a_paused_guest_executes_nothing
            starting_a_paused_guest_resumes_it
            an_interrupted_start_is_rolled_back
        }
    };
    (@balloon $fixture:tt) => {
        $crate::conformance_cases! { $fixture; conformance:
            memory_shrinks_and_grows_up_to_its_initial_size
        }
    };
    (@hotplug $fixture:tt) => {
        $crate::conformance_cases! { $fixture; conformance:
            hotplug_is_idempotent
        }
    };
    (@saved_memory $fixture:tt) => {
        $crate::conformance_cases! { $fixture; conformance:
            a_saved_guest_continues_with_its_memory
            a_boot_removes_the_memory_of_a_suspension
            a_canceled_save_leaves_the_guest_running
            a_copy_of_saved_memory_outlives_the_original
        }
    };
    (@all $fixture:tt $($capability:ident)*) => {
        $($crate::conformance_tests!(@$capability $fixture);)*
        $crate::conformance_cases! { $fixture; conformance:
            a_started_guest_runs_and_is_reported
            repeating_a_start_changes_nothing
            another_epoch_is_refused_while_one_runs
            an_older_epoch_is_refused_after_a_newer
            a_killed_guest_is_gone_and_stays_stopped
            a_stopped_guest_has_no_reset_or_console
            guests_outlive_the_daemon
            an_exit_during_daemon_downtime_is_reported
            a_start_without_its_disks_leaves_nothing
            a_lost_start_is_resolved
            a_lost_stop_is_resolved
        }
    };
    ($fixture:expr $(, ignore = $reason:literal)?; $($capability:ident)*) => {
        $crate::conformance_tests!(@all [$fixture $(, ignore = $reason)?] $($capability)*);
    };
}

/// Used by [`conformance_tests!`](crate::conformance_tests).
#[doc(hidden)]
#[macro_export]
macro_rules! conformance_cases {
    ($fixture:tt; $($module:ident)::+: $($case:ident)*) => {
        $crate::conformance_cases! { @each $fixture [$($module)::+] $($case)* }
    };
    (@each $fixture:tt $module:tt $($case:ident)*) => {
        $($crate::conformance_cases! { @one $fixture $module $case })*
    };
    (@one [$fixture:expr $(, ignore = $reason:literal)?] [$($module:ident)::+] $case:ident) => {
        #[tokio::test]
        $(#[ignore = $reason])?
        async fn $case() {
            $crate::$($module)::+::$case(&mut ($fixture)()).await;
        }
    };
}

/// A guest that has been started.
struct RunningGuest {
    spec: GuestSpec,
    disks: Vec<Device>,
    report: GuestReport,
    console: Option<Box<dyn ConsoleStream>>,
    events: broadcast::Receiver<HvEvent>,
}

impl RunningGuest {
    fn instance(&self) -> InstanceUuid {
        self.spec.instance
    }

    async fn expect_output(&mut self, text: &str) {
        read_until(self.console.as_mut().expect("has a console"), text).await;
    }

    async fn press(&mut self, key: u8) {
        self.console
            .as_mut()
            .expect("has a console")
            .write_all(&[key])
            .await
            .expect("the console accepts input");
    }
}

async fn start_guest(fixture: &mut dyn Fixture) -> RunningGuest {
    let (spec, disks) = fixture.guest();
    let hv = fixture.hypervisor();
    let events = hv.events();
    let started = hv.start(&spec, &disks).await.expect("starts");
    let mut running = RunningGuest { spec, disks, report: started.report, console: None, events };
    if let Some(serial) = hv.capabilities().console {
        running.console = Some(serial.console(running.instance()).await.expect("opens"));
        running.expect_output(&format!("{TINY_GUEST_UP}1")).await;
    }
    running
}

async fn read_until(console: &mut dyn ConsoleStream, text: &str) {
    let mut output = Vec::new();
    let reading = async {
        while !String::from_utf8_lossy(&output).contains(text) {
            let byte = console.read_u8().await.expect("the console stays open");
            output.push(byte);
        }
    };
    if tokio::time::timeout(WAIT_TIMEOUT, reading).await.is_err() {
        panic!("no {text:?} but {:?}", String::from_utf8_lossy(&output));
    }
}

/// Waits for a change of the guest that matches `predicate`, and returns all changes up to it.
async fn wait_for_change(
    events: &mut broadcast::Receiver<HvEvent>,
    instance: InstanceUuid,
    predicate: impl Fn(&GuestChange) -> bool,
) -> Vec<GuestChange> {
    let mut seen = Vec::new();
    let waiting = async {
        while !seen.last().is_some_and(&predicate) {
            let event = events.recv().await.expect("the event channel stays open");
            if event.instance == instance {
                seen.push(event.change);
            }
        }
    };
    let in_time = tokio::time::timeout(WAIT_TIMEOUT, waiting).await.is_ok();
    assert!(in_time, "timed out after these changes: {seen:?}");
    seen
}

async fn wait_for_exit(
    events: &mut broadcast::Receiver<HvEvent>,
    instance: InstanceUuid,
) -> Vec<GuestChange> {
    wait_for_change(events, instance, |change| matches!(change, GuestChange::Exited { .. })).await
}

/// Lists all guests, and asserts that none is unreadable.
async fn list(hv: &dyn Hypervisor) -> Vec<GuestReport> {
    let listing = hv.list().await.expect("lists");
    assert!(listing.unreadable.is_empty(), "{:?}", listing.unreadable);
    listing.guests
}

async fn is_gone(hv: &dyn Hypervisor, instance: InstanceUuid) -> bool {
    let listed = list(hv).await;
    hv.query(instance).await.expect("asks").is_none()
        && listed.iter().all(|report| report.instance != instance)
}

fn start_request(spec: &GuestSpec, paused: bool) -> InstanceStart {
    InstanceStart { spec: spec.clone(), paused }
}

/// A started guest matches its spec in all reports, and a `Started` event is sent.
pub async fn a_started_guest_runs_and_is_reported(fixture: &mut dyn Fixture) {
    let mut guest = start_guest(fixture).await;
    let hv = fixture.hypervisor();
    let report = &guest.report;
    assert_eq!(report.state, GuestState::Running);
    assert_eq!((report.instance, &report.name), (guest.spec.instance, &guest.spec.name));
    assert_eq!((report.memory, report.vcpus), (guest.spec.memory, guest.spec.vcpus));
    assert_eq!((report.epoch, report.hypervisor), (guest.spec.epoch, hv.kind()));
    assert!(!report.accelerator.is_empty());
    assert_eq!(hv.query(guest.instance()).await.expect("asks").as_ref(), Some(report));
    assert_eq!(list(&*hv).await, std::slice::from_ref(report));
    let instance = guest.instance();
    wait_for_change(&mut guest.events, instance, |change| *change == GuestChange::Started).await;
    hv.kill(instance).await.expect("killed");
}

/// Starting the same epoch again succeeds and creates no second guest.
pub async fn repeating_a_start_changes_nothing(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    let hv = fixture.hypervisor();
    let again = hv.start(&guest.spec, &guest.disks).await.expect("the same start");
    assert_eq!(again.report, guest.report);
    assert_eq!(list(&*hv).await.len(), 1);
    hv.kill(guest.instance()).await.expect("killed");
}

/// A guest never runs twice: while one epoch runs, older and newer ones are refused.
pub async fn another_epoch_is_refused_while_one_runs(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    let hv = fixture.hypervisor();
    for epoch in [RunEpoch(guest.spec.epoch.0 - 1), guest.spec.epoch.next()] {
        let other = GuestSpec { epoch, ..guest.spec.clone() };
        let error = hv.start(&other, &guest.disks).await.expect_err("another runs");
        assert!(matches!(error, HvError::OtherEpochRuns { .. }), "{error}");
        assert_eq!(error.code(), FaultCode::WrongState);
    }
    let report = hv.query(guest.instance()).await.expect("asks").expect("still there");
    assert_eq!(report, guest.report);
    hv.kill(guest.instance()).await.expect("killed");
}

/// Once a newer epoch has run on the node, an older one is refused, even if no guest is running.
pub async fn an_older_epoch_is_refused_after_a_newer(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    fixture.hypervisor().kill(guest.instance()).await.expect("killed");
    fixture.crash();
    fixture.restart();
    let hv = fixture.hypervisor();
    let old = GuestSpec { epoch: RunEpoch(guest.spec.epoch.0 - 1), ..guest.spec.clone() };
    let error = hv.start(&old, &guest.disks).await.expect_err("too late");
    assert_eq!(error.code(), FaultCode::StaleToken, "{error}");
    let new = GuestSpec { epoch: guest.spec.epoch.next(), ..guest.spec };
    hv.start(&new, &guest.disks).await.expect("newer");
    hv.kill(new.instance).await.expect("killed");
}

/// Starting the same epoch resumes a guest that was started paused.
pub async fn starting_a_paused_guest_resumes_it(fixture: &mut dyn Fixture) {
    let (spec, disks) = fixture.guest();
    let hv = fixture.hypervisor();
    let paused = hv.start_paused(&spec, &disks).await.expect("starts");
    let started = hv.start(&spec, &disks).await.expect("resumes");
    assert_eq!(started.report, GuestReport { state: GuestState::Running, ..paused.report });
    let mut console = hv.console(spec.instance).await.expect("has a console");
    read_until(&mut *console, &format!("{TINY_GUEST_UP}1")).await;
    hv.kill(spec.instance).await.expect("killed");
}

/// A guest that is started paused executes nothing, and stopping it does not wait for a shutdown.
pub async fn a_paused_guest_executes_nothing(fixture: &mut dyn Fixture) {
    let (spec, disks) = fixture.guest();
    let hv = fixture.hypervisor();
    let started = hv.start_paused(&spec, &disks).await.expect("starts");
    assert_eq!(started.report.state, GuestState::Paused);
    let recovered = hv.recover(GuestIntent::Start(&start_request(&spec, true))).await;
    assert!(matches!(recovered, Recovery::Done(_)), "{recovered:?}");
    let mut console = hv.console(spec.instance).await.expect("has a console");
    let stopped = hv.stop(spec.instance, WAIT_TIMEOUT.into()).await.expect("stops");
    assert_eq!(stopped, StoppedBy::KilledImmediately);
    let mut output = String::new();
    console.read_to_string(&mut output).await.expect("reads");
    assert_eq!(output, "");
    assert!(is_gone(&*hv, spec.instance).await);
}

/// If the daemon crashes between creating a guest and resuming it, recovery rolls the start back.
pub async fn an_interrupted_start_is_rolled_back(fixture: &mut dyn Fixture) {
    let (spec, disks) = fixture.guest();
    fixture.hypervisor().start_paused(&spec, &disks).await.expect("starts");
    fixture.crash();
    fixture.restart();
    let hv = fixture.hypervisor();
    let recovered = hv.recover(GuestIntent::Start(&start_request(&spec, false))).await;
    assert_eq!(recovered, Recovery::NotStarted);
    assert!(is_gone(&*hv, spec.instance).await);
    let started = hv.start(&spec, &disks).await.expect("the start can be repeated");
    assert_eq!(started.report.state, GuestState::Running);
    hv.kill(spec.instance).await.expect("killed");
}

/// A guest shuts down on request, and the event shows that the shutdown was requested.
pub async fn a_guest_shuts_down_on_request(fixture: &mut dyn Fixture) {
    let mut guest = start_guest(fixture).await;
    let instance = guest.instance();
    let hv = fixture.hypervisor();
    let stopped = hv.stop(instance, STOP_TIMEOUT.into()).await.expect("stops");
    assert_eq!(stopped, StoppedBy::Guest);
    guest.expect_output("POWERDOWN").await;
    let changes = wait_for_exit(&mut guest.events, instance).await;
    assert!(
        changes.contains(&GuestChange::Shutdown { guest: true, requested: true }),
        "{changes:?}"
    );
    assert!(is_gone(&*hv, instance).await);
}

/// A guest that ignores the shutdown request is killed after the timeout.
pub async fn an_unresponsive_guest_is_killed_after_the_timeout(fixture: &mut dyn Fixture) {
    let guest = start_unresponsive_guest(fixture).await;
    let hv = fixture.hypervisor();
    let stopped = hv.stop(guest.instance(), SHORT_STOP_TIMEOUT.into()).await.expect("stops");
    assert_eq!(stopped, StoppedBy::KilledAfterTimeout);
    assert!(is_gone(&*hv, guest.instance()).await);
}

/// A later request can shorten the timeout of a stop that is in progress.
pub async fn a_later_request_shortens_the_stop_timeout(fixture: &mut dyn Fixture) {
    let guest = start_unresponsive_guest(fixture).await;
    let hv = fixture.hypervisor();
    let deadline = DeadlineHandle::default();
    deadline.shorten(STOP_TIMEOUT * 1_000);
    let stopping = hv.stop(guest.instance(), deadline.deadline());
    let (stopped, ()) = tokio::join!(stopping, async {
        hv.query(guest.instance()).await.expect("asks").expect("still runs during the stop");
        deadline.shorten(Duration::ZERO);
    });
    assert!(matches!(stopped, Ok(StoppedBy::KilledAfterTimeout | StoppedBy::KilledImmediately)));
    assert!(is_gone(&*hv, guest.instance()).await);
}

/// If a stop is canceled, the guest keeps running and can be stopped later.
pub async fn a_canceled_stop_leaves_the_guest_running(fixture: &mut dyn Fixture) {
    let guest = start_unresponsive_guest(fixture).await;
    let hv = fixture.hypervisor();
    let deadline = DeadlineHandle::default();
    deadline.shorten(STOP_TIMEOUT);
    let stopping = hv.stop(guest.instance(), deadline.deadline());
    let (stopped, ()) = tokio::join!(stopping, async {
        hv.query(guest.instance()).await.expect("asks").expect("runs");
        deadline.cancel();
    });
    let error = stopped.expect_err("canceled");
    assert_eq!(error.code(), FaultCode::Canceled, "{error}");
    let report = hv.query(guest.instance()).await.expect("asks").expect("still runs");
    assert_eq!(report, guest.report);
    hv.kill(guest.instance()).await.expect("killed");
}

/// Starts a guest that ignores shutdown requests.
async fn start_unresponsive_guest(fixture: &mut dyn Fixture) -> RunningGuest {
    let mut guest = start_guest(fixture).await;
    guest.press(b'i').await;
    guest.expect_output("IGNORE 1").await;
    guest
}

/// A kill sends no shutdown request, and a later stop reports that the guest is already down.
pub async fn a_killed_guest_is_gone_and_stays_stopped(fixture: &mut dyn Fixture) {
    let mut guest = start_guest(fixture).await;
    let instance = guest.instance();
    let hv = fixture.hypervisor();
    assert_eq!(hv.kill(instance).await.expect("killed"), StoppedBy::KilledImmediately);
    assert!(is_gone(&*hv, instance).await);
    let changes = wait_for_exit(&mut guest.events, instance).await;
    let by_guest =
        |change: &GuestChange| matches!(change, GuestChange::Shutdown { guest: true, .. });
    assert!(!changes.iter().any(by_guest), "{changes:?}");
    let again = hv.stop(instance, WAIT_TIMEOUT.into()).await.expect("stops");
    assert_eq!(again, StoppedBy::AlreadyDown);
}

/// A shutdown that Gantry did not request is reported as a user shutdown.
pub async fn a_user_shutdown_is_reported_as_unrequested(fixture: &mut dyn Fixture) {
    let mut guest = start_guest(fixture).await;
    let instance = guest.instance();
    guest.press(b'q').await;
    let changes = wait_for_exit(&mut guest.events, instance).await;
    assert!(
        changes.contains(&GuestChange::Shutdown { guest: true, requested: false }),
        "{changes:?}"
    );
    assert!(is_gone(&*fixture.hypervisor(), instance).await);
}

/// After a reset, the guest boots again from the same disk in the same process.
pub async fn a_reboot_resets_and_keeps_the_process(fixture: &mut dyn Fixture) {
    let mut guest = start_guest(fixture).await;
    let instance = guest.instance();
    let hv = fixture.hypervisor();
    hv.reset(instance, Uuid::nil()).await.expect("reset");
    guest.expect_output(&format!("{TINY_GUEST_UP}2")).await;
    wait_for_change(&mut guest.events, instance, |change| *change == GuestChange::Reset).await;
    let report = hv.query(instance).await.expect("asks").expect("runs");
    assert_eq!(report, guest.report);
    hv.kill(instance).await.expect("killed");
}

/// A guest that is not running cannot be reset and has no console, but stopping it succeeds.
pub async fn a_stopped_guest_has_no_reset_or_console(fixture: &mut dyn Fixture) {
    let (spec, _) = fixture.guest();
    let hv = fixture.hypervisor();
    if hv.capabilities().reset.is_some() {
        let error = hv.reset(spec.instance, Uuid::nil()).await.expect_err("not there");
        assert_eq!(error.code(), FaultCode::WrongState, "{error}");
    }
    if hv.capabilities().console.is_some() {
        let error = hv.console(spec.instance).await.err().expect("not running");
        assert!(matches!(error, HvError::NotRunning { .. }), "{error}");
    }
    let stopped = hv.stop(spec.instance, WAIT_TIMEOUT.into()).await.expect("is stopped");
    assert_eq!(stopped, StoppedBy::AlreadyDown);
    assert!(is_gone(&*hv, spec.instance).await);
}

/// A new daemon adopts the guest, can use its console and sees it exit.
pub async fn guests_outlive_the_daemon(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    let instance = guest.instance();
    fixture.crash();
    fixture.restart();
    let hv = fixture.hypervisor();
    let mut events = hv.events();
    assert_eq!(list(&*hv).await, std::slice::from_ref(&guest.report));
    let again = hv.start(&guest.spec, &guest.disks).await.expect("runs already");
    assert_eq!(again.report, guest.report);
    if hv.capabilities().console.is_some() {
        let mut console = hv.console(instance).await.expect("has a console");
        console.write_all(b"r").await.expect("takes a key");
        read_until(&mut *console, &format!("{TINY_GUEST_UP}2")).await;
    }
    assert_eq!(hv.stop(instance, STOP_TIMEOUT.into()).await.expect("stops"), StoppedBy::Guest);
    let changes = wait_for_exit(&mut events, instance).await;
    assert_eq!(changes.first(), Some(&GuestChange::Started), "{changes:?}");
}

/// A guest that exited while no daemon was running is cleaned up and reported once.
pub async fn an_exit_during_daemon_downtime_is_reported(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    let instance = guest.instance();
    fixture.crash();
    fixture.kill_externally(&guest.report).await;
    fixture.restart();
    let hv = fixture.hypervisor();
    let mut events = hv.events();
    assert_eq!(list(&*hv).await, []);
    let changes = wait_for_exit(&mut events, instance).await;
    assert_eq!(changes.len(), 1, "{changes:?}");
    assert_eq!(list(&*hv).await, []);
    assert!(events.try_recv().is_err(), "reported twice");
}

/// A start that is refused or fails has no effect.
pub async fn a_start_without_its_disks_leaves_nothing(fixture: &mut dyn Fixture) {
    let (spec, disks) = fixture.guest();
    let hv = fixture.hypervisor();
    let mut events = hv.events();
    let error = hv.start(&spec, &[]).await.expect_err("no disks");
    assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
    assert!(is_gone(&*hv, spec.instance).await);
    assert!(events.try_recv().is_err(), "nothing has happened");
    hv.start(&spec, &disks).await.expect("with them it starts");
    hv.kill(spec.instance).await.expect("killed");
}

/// Recovery finds the outcome of a start before the guest runs, while it runs and after it exits.
pub async fn a_lost_start_is_resolved(fixture: &mut dyn Fixture) {
    let (spec, disks) = fixture.guest();
    let start = start_request(&spec, false);
    let hv = fixture.hypervisor();
    assert_eq!(hv.recover(GuestIntent::Start(&start)).await, Recovery::NotStarted);
    let started = hv.start(&spec, &disks).await.expect("starts");
    drop(hv);
    fixture.crash();
    fixture.restart();
    let hv = fixture.hypervisor();
    let recovered = hv.recover(GuestIntent::Start(&start)).await;
    let notes = started.notes;
    assert_eq!(recovered, Recovery::Done(CallOutcome::with_notes(notes)), "it runs");
    let newer = start_request(&GuestSpec { epoch: spec.epoch.next(), ..spec.clone() }, false);
    let recovered = hv.recover(GuestIntent::Start(&newer)).await;
    assert_eq!(recovered, Recovery::NotStarted, "an older one runs");
    hv.kill(spec.instance).await.expect("killed");
    let recovered = hv.recover(GuestIntent::Start(&start)).await;
    assert!(matches!(recovered, Recovery::Done(_)), "it ran: {recovered:?}");
    let older = GuestSpec { epoch: RunEpoch(spec.epoch.0 - 1), ..spec };
    let recovered = hv.recover(GuestIntent::Start(&start_request(&older, false))).await;
    assert!(matches!(recovered, Recovery::Failed(_)), "too late: {recovered:?}");
}

/// Recovery treats a stop as done once the guest is gone.
pub async fn a_lost_stop_is_resolved(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    let instance = guest.instance();
    let hypervisor = guest.report.hypervisor;
    let hv = fixture.hypervisor();
    let disks = Vec::new();
    let stop = InstanceStop { instance, hypervisor, timeout: Millis(0), epoch: None, disks };
    assert_eq!(hv.recover(GuestIntent::Stop(&stop)).await, Recovery::NotStarted);
    hv.kill(instance).await.expect("killed");
    let recovered = hv.recover(GuestIntent::Stop(&stop)).await;
    assert_eq!(recovered, Recovery::Done(CallOutcome::default()));
}

/// Recovery recognises a reset by its `mark`.
pub async fn a_lost_reset_is_resolved(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    let instance = guest.instance();
    let hypervisor = guest.report.hypervisor;
    let hv = fixture.hypervisor();
    let marked = |number| InstanceReboot { instance, hypervisor, mark: Uuid::from_u128(number) };
    let recovered = hv.recover(GuestIntent::Reboot(&marked(1))).await;
    assert_eq!(recovered, Recovery::NotStarted);
    hv.reset(instance, marked(1).mark).await.expect("reset");
    let recovered = hv.recover(GuestIntent::Reboot(&marked(1))).await;
    assert_eq!(recovered, Recovery::Done(CallOutcome::default()));
    let recovered = hv.recover(GuestIntent::Reboot(&marked(2))).await;
    assert_eq!(recovered, Recovery::NotStarted, "another one");
    hv.kill(instance).await.expect("killed");
    let recovered = hv.recover(GuestIntent::Reboot(&marked(1))).await;
    assert!(matches!(recovered, Recovery::Failed(_)), "{recovered:?}");
}

/// A reader that connects late sees the earlier output, and the stream ends with the guest.
pub async fn a_late_console_reader_sees_all_output(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    let hv = fixture.hypervisor();
    let mut late = hv.console(guest.instance()).await.expect("has a console");
    hv.stop(guest.instance(), STOP_TIMEOUT.into()).await.expect("stops");
    let mut output = String::new();
    let reading = late.read_to_string(&mut output);
    tokio::time::timeout(WAIT_TIMEOUT, reading).await.expect("ends").expect("reads");
    assert!(output.starts_with(TINY_GUEST_UP) && output.contains("POWERDOWN"), "{output:?}");
}
