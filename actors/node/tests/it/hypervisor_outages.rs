//! Tests of a node whose fake hypervisor hangs or panics, or whose hypervisor actor fails.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_hv::fake::{FakeGuestStore, FakeHypervisor, FakeOutage};
use gantry_hv::{
    Capabilities, Device, GuestIntent, HvError, HvEvent, HvFacts, Hypervisor, KernelView, Listing,
    Resources, ShutdownDeadline, Started, StoppedBy,
};
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, MasterTerm, RunEpoch};
use gantry_model::messages::{
    GatherFacts, QueryLocalGuests, SelfFence, hypervisor_path, local_path,
};
use gantry_model::names::InstanceName;
use gantry_model::params::{ChrootParams, FakeParams, HypervisorKind};
use gantry_model::rpc::calls::{InstanceStart, InstanceStop, Recovery, node_path};
use gantry_model::rpc::facts::{Fact, FactQuery};
use gantry_model::rpc::report::{GuestReport, GuestState, ReportEvent};
use gantry_runtime::simulate;
use tokio::sync::broadcast;
use tokio::time::Instant;
use uuid::Uuid;

use crate::fixture::{Fixture, NODE, Node, WEB1, eventually, message, spec, start, stop};

const BOX1: InstanceUuid = InstanceUuid(Uuid::from_u128(0x2));
const OUTAGES: [FakeOutage; 2] = [FakeOutage::Hang, FakeOutage::Panic];

/// A second fake hypervisor, which calls itself `chroot` and has a store of its own.
struct SecondHypervisor(FakeHypervisor);

fn relabel(report: GuestReport) -> GuestReport {
    GuestReport { hypervisor: HypervisorKind::Chroot, ..report }
}

impl Hypervisor for SecondHypervisor {
    fn kind(&self) -> HypervisorKind {
        HypervisorKind::Chroot
    }
    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities::default()
    }
    fn node_facts(&self) -> BoxFuture<'_, HvFacts> {
        self.0.node_facts()
    }
    fn resources<'a>(
        &'a self,
        kernel: &'a KernelView,
    ) -> BoxFuture<'a, Result<Resources, HvError>> {
        self.0.resources(kernel)
    }
    fn validate<'a>(&'a self, _: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn start<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>> {
        let spec = GuestSpec { hvparams: FakeParams::default().into(), ..spec.clone() };
        Box::pin(async move { self.0.start(&spec, disks).await })
    }
    fn stop(
        &self,
        instance: InstanceUuid,
        timeout: ShutdownDeadline,
    ) -> BoxFuture<'_, Result<StoppedBy, HvError>> {
        self.0.stop(instance, timeout)
    }
    fn query(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Option<GuestReport>, HvError>> {
        Box::pin(async move { self.0.query(instance).await.map(|found| found.map(relabel)) })
    }
    fn list(&self) -> BoxFuture<'_, Result<Listing, HvError>> {
        Box::pin(async move {
            let Listing { guests, unreadable } = self.0.list().await?;
            Ok(Listing { guests: guests.into_iter().map(relabel).collect(), unreadable })
        })
    }
    fn events(&self) -> broadcast::Receiver<HvEvent> {
        self.0.events()
    }
    fn recover<'a>(&'a self, intent: GuestIntent<'a>) -> BoxFuture<'a, Recovery> {
        self.0.recover(intent)
    }
}

/// A node with two hypervisors. `web1` runs under the fake one, and the leader knows that.
async fn with_web1() -> (Fixture, Node) {
    let second = SecondHypervisor(FakeHypervisor::new(&FakeGuestStore::in_memory(), "node1"));
    let fixture = Fixture { second_hypervisor: Some(Arc::new(second)), ..Fixture::new() };
    let node = fixture.boot().await;
    node.call_ok(&message(1, start(1))).await;
    eventually("web1 is reported", || fixture.leader.epoch(WEB1).is_some()).await;
    (fixture, node)
}

fn start_box1() -> InstanceStart {
    let name = InstanceName::new("box1").expect("valid");
    let hvparams = ChrootParams::default().into();
    InstanceStart { spec: GuestSpec { instance: BOX1, name, hvparams, ..spec(1) }, paused: false }
}

/// Why the leader does not know the state of `web1`.
fn unreadable_reason(fixture: &Fixture) -> Option<String> {
    fixture.leader.with_state(|observed| {
        let web1 = observed.unreadable.iter().find(|guest| guest.instance == WEB1);
        web1.map(|guest| guest.reason.clone())
    })
}

/// Begins an outage of the fake hypervisor, and waits until the node has reported it.
async fn begin_outage(fixture: &Fixture, outage: FakeOutage) {
    fixture.guest_store.set_outage("node1", Some(outage));
    eventually("web1 is unreadable", || unreadable_reason(fixture).is_some()).await;
}

#[test]
fn guests_of_another_hypervisor_start_and_stop_at_once_before_an_outage_is_noticed() {
    for outage in OUTAGES {
        simulate(async move {
            let (fixture, node) = with_web1().await;
            fixture.guest_store.set_outage("node1", Some(outage));
            let began = Instant::now();
            node.call_ok(&message(2, start_box1())).await;
            eventually("box1 is reported", || fixture.leader.epoch(BOX1).is_some()).await;
            let hypervisor = HypervisorKind::Chroot;
            node.call_ok(&message(3, InstanceStop { instance: BOX1, hypervisor, ..stop(0) })).await;
            eventually("its end is reported", || fixture.leader.epoch(BOX1).is_none()).await;
            assert!(began.elapsed() < Duration::from_secs(1), "{outage:?}");
        });
    }
}

