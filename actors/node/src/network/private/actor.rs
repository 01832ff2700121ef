//! The actor at `/node/<uuid>/networks`, which alone changes the node's private networks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gantry_hv::network::private::{Provider, Topology, list_own_addresses};
use gantry_model::errors::Fault;
use gantry_model::ids::NetworkUuid;
use gantry_model::messages::{NetworksStatus, SyncNetworks};
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply, TimerHandle};
use gantry_wire::ErrorChain;

use super::record::Record;
use crate::env::NodeEnv;

/// How long guests are not isolated after the host's firewall has removed the rules, or have no
/// DNS after dnsmasq has died. Each check runs `nft` twice.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

enum Request {
    Sync(Box<SyncNetworks>),
    /// Repairs what has been damaged, and retries what has failed.
    Check,
    Leave,
}

/// Handles one request at a time, and checks the networks in between.
pub(crate) struct NetworksActor {
    env: Arc<NodeEnv>,
    /// Lent to the running request; no message is handled meanwhile.
    state: State,
    /// Dropping it cancels the next check.
    timer: Option<TimerHandle>,
}

#[derive(Default)]
struct State {
    /// `None` until it has been read.
    record: Option<Record>,
    provider: Provider,
    /// Why each network that does not work has failed.
    failures: BTreeMap<NetworkUuid, String>,
    removal_failure: Option<String>,
    /// The node has left its cluster, whose master may not know that yet.
    has_left: bool,
}

impl State {
    async fn handle(&mut self, env: &NodeEnv, request: Request) -> Result<(), Fault> {
        let mut record = match self.record.clone() {
            Some(record) => record,
            None => self.read_record(env).await?,
        };
        let is_changed = match request {
            Request::Sync(message) if !self.has_left => {
                let term = message.term;
                let follow =
                    move |journal: &crate::journal::Journal| journal.install_term(term, &[]);
                let followed = env.run_with_journal("follow the master", follow).await;
                followed.map_err(|error| error.to_fault("follow the master"))?;
                record.update(*message).await
            }
            Request::Sync(_) | Request::Check => false,
            Request::Leave => {
                self.has_left = true;
                record.retain(&BTreeSet::new());
                !record.is_empty()
            }
        };
        if is_changed {
            record.write(env).await?;
        }
        let removed = self.remove_obsolete(env, &mut record).await;
        self.ensure(env, &record.topology).await;
        self.record = Some(record);
        removed
    }

    /// A machine that has joined as a new node still has the networks of the old one.
    async fn read_record(&mut self, env: &NodeEnv) -> Result<Record, Fault> {
        let mut record = Record::read(env).await?;
        if record.topology.node != env.node {
            record.retain(&BTreeSet::new());
            self.remove_obsolete(env, &mut record).await?;
            record = Record::empty(env.node);
        }
        Ok(record)
    }

    async fn remove_obsolete(&mut self, env: &NodeEnv, record: &mut Record) -> Result<(), Fault> {
        if record.obsolete.is_empty() {
            return Ok(());
        }
        let removed = Provider::remove(&*env.programs, &record.topology, &record.obsolete).await;
        let failure = removed.err().map(|error| ErrorChain(&error).to_string());
        if let Some(reason) = failure.as_ref().filter(|_| self.removal_failure.is_none()) {
            tracing::warn!(reason, "could not remove a private network");
        }
        self.removal_failure = failure;
        if self.removal_failure.is_some() {
            return Ok(());
        }
        record.obsolete.clear();
        record.write(env).await
    }

    async fn ensure(&mut self, env: &NodeEnv, topology: &Topology) {
        let mut failures = self.provider.ensure(&*env.programs, topology).await;
        for (uuid, reason) in &mut failures {
            let name = &topology.networks[uuid].name;
            if !self.failures.contains_key(uuid) {
                tracing::warn!(network = %name, reason, "a private network does not work");
            }
            *reason = format!("network {name}: {reason}");
        }
        self.failures = failures;
    }

    fn status(&self) -> NetworksStatus {
        NetworksStatus {
            peers: self.record.as_ref().and_then(|record| record.peers_version),
            networks: self.record.iter().flat_map(|record| record.versions.clone()).collect(),
            failures: self.failures.values().chain(&self.removal_failure).cloned().collect(),
            addresses: list_own_addresses(),
        }
    }
}

impl NetworksActor {
    pub(crate) fn new(env: Arc<NodeEnv>) -> Self {
        Self { env, state: State::default(), timer: None }
    }

    pub(super) fn topology(&self) -> Topology {
        let topology = self.state.record.as_ref().map(|record| record.topology.clone());
        topology.unwrap_or_else(|| Topology::empty(self.env.node))
    }

    /// Whether a network works, or why not; `None` if the node has not heard of it.
    pub(super) fn outcome(&self, network: NetworkUuid) -> Option<Result<(), String>> {
        self.state.record.as_ref()?.topology.networks.get(&network)?;
        Some(self.state.failures.get(&network).cloned().map_or(Ok(()), Err))
    }

    pub(super) fn leave(&mut self, ctx: &mut Context<Self>) {
        self.run(Request::Leave, None, ctx);
    }

    fn run(
        &mut self,
        request: Request,
        reply: Option<Reply<Result<NetworksStatus, Fault>>>,
        ctx: &mut Context<Self>,
    ) {
        drop(self.timer.take());
        let env = Arc::clone(&self.env);
        let mut state = std::mem::take(&mut self.state);
        let work = async move {
            let result = state.handle(&env, request).await;
            (state, result)
        };
        ctx.hold_then(work, move |actor, (state, result), ctx| {
            actor.state = state;
            match (reply, result) {
                (Some(reply), result) => reply.send(result.map(|()| actor.state.status())),
                (None, Ok(())) => {}
                (None, Err(fault)) => {
                    tracing::warn!(
                        fault = fault.one_line(),
                        "could not check the private networks"
                    );
                }
            }
            if actor.state.record.as_ref().is_none_or(|record| !record.is_empty()) {
                let check = |actor: &mut Self, ctx: &mut Context<Self>| {
                    actor.run(Request::Check, None, ctx);
                };
                actor.timer = Some(ctx.after(CHECK_INTERVAL, check));
            }
        });
    }
}

impl Actor for NetworksActor {
    const KIND: &'static str = "networks";

    fn protocol() -> Protocol<Self> {
        Protocol::new().on::<SyncNetworks>()
    }

    fn started(&mut self, ctx: &mut Context<Self>) {
        if self.env.machine.has_network() {
            self.run(Request::Check, None, ctx);
        }
    }
}

impl Handler<SyncNetworks> for NetworksActor {
    fn handle(
        &mut self,
        message: SyncNetworks,
        reply: Reply<Result<NetworksStatus, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        if self.env.machine.has_network() {
            return self.run(Request::Sync(Box::new(message)), Some(reply), ctx);
        }
        // A simulated node keeps the versions, so that the master's side runs as on a real one.
        let record = self.state.record.get_or_insert_with(|| Record::empty(self.env.node));
        record.retain(&message.networks);
        record.peers_version = message.peers.map(|peers| peers.version).or(record.peers_version);
        record
            .versions
            .extend(message.network.map(|network| (network.value.uuid, network.version)));
        let networks = record.versions.clone();
        reply.send(Ok(NetworksStatus {
            peers: record.peers_version,
            networks,
            ..Default::default()
        }));
    }
}
