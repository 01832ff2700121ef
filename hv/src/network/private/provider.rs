//! Makes the machine match a [`Topology`], and keeps it that way.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use gantry_host::CommandRunner;
use gantry_host::fs::durable;
use gantry_model::config::private_network::Vni;
use gantry_model::ids::{NetworkUuid, NodeUuid};
use gantry_model::messages::NetworkSpec;
use gantry_wire::ErrorChain;

use super::dnsmasq::Server;
use super::forwarding::{Changes, Guard};
use super::interfaces;
use super::rules::Rules;
use super::tools::check_support;
use super::topology::{Peer, Topology};
use crate::blocking::run_path_io;
use crate::error::HvError;

/// Remembers what has been applied, so that only changed or damaged networks are set up again. A
/// new value examines everything, and disturbs nothing that is right.
#[derive(Default)]
pub struct Provider {
    /// The networks that work, each with the spec that was applied.
    applied: BTreeMap<NetworkUuid, NetworkSpec>,
    /// The peers with which they were applied.
    peers: BTreeMap<NodeUuid, Peer>,
}

impl Provider {
    /// Sets up all networks of the topology. Returns why each one that does not work has failed.
    pub async fn ensure(
        &mut self,
        runner: &dyn CommandRunner,
        topology: &Topology,
    ) -> BTreeMap<NetworkUuid, String> {
        let mut failures = BTreeMap::new();
        self.applied.retain(|uuid, _| topology.networks.contains_key(uuid));
        if topology.networks.is_empty() {
            return failures;
        }
        // No bridge is created unless its guests would be isolated.
        if let Err(error) = ensure_shared(runner, topology).await {
            let reason = ErrorChain(&error).to_string();
            return topology.networks.keys().map(|uuid| (*uuid, reason.clone())).collect();
        }
        let up = interfaces::list_up();
        for (uuid, spec) in &topology.networks {
            let server = Server::new(topology, spec.vni);
            let is_current = self.applied.get(uuid) == Some(spec) && self.peers == topology.peers;
            if is_current && interfaces::is_up(spec.vni, &up) && server.find_process().is_some() {
                continue;
            }
            let previous = self.applied.remove(uuid);
            let applying = async {
                // A dnsmasq stays bound to a bridge that was deleted.
                if !interfaces::exists(&spec.vni.bridge_name()) {
                    server.remove().await?;
                }
                interfaces::ensure(runner, topology, spec, previous.as_ref()).await?;
                server.ensure(runner, spec).await
            };
            match applying.await {
                Ok(()) => drop(self.applied.insert(*uuid, spec.clone())),
                Err(error) => drop(failures.insert(*uuid, ErrorChain(&error).to_string())),
            }
        }
        self.peers.clone_from(&topology.peers);
        failures
    }

    /// Removes networks that are no longer in the topology. If none is left, it also removes the
    /// rules and files that all of them shared, and restores the node's settings.
    ///
    /// # Errors
    /// `Tool`, `Io` or `PrivateNetwork` if something is left. The call can be repeated.
    pub async fn remove(
        runner: &dyn CommandRunner,
        topology: &Topology,
        obsolete: &BTreeSet<Vni>,
    ) -> Result<(), HvError> {
        // Nothing is set up before this directory, and a reboot removes it with everything else.
        if !topology.run_dir().exists() {
            return Ok(());
        }
        for vni in obsolete {
            Server::new(topology, *vni).remove().await?;
            interfaces::remove(runner, topology, *vni).await?;
        }
        if topology.networks.is_empty() {
            Changes::undo(topology).await?;
            Rules::new(topology, &Guard::default()).load(runner).await?;
            run_path_io("remove", topology.run_dir(), durable::remove_dir).await?;
        }
        Ok(())
    }
}

/// Loads the rules, and only then turns forwarding on.
async fn ensure_shared(runner: &dyn CommandRunner, topology: &Topology) -> Result<(), HvError> {
    check_support(runner)?;
    let create = |dir: &Path| {
        std::fs::create_dir_all(dir)?;
        std::fs::set_permissions(dir, Permissions::from_mode(0o755))
    };
    run_path_io("create", topology.run_dir(), create).await?;
    let (changes, guard) = Changes::plan(topology).await?;
    let rules = Rules::new(topology, &guard);
    if !rules.are_loaded(runner).await {
        rules.load(runner).await?;
    }
    changes.apply(topology).await
}