#[test]
fn the_facts_for_a_start_under_another_hypervisor_arrive_at_once() {
    for outage in OUTAGES {
        simulate(async move {
            let (fixture, node) = with_web1().await;
            begin_outage(&fixture, outage).await;
            let began = Instant::now();
            let queries = vec![
                FactQuery::Node,
                FactQuery::Guest { instance: BOX1, hypervisor: HypervisorKind::Chroot },
                FactQuery::CanRun(Box::new(start_box1().spec)),
            ];
            let facts = node.ask(node_path(NODE), GatherFacts { queries }).await.expect("answered");
            let are_positive =
                matches!(facts[..], [Fact::Node(_), Fact::Guest(None), Fact::CanRun { .. }]);
            assert!(are_positive, "{facts:?}");
            assert!(began.elapsed() < Duration::from_secs(1), "{outage:?}");
        });
    }
}

#[test]
fn guests_are_unreadable_and_not_gone_until_the_outage_ends() {
    for outage in OUTAGES {
        simulate(async move {
            let (fixture, _node) = with_web1().await;
            begin_outage(&fixture, outage).await;
            let reason = unreadable_reason(&fixture).expect("just seen");
            assert!(reason.contains("hypervisor fake"), "{reason}");
            assert_eq!(fixture.leader.epoch(WEB1), Some(RunEpoch(1)), "the last state is kept");
            fixture.guest_store.set_outage("node1", None);
            eventually("it is readable", || unreadable_reason(&fixture).is_none()).await;
            assert_eq!(fixture.leader.epoch(WEB1), Some(RunEpoch(1)));
        });
    }
}

#[test]
fn a_guest_does_not_start_under_another_hypervisor_while_its_own_cannot_be_asked() {
    for outage in OUTAGES {
        simulate(async move {
            let (fixture, node) = with_web1().await;
            begin_outage(&fixture, outage).await;
            let spec = GuestSpec { hvparams: ChrootParams::default().into(), ..spec(2) };
            let answer = node.call(&message(2, InstanceStart { spec, paused: false })).await;
            assert!(!matches!(answer, Ok(Ok(_))), "{answer:?}");
            let second = fixture.second_hypervisor.as_ref().expect("it was set up");
            assert_eq!(second.query(WEB1).await.expect("answers"), None);
        });
    }
}

#[test]
fn the_local_list_shows_the_guests_of_a_failing_hypervisor_as_unknown() {
    for outage in OUTAGES {
        simulate(async move {
            let (fixture, node) = with_web1().await;
            node.call_ok(&message(2, start_box1())).await;
            fixture.guest_store.set_outage("node1", Some(outage));
            let query = QueryLocalGuests { check_master: false };
            let listed = node.ask(local_path(), query).await.expect("listed");
            let [box1, web1] = &listed.guests[..] else { panic!("two guests: {listed:?}") };
            assert_eq!(box1.state, Some(GuestState::Running));
            assert_eq!((web1.state, web1.unreadable.is_some()), (None, true));
        });
    }
}

#[test]
fn self_fencing_kills_the_other_guests_and_does_not_claim_success() {
    for outage in OUTAGES {
        simulate(async move {
            let (fixture, node) = with_web1().await;
            node.call_ok(&message(2, start_box1())).await;
            fixture.guest_store.set_outage("node1", Some(outage));
            let answer = node.ask(node_path(NODE), SelfFence { term: MasterTerm(1) }).await;
            let fault = answer.expect_err("web1 may still run");
            assert!(fault.one_line().contains("hypervisor fake"), "{}", fault.one_line());
            let second = fixture.second_hypervisor.as_ref().expect("it was set up");
            assert_eq!(second.query(BOX1).await.expect("answers"), None);
        });
    }
}

#[test]
fn actors_that_are_restarted_during_an_outage_still_know_the_guests() {
    for path in [node_path(NODE), hypervisor_path(NODE, HypervisorKind::Fake)] {
        simulate(async move {
            let (fixture, node) = with_web1().await;
            begin_outage(&fixture, FakeOutage::Hang).await;
            assert!(node.system.kill(&path));
            node.call_ok(&message(2, start_box1())).await;
            fixture.leader.with_state(|observed| *observed = Default::default());
            eventually("box1 is reported", || fixture.leader.epoch(BOX1).is_some()).await;
            assert_eq!(fixture.leader.epoch(WEB1), Some(RunEpoch(1)), "{path}");
            assert!(unreadable_reason(&fixture).is_some(), "{path}");
        });
    }
}

#[test]
fn a_restarted_hypervisor_actor_finds_what_has_changed_meanwhile() {
    simulate(async {
        let (fixture, node) = with_web1().await;
        assert!(node.system.kill(hypervisor_path(NODE, HypervisorKind::Fake)));
        fixture.guest_store.crash_guest(WEB1).await.expect("dies");
        let began = Instant::now();
        eventually("its end is reported", || fixture.leader.epoch(WEB1).is_none()).await;
        assert!(began.elapsed() < Duration::from_secs(1), "it did not wait for the next listing");
        assert_eq!(unreadable_reason(&fixture), None);
    });
}

#[test]
fn the_node_keeps_reporting_during_an_outage() {
    for outage in OUTAGES {
        simulate(async move {
            let (fixture, _node) = with_web1().await;
            begin_outage(&fixture, outage).await;
            fixture.leader.with_state(|observed| observed.applied.clear());
            let is_info = |event: &&ReportEvent| matches!(event, ReportEvent::Info(_));
            let n_infos = || {
                fixture
                    .leader
                    .with_state(|observed| observed.applied.iter().filter(is_info).count())
            };
            eventually("it is measured again and again", || n_infos() >= 3).await;
        });
    }
}
