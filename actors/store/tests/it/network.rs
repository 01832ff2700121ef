//! A simulated network in virtual time, with seeded delays, partitions and a message trace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_engine::state::Entry;
use gantry_model::ids::NodeUuid;
use gantry_model::units::Timestamp;
use gantry_store::forms::{AppendAnswer, PayloadForm, RaftAnswer, RaftCall, RecordForm};
use gantry_store::{RaftReply, RaftRequest, RaftTransport, Store, TransportError};
use gantry_wire::{decode, encode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;
use tokio::time::Instant;

/// A simulated network. Clones share the same network.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<World>>);

struct World {
    stores: BTreeMap<NodeUuid, Store>,
    cut: BTreeSet<(NodeUuid, NodeUuid)>,
    rng: StdRng,
    start: Instant,
    trace: Vec<String>,
    n_chunks: u64,
    loses_history: bool,
    /// Nodes that receive one altered entry, with its index once it has been chosen.
    tampered: BTreeMap<NodeUuid, Option<u64>>,
    /// Nodes whose entries are replaced by an unknown command.
    from_the_future: BTreeSet<NodeUuid>,
    /// Nodes that are cut off from the sender after they accept this many entries of one message.
    cut_after: BTreeMap<NodeUuid, usize>,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(World {
            stores: BTreeMap::new(),
            cut: BTreeSet::new(),
            rng: StdRng::seed_from_u64(seed),
            start: Instant::now(),
            trace: Vec::new(),
            n_chunks: 0,
            loses_history: false,
            tampered: BTreeMap::new(),
            from_the_future: BTreeSet::new(),
            cut_after: BTreeMap::new(),
        })))
    }

    pub(crate) fn transport(&self, this: NodeUuid) -> Arc<dyn RaftTransport> {
        Arc::new(Transport { this, network: self.clone() })
    }

    pub(crate) fn attach(&self, store: &Store) {
        self.world().stores.insert(store.node(), store.clone());
    }

    pub(crate) fn detach(&self, node: NodeUuid) {
        self.world().stores.remove(&node);
    }

    /// Drops all messages between `node` and `others`, in both directions.
    pub(crate) fn isolate(&self, node: NodeUuid, others: &[NodeUuid]) {
        let mut state = self.world();
        for other in others.iter().filter(|other| **other != node) {
            state.cut.insert((node, *other));
            state.cut.insert((*other, node));
        }
    }

    pub(crate) fn heal(&self) {
        self.world().cut.clear();
    }

    /// Alters the timestamp of the next entry sent to `node`, as faulty memory might.
    pub(crate) fn tamper(&self, node: NodeUuid) {
        self.world().tampered.insert(node, None);
    }

    /// Replaces the entries sent to `node` with a command that no current release knows.
    pub(crate) fn speak_future(&self, node: NodeUuid) {
        self.world().from_the_future.insert(node);
    }

    /// Stops altering the entries sent to `node`.
    pub(crate) fn leave_alone(&self, node: NodeUuid) {
        self.world().tampered.remove(&node);
        self.world().from_the_future.remove(&node);
    }

    /// Delivers the first `n` entries sent to `node`, then cuts the link until the network is
    /// healed.
    pub(crate) fn cut_after(&self, node: NodeUuid, n: usize) {
        self.world().cut_after.insert(node, n);
    }

    /// Sets whether history requests are dropped.
    pub(crate) fn lose_history(&self, lose: bool) {
        self.world().loses_history = lose;
    }

    /// All requests and replies so far, with their virtual time.
    pub(crate) fn trace(&self) -> Vec<String> {
        self.world().trace.clone()
    }

    /// Number of snapshot chunks delivered.
    pub(crate) fn n_chunks(&self) -> u64 {
        self.world().n_chunks
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, from: NodeUuid, to: NodeUuid, what: &str) {
        let mut state = self.world();
        let at = state.start.elapsed().as_micros();
        let from = from.0.as_u128();
        let to = to.0.as_u128();
        state.trace.push(format!("{at} {from}->{to} {what}"));
    }

    /// Waits for the network delay. Returns `None` if the message is dropped.
    async fn travel(&self, from: NodeUuid, to: NodeUuid) -> Option<()> {
        let delay = Duration::from_micros(self.world().rng.random_range(200..3_000));
        tokio::time::sleep(delay).await;
        (!self.world().cut.contains(&(from, to))).then_some(())
    }

    async fn carry(self, from: NodeUuid, to: NodeUuid, bytes: Vec<u8>) -> Option<Vec<u8>> {
        self.travel(from, to).await?;
        let store = self.world().stores.get(&to).cloned()?;
        let mut request: RaftRequest = decode(&bytes).expect("what was encoded");
        if matches!(request.call, RaftCall::History(_)) && self.world().loses_history {
            return None;
        }
        if let RaftCall::Append(call) = &mut request.call
            && let Some(chosen) = self.world().tampered.get_mut(&to)
        {
            change_one(&mut call.entries, chosen);
        }
        if let RaftCall::Append(call) = &mut request.call
            && self.world().from_the_future.contains(&to)
        {
            call.entries.iter_mut().for_each(speak_future);
        }
        let entry_limit = self.world().cut_after.get(&to).copied();
        let mut reached_limit = false;
        if let (RaftCall::Append(call), Some(n)) = (&mut request.call, entry_limit) {
            call.entries.truncate(n);
            reached_limit = !call.entries.is_empty();
        }
        if matches!(request.call, RaftCall::InstallSnapshot(_)) {
            self.world().n_chunks += 1;
        }
        let reply = store.handle(request).await;
        if reached_limit && matches!(reply.answer, RaftAnswer::Append(AppendAnswer::Success)) {
            let mut state = self.world();
            state.cut_after.remove(&to);
            state.cut.extend([(from, to), (to, from)]);
        }
        let reply = encode(&reply).expect("encodes");
        drop(store);
        self.travel(to, from).await?;
        self.note(to, from, &format!("reply of {} bytes", reply.len()));
        Some(reply)
    }
}

