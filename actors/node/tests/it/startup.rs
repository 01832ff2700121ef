//! Tests of the node agent's startup, and of the cases in which it refuses to start.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_host::NodeResources;
use gantry_hv::fake::{FakeGuestStore, FakeHypervisor};
use gantry_hv::{
    Capabilities, Device, GuestIntent, HvError, HvEvent, HvFacts, Hypervisor, HypervisorRegistry,
    KernelView, Listing, Resources, ShutdownDeadline, Started, StoppedBy,
};
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::GatherFacts;
use gantry_model::names::NodeName;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{Recovery, node_path};
use gantry_model::rpc::facts::{Fact, FactQuery};
use gantry_model::rpc::report::GuestReport;
use gantry_model::units::MiB;
use gantry_node::{FixedMachine, NodeAgent, NodeConfig, StartError};
use gantry_runtime::{Platform, System, SystemConfig, simulate};
use gantry_storage::StorageRegistry;
use gantry_wire::BootId;
use tokio::sync::broadcast;

use crate::fixture::{FakeMembership, Fixture, NODE, spec};

fn system() -> System {
    let config = SystemConfig { node: NODE.into(), boot: BootId(uuid::Uuid::from_u128(1)) };
    System::new(Platform::simulated(1), config)
}

fn config(dir: &std::path::Path, hypervisors: HypervisorRegistry) -> NodeConfig {
    let name = NodeName::new("node1").expect("valid");
    let membership = Arc::new(FakeMembership::default());
    let storage = StorageRegistry::new();
    NodeConfig {
        machine: Arc::new(FixedMachine(NodeResources::default())),
        ..NodeConfig::new(name, dir, hypervisors, storage, membership)
    }
}

#[test]
fn a_damaged_journal_keeps_the_node_from_starting() {
    simulate(async {
        let fixture = Fixture::new();
        std::fs::write(fixture.dir.path().join("agent.redb"), b"garbage").expect("written");
        let config = config(fixture.dir.path(), Default::default());
        let opened = NodeAgent::open_journal(&system(), &config).await;
        assert!(matches!(opened, Err(StartError::Journal(_))), "{opened:?}");
    });
}

#[test]
fn two_agents_cannot_use_one_journal() {
    simulate(async {
        let fixture = Fixture::new();
        let _first = fixture.boot().await;
        let config = config(fixture.dir.path(), Default::default());
        let second = NodeAgent::open_journal(&system(), &config).await;
        assert!(matches!(second, Err(StartError::Journal(_))), "{second:?}");
    });
}

/// A hypervisor that implements only what is required, and has more resources than the kernel sees.
struct MinimalHypervisor {
    fake: FakeHypervisor,
    can_list: bool,
}

fn minimal_hypervisor(can_list: bool) -> Arc<dyn Hypervisor> {
    Arc::new(MinimalHypervisor {
        fake: FakeHypervisor::new(&FakeGuestStore::in_memory(), "node1"),
        can_list,
    })
}

impl Hypervisor for MinimalHypervisor {
    fn kind(&self) -> HypervisorKind {
        self.fake.kind()
    }
    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities::default()
    }
    fn node_facts(&self) -> BoxFuture<'_, HvFacts> {
        self.fake.node_facts()
    }
    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        self.fake.validate(spec)
    }
    fn start<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Started, HvError>> {
        self.fake.start(spec, disks)
    }
    fn stop(
        &self,
        instance: InstanceUuid,
        timeout: ShutdownDeadline,
    ) -> BoxFuture<'_, Result<StoppedBy, HvError>> {
        self.fake.stop(instance, timeout)
    }
    fn resources<'a>(&'a self, _: &'a KernelView) -> BoxFuture<'a, Result<Resources, HvError>> {
        Box::pin(async {
            Ok(Resources { cpus: 96, memory_free: MiB(4711), ..Resources::default() })
        })
    }
    fn query(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<Option<GuestReport>, HvError>> {
        self.fake.query(instance)
    }
    fn list(&self) -> BoxFuture<'_, Result<Listing, HvError>> {
        if self.can_list {
            return self.fake.list();
        }
        Box::pin(async { Err(HvError::NotRegistered(HypervisorKind::Fake)) })
    }
    fn events(&self) -> broadcast::Receiver<HvEvent> {
        self.fake.events()
    }
    fn recover<'a>(&'a self, intent: GuestIntent<'a>) -> BoxFuture<'a, Recovery> {
        self.fake.recover(intent)
    }
}

#[test]
fn a_node_that_cannot_list_its_guests_fails_to_start() {
    simulate(async {
        let fixture = Fixture::new();
        let hypervisors = HypervisorRegistry::new().with(minimal_hypervisor(false));
        let system = system();
        let config = config(fixture.dir.path(), hypervisors);
        let journal = NodeAgent::open_journal(&system, &config).await.expect("opens");
        let started = NodeAgent::start(&system, config, journal).await;
        assert!(matches!(started, Err(StartError::Adopt(_))), "{started:?}");
        assert!(!system.is_live(&node_path(NODE)));
    });
}

#[test]
fn a_node_reports_the_resources_of_its_hypervisor() {
    simulate(async {
        let fixture = Fixture::new();
        let system = system();
        let config =
            config(fixture.dir.path(), HypervisorRegistry::new().with(minimal_hypervisor(true)));
        let journal = NodeAgent::open_journal(&system, &config).await.expect("opens");
        let _agent = NodeAgent::start(&system, config, journal).await.expect("starts");
        let node = system.actor_ref::<GatherFacts>(node_path(NODE));
        let reply = node.ask(
            GatherFacts { queries: vec![FactQuery::Node] },
            std::time::Duration::from_secs(60),
        );
        let facts = reply.await.expect("delivered").expect("answered");
        let [Fact::Node(info)] = &facts[..] else { panic!("{facts:?}") };
        assert_eq!((info.cpus, info.memory_free), (96, MiB(4711)));
    });
}

#[test]
fn a_hypervisor_that_cannot_pause_does_not_start_the_guest_instead() {
    simulate(async {
        let hypervisor = minimal_hypervisor(true);
        let spec = spec(1);
        let error = hypervisor.start_paused(&spec, &[]).await.expect_err("unsupported");
        assert!(matches!(error, HvError::Unsupported { .. }), "{error}");
        assert_eq!(hypervisor.query(spec.instance).await.expect("asks"), None);
    });
}
