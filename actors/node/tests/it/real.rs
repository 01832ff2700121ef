//! A node agent for tests that need real threads and a real clock.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gantry_host::{ImagePaths, Pool};
use gantry_hv::HypervisorRegistry;
use gantry_model::messages::{CallNode, cluster_path};
use gantry_model::names::NodeName;
use gantry_model::rpc::calls::{CallOutcome, NodeCall, instance_path};
use gantry_node::{NodeAgent, NodeConfig};
use gantry_runtime::{Platform, RealConfig, SpawnOptions, System, SystemConfig};
use gantry_storage::{Content, StorageRegistry};
use gantry_wire::{ActorPath, BootId, Message};

use crate::fixture::{FakeMembership, Leader, NODE, WEB1, message};

/// The timeout of every operation. It is generous: an emulated boot takes less than a second.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// One run of the agent.
pub(crate) struct Agent {
    platform: Platform,
    pub(crate) system: System,
    node_agent: NodeAgent,
}

impl Agent {
    /// Starts an agent with the hypervisors and storage that `backends` returns.
    pub(crate) async fn start(
        dir: &Path,
        boot: u128,
        leader: &Leader,
        backends: impl FnOnce(&Platform) -> (HypervisorRegistry, StorageRegistry),
    ) -> Self {
        let platform = Platform::real(RealConfig::default()).expect("threads");
        let config = SystemConfig { node: NODE.into(), boot: BootId(uuid::Uuid::from_u128(boot)) };
        let system = System::new(platform.clone(), config);
        let leader = leader.clone();
        system
            .spawn(cluster_path(), SpawnOptions::default(), move || leader.clone())
            .expect("leader");
        let (hypervisors, storage) = backends(&platform);
        let name = NodeName::new("node1").expect("valid");
        let membership = Arc::new(FakeMembership::default());
        let content = Content::new(Arc::new(Pool), ImagePaths::allow_all());
        let config =
            NodeConfig { content, ..NodeConfig::new(name, dir, hypervisors, storage, membership) };
        let journal = NodeAgent::open_journal(&system, &config).await.expect("opens");
        let node_agent = NodeAgent::start(&system, config, journal).await.expect("starts");
        Self { platform, system, node_agent }
    }

    pub(crate) async fn stop(self) {
        self.node_agent.shutdown(TIMEOUT).await;
        assert!(self.system.shutdown(TIMEOUT).await);
        self.platform.stop();
    }

    pub(crate) async fn ask<M: Message>(&self, message: M) -> M::Reply {
        self.ask_at(instance_path(WEB1), message).await
    }

    pub(crate) async fn ask_at<M: Message>(&self, path: ActorPath, message: M) -> M::Reply {
        let actor = self.system.actor_ref::<M>(path);
        actor.ask(message, TIMEOUT).await.expect("answered")
    }

    pub(crate) async fn call_ok(&self, seq: u32, call: impl Into<NodeCall>) -> CallOutcome {
        let message = message(seq, call);
        let path = message.call.target().path(NODE);
        let actor = self.system.actor_ref::<CallNode>(path);
        actor.ask(message, TIMEOUT).await.expect("answered").expect("done")
    }
}
