//! What guests need from the node's network: private networks, the firewall and the metadata
//! service.

pub(crate) mod firewall;
pub(crate) mod metadata;
pub(crate) mod private;

use std::sync::Arc;

use gantry_model::rpc::calls::node_path;
use gantry_runtime::{SpawnError, System};

use self::firewall::FirewallActor;
use self::private::NetworksActor;
use crate::env::NodeEnv;
use crate::services::handle::ActorHandle;
use crate::services::supervisor::Supervisor;

/// The handles of the actors that change the node's network.
pub(crate) struct NodeNetwork {
    pub(crate) env: Arc<NodeEnv>,
    /// Owns the nftables tables. Only nodes with KVM have it.
    firewall: ActorHandle<FirewallActor>,
    /// Sets up the private networks.
    private: ActorHandle<NetworksActor>,
    /// Its children serve metadata to one guest each.
    metadata: ActorHandle<Supervisor>,
}

impl NodeNetwork {
    pub(crate) fn new(env: Arc<NodeEnv>) -> Self {
        Self {
            env,
            firewall: ActorHandle::default(),
            private: ActorHandle::default(),
            metadata: ActorHandle::default(),
        }
    }

    pub(crate) fn start(&self, system: &System) -> Result<(), SpawnError> {
        let node = node_path(self.env.node);
        self.metadata.spawn(system, &node, "metadata", || Supervisor)?;
        if firewall::is_needed(&self.env) {
            let env = Arc::clone(&self.env);
            let make = move || FirewallActor::new(Arc::clone(&env));
            self.firewall.spawn(system, &node, "firewall", make)?;
        }
        let env = Arc::clone(&self.env);
        self.private.spawn(system, &node, "networks", move || NetworksActor::new(Arc::clone(&env)))
    }
}