/// Alters one entry, and the same one again whenever it is resent.
fn change_one(records: &mut [RecordForm], chosen: &mut Option<u64>) {
    for record in records {
        if let PayloadForm::Entry(encoded) = &mut record.payload
            && record.id.index == *chosen.get_or_insert(record.id.index)
        {
            let mut entry: Entry = decode(encoded).expect("an entry");
            entry.at.0 += 1;
            *encoded = encode(&entry).expect("encodes").into();
        }
    }
}

/// Replaces the entry with one that a future release might write.
fn speak_future(record: &mut RecordForm) {
    #[derive(Serialize)]
    struct LaterEntry {
        at: Timestamp,
        command: BTreeMap<&'static str, BTreeMap<&'static str, u64>>,
        why: &'static str,
    }
    if let PayloadForm::Entry(encoded) = &mut record.payload {
        let command = BTreeMap::from([("fly", BTreeMap::from([("height", 7)]))]);
        let later = LaterEntry { at: Timestamp(1), command, why: "a field" };
        *encoded = encode(&later).expect("encodes").into();
    }
}

struct Transport {
    this: NodeUuid,
    network: Network,
}

impl RaftTransport for Transport {
    fn send(
        &self,
        to: NodeUuid,
        request: RaftRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>> {
        let kind = match &request.call {
            RaftCall::Vote(call) => format!("vote in term {}", call.vote.term),
            RaftCall::PreVote(call) => format!("pre-vote in term {}", call.vote.term),
            RaftCall::Append(call) => format!("append {}", call.entries.len()),
            RaftCall::InstallSnapshot(call) => format!("snapshot at {}", call.offset),
            RaftCall::TransferLeader(_) => "transfer".to_owned(),
            RaftCall::StateHash(call) => format!("state hash at {}", call.index),
            RaftCall::Levels(_) => "levels".to_owned(),
            RaftCall::History(call) => format!("history before {}", call.before),
        };
        self.network.note(self.this, to, &kind);
        let bytes = encode(&request).expect("a request fits a frame");
        let delivery = self.network.clone().carry(self.this, to, bytes);
        Box::pin(async move {
            match tokio::time::timeout(timeout, delivery).await {
                Ok(Some(reply)) => Ok(decode(&reply).expect("what was encoded")),
                // The sender notices a lost message only through its timeout.
                Ok(None) | Err(_) => {
                    tokio::time::sleep(timeout).await;
                    Err(TransportError::Timeout)
                }
            }
        })
    }
}
