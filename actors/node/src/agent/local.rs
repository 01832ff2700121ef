//! The break-glass actor at `/local`, for operating this node without a master.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gantry_hv::Listing;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::InstanceUuid;
use gantry_model::messages::{
    ConfirmMaster, ConsoleChunk, LocalGuest, LocalGuests, MasterReachability, QueryLocalGuests,
    QueryThisNode, QueryVolumeDetails, ReadConsole, ReadLocalConsole, StartLocally, StopLocally,
    WriteConsole, WriteLocalConsole, cluster_path,
};
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::report::GuestReport;
use gantry_runtime::{Actor, Context, Handler, Protocol, Reply, System};
use gantry_wire::{ErrorChain, Message};

use crate::env::NodeEnv;
use crate::hypervisor::HypervisorHandle;
use crate::instance::actor::{InstanceActor, InstanceActors};
use crate::instance::local_override::LocalOverride;
use crate::journal::LastStart;

/// How long the master may take to confirm that it has a quorum. That takes one round trip to the
/// other Raft members, or two seconds if the leader changes. A shorter timeout would take a slow
/// master for dead and allow a local override; a longer one delays operators who have no master.
const MASTER_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a hypervisor may take to list its guests. The client waits 10 s, so a higher value
/// would lose the whole list; a lower one shows the guests of a busy node as unknown.
const LIST_TIMEOUT: Duration = Duration::from_secs(8);

/// The result of a local override: notes for the operator, or a fault.
type OverrideResult = Result<Vec<String>, Fault>;

/// Serves operators on this machine through the daemon's socket. It checks whether a master is
/// reachable, and forwards requests to the instance actors. It has no state to recover: after a
/// crash it is restarted, and waiting clients must retry.
pub(crate) struct LocalActor {
    pub(super) env: Arc<NodeEnv>,
    instances: Arc<InstanceActors>,
    pub(super) is_listing_volumes: bool,
}

impl LocalActor {
    pub(crate) fn new(instances: Arc<InstanceActors>) -> Self {
        Self { env: Arc::clone(&instances.host.env), instances, is_listing_volumes: false }
    }

    /// Forwards a local override to the instance actor. Unless `force` is set, the override is
    /// rejected if a master is reachable.
    fn forward_override(
        &self,
        instance: InstanceUuid,
        action: LocalOverride,
        force: bool,
        reply: Reply<OverrideResult>,
        ctx: &mut Context<Self>,
    ) {
        let system = ctx.system().clone();
        let check = async move { check_master(&system).await };
        ctx.spawn_then(check, move |actor, status, ctx| {
            if let (MasterReachability::Reachable { master }, false) = (&status, force) {
                let text = format!("master {master} is reachable, and can do this as a job");
                return reply.send(Err(Fault::new(FaultCode::WrongState, text)));
            }
            let forced = matches!(status, MasterReachability::Reachable { .. });
            let guest = match actor.instances.activate(ctx.system(), instance) {
                Ok(guest) => guest,
                Err(error) => return reply.send(Err(delivery_fault(instance, &error))),
            };
            let sent = guest.act(move |guest: &mut InstanceActor, ctx| {
                guest.start_local_override(action, forced, reply, ctx);
            });
            if let Err(error) = sent {
                tracing::warn!(%instance, %error, "a local action did not reach the guest");
            }
        });
    }

    /// Sends a request to this node's actor for `instance`, wherever the cluster thinks it runs.
    fn ask_guest<M, T>(
        &self,
        instance: InstanceUuid,
        message: M,
        reply: Reply<Result<T, Fault>>,
        ctx: &mut Context<Self>,
    ) where
        M: Message<Reply = Result<T, Fault>>,
        InstanceActor: Handler<M>,
        T: Send + 'static,
    {
        let guest = match self.instances.activate(ctx.system(), instance) {
            Ok(guest) => guest,
            Err(error) => return reply.send(Err(delivery_fault(instance, &error))),
        };
        let timeout = ctx.delivery().nested_ask_options(Duration::MAX);
        let request = guest.to::<M>().ask_with(message, timeout);
        ctx.spawn_then(request, |_, answer, _| {
            reply.send(answer.unwrap_or_else(|error| Err(Fault::from_ask(&error))));
        });
    }
}

fn delivery_fault(instance: InstanceUuid, error: &gantry_wire::NotDelivered) -> Fault {
    Fault::from_error(FaultCode::NotDelivered, format!("reach the guest of {instance}"), error)
}

/// Checks whether a master with a quorum is reachable.
async fn check_master(system: &System) -> MasterReachability {
    let cluster = system.actor_ref::<ConfirmMaster>(cluster_path());
    let request = tokio::time::timeout(
        MASTER_TIMEOUT + Duration::from_secs(1),
        cluster.ask(ConfirmMaster {}, MASTER_TIMEOUT),
    );
    let reason = match request.await {
        Ok(Ok(Ok(master))) => return MasterReachability::Reachable { master },
        Ok(Ok(Err(fault))) => fault.one_line(),
        Ok(Err(error)) => ErrorChain(&error).to_string(),
        Err(_) => format!("no answer within {MASTER_TIMEOUT:?}"),
    };
    MasterReachability::Unreachable { reason }
}

/// The guests of all hypervisors.
#[derive(Default)]
struct LocalListing {
    /// For a hypervisor that has failed, these are the guests that were seen last.
    guests: Vec<GuestReport>,
    /// Why the state of a guest is unknown.
    unreadable: BTreeMap<InstanceUuid, String>,
    /// Why the state of all guests of a hypervisor is unknown.
    failures: BTreeMap<HypervisorKind, String>,
}

async fn list_all_guests(env: &NodeEnv) -> LocalListing {
    let handles = env.hypervisor_actors.all();
    let results = join_all(handles.iter().map(list_guests)).await;
    let mut all = LocalListing::default();
    for (handle, result) in handles.iter().zip(results) {
        match result {
            Ok(listing) => {
                all.guests.extend(listing.guests);
                for (instance, error) in listing.unreadable {
                    all.unreadable.insert(instance, ErrorChain(&error).to_string());
                }
            }
            Err(fault) => {
                all.guests.extend(handle.last_known_guests());
                all.failures.insert(handle.kind(), fault.one_line());
            }
        }
    }
    all
}

/// Does not wait for a hypervisor that is known to fail, because the operator is in a hurry.
async fn list_guests(handle: &HypervisorHandle) -> Result<Listing, Fault> {
    match handle.fault() {
        Some(fault) => Err(fault),
        None => handle.list(LIST_TIMEOUT).await,
    }
}

/// Merges the running guests and the recorded starts into one row per instance, sorted by name.
fn build_guest_rows(listing: LocalListing, starts: Vec<LastStart>) -> Vec<LocalGuest> {
    let LocalListing { guests, unreadable, failures } = listing;
    let last_start = |id: InstanceUuid| starts.iter().find(|start| start.spec.instance == id);
    let running_row = |guest: GuestReport| {
        let start = last_start(guest.instance);
        let current_start = start.filter(|start| start.spec.epoch == guest.epoch);
        let failure = failures.get(&guest.hypervisor);
        LocalGuest {
            instance: guest.instance,
            name: guest.name,
            hypervisor: guest.hypervisor,
            state: failure.is_none().then_some(guest.state),
            unreadable: failure.cloned(),
            epoch: guest.epoch,
            since: current_start.map(|start| start.at),
            startable: start.is_some(),
        }
    };
    let mut rows: Vec<LocalGuest> = guests.into_iter().map(running_row).collect();
    for start in &starts {
        let id = start.spec.instance;
        if rows.iter().any(|row| row.instance == id) {
            continue;
        }
        let reason = unreadable.get(&id).or(failures.get(&start.spec.hvparams.kind()));
        rows.push(LocalGuest {
            instance: id,
            name: start.spec.name.clone(),
            hypervisor: start.spec.hvparams.kind(),
            state: None,
            unreadable: reason.cloned(),
            epoch: start.spec.epoch,
            since: Some(start.at),
            startable: true,
        });
    }
    rows.sort_by(|left, right| left.name.cmp(&right.name));
    rows
}

impl Actor for LocalActor {
    const KIND: &'static str = "local";

    fn protocol() -> Protocol<Self> {
        Protocol::new()
            .on::<QueryLocalGuests>()
            .on::<QueryThisNode>()
            .on::<QueryVolumeDetails>()
            .on::<StopLocally>()
            .on::<StartLocally>()
            .on::<ReadLocalConsole>()
            .on::<WriteLocalConsole>()
    }
}

impl Handler<QueryLocalGuests> for LocalActor {
    fn handle(
        &mut self,
        message: QueryLocalGuests,
        reply: Reply<Result<LocalGuests, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        let env = Arc::clone(&self.env);
        let system = ctx.system().clone();
        let query = async move {
            let starts = env.run_with_journal("read last starts", |journal| journal.last_starts());
            let master = async {
                if message.check_master {
                    check_master(&system).await
                } else {
                    MasterReachability::NotAsked
                }
            };
            let (listing, starts, master) = tokio::join!(list_all_guests(&env), starts, master);
            let starts =
                starts.map_err(|error| error.to_fault("find out what was started here"))?;
            Ok(LocalGuests {
                node: env.name.clone(),
                master,
                guests: build_guest_rows(listing, starts),
            })
        };
        ctx.spawn_then(query, |_, guests, _| reply.send(guests));
    }
}

impl Handler<StopLocally> for LocalActor {
    fn handle(
        &mut self,
        message: StopLocally,
        reply: Reply<OverrideResult>,
        ctx: &mut Context<Self>,
    ) {
        let StopLocally { instance, timeout, force } = message;
        self.forward_override(
            instance,
            LocalOverride::Stop { timeout, after_another: false },
            force,
            reply,
            ctx,
        );
    }
}

impl Handler<StartLocally> for LocalActor {
    fn handle(
        &mut self,
        message: StartLocally,
        reply: Reply<OverrideResult>,
        ctx: &mut Context<Self>,
    ) {
        self.forward_override(message.instance, LocalOverride::Start, message.force, reply, ctx);
    }
}

impl Handler<ReadLocalConsole> for LocalActor {
    fn handle(
        &mut self,
        message: ReadLocalConsole,
        reply: Reply<Result<ConsoleChunk, Fault>>,
        ctx: &mut Context<Self>,
    ) {
        self.ask_guest::<ReadConsole, _>(message.instance, message.read, reply, ctx);
    }
}

impl Handler<WriteLocalConsole> for LocalActor {
    fn handle(
        &mut self,
        message: WriteLocalConsole,
        reply: Reply<Result<(), Fault>>,
        ctx: &mut Context<Self>,
    ) {
        self.ask_guest::<WriteConsole, _>(message.instance, message.write, reply, ctx);
    }
}
