//! A simulated network in virtual time, with seeded delays, partitions and a message trace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_engine::state::Entry;
use gantry_model::ids::NodeUuid;
use gantry_model::units::Timestamp;
use gantry_store::formats::{AppendAnswer, LogRecord, RaftAnswer, RaftCall, RecordPayload};
use gantry_store::{RaftReply, RaftRequest, RaftTransport, Store, TransportError};
use gantry_wire::{decode, encode};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;
use tokio::time::Instant;

/// A simulated network. Clones share the same network.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<NetworkState>>);

struct NetworkState {
    stores: BTreeMap<NodeUuid, Store>,
    cut: BTreeSet<(NodeUuid, NodeUuid)>,
    rng: StdRng,
    extra_delay: Duration,
    start: Instant,
    trace: Vec<String>,
    n_chunks: u64,
    loses_history: bool,
    /// Nodes that receive one altered entry, with its index once it has been chosen.
    tampered: BTreeMap<NodeUuid, Option<u64>>,
    /// Nodes whose entries are replaced by an unknown command.
    gets_unknown_entries: BTreeSet<NodeUuid>,
    /// Nodes that are cut off from the sender after they accept this many entries of one message.
    cut_after: BTreeMap<NodeUuid, usize>,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(NetworkState {
            stores: BTreeMap::new(),
            cut: BTreeSet::new(),
            rng: StdRng::seed_from_u64(seed),
            extra_delay: Duration::ZERO,
            start: Instant::now(),
            trace: Vec::new(),
            n_chunks: 0,
            loses_history: false,
            tampered: BTreeMap::new(),
            gets_unknown_entries: BTreeSet::new(),
            cut_after: BTreeMap::new(),
        })))
    }

    pub(crate) fn transport(&self, node: NodeUuid) -> Arc<dyn RaftTransport> {
        Arc::new(Transport { node, network: self.clone() })
    }

    pub(crate) fn attach(&self, store: &Store) {
        self.state().stores.insert(store.node(), store.clone());
    }

    pub(crate) fn detach(&self, node: NodeUuid) {
        self.state().stores.remove(&node);
    }

    /// Drops all messages between `node` and `others`, in both directions.
    pub(crate) fn isolate(&self, node: NodeUuid, others: &[NodeUuid]) {
        let mut state = self.state();
        for other in others.iter().filter(|other| **other != node) {
            state.cut.insert((node, *other));
            state.cut.insert((*other, node));
        }
    }

    /// Makes every request and every reply take longer by `delay`.
    pub(crate) fn slow_down(&self, delay: Duration) {
        self.state().extra_delay = delay;
    }

    pub(crate) fn heal(&self) {
        self.state().cut.clear();
    }

    /// Alters the timestamp of the next entry sent to `node`, as faulty memory might.
    pub(crate) fn tamper(&self, node: NodeUuid) {
        self.state().tampered.insert(node, None);
    }

    /// Replaces the entries sent to `node` with a command that no current release knows.
    pub(crate) fn send_unknown_entries(&self, node: NodeUuid) {
        self.state().gets_unknown_entries.insert(node);
    }

    /// Stops altering the entries sent to `node`.
    pub(crate) fn stop_tampering(&self, node: NodeUuid) {
        self.state().tampered.remove(&node);
        self.state().gets_unknown_entries.remove(&node);
    }

    /// Delivers the first `n` entries sent to `node`, then cuts the link until the network is
    /// healed.
    pub(crate) fn cut_after(&self, node: NodeUuid, n: usize) {
        self.state().cut_after.insert(node, n);
    }

    /// Sets whether history requests are dropped.
    pub(crate) fn lose_history(&self, lose: bool) {
        self.state().loses_history = lose;
    }

    /// All requests and replies so far, with their virtual time.
    pub(crate) fn trace(&self) -> Vec<String> {
        self.state().trace.clone()
    }

    /// Number of snapshot chunks delivered.
    pub(crate) fn n_chunks(&self) -> u64 {
        self.state().n_chunks
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock()
    }

    fn add_trace(&self, from: NodeUuid, to: NodeUuid, what: &str) {
        let mut state = self.state();
        let at = state.start.elapsed().as_micros();
        let from = from.0.as_u128();
        let to = to.0.as_u128();
        state.trace.push(format!("{at} {from}->{to} {what}"));
    }

    /// Waits for the network delay. Returns `None` if the message is dropped.
    async fn transmit(&self, from: NodeUuid, to: NodeUuid) -> Option<()> {
        let delay = Duration::from_micros(self.state().rng.random_range(200..3_000));
        let extra_delay = self.state().extra_delay;
        tokio::time::sleep(delay + extra_delay).await;
        (!self.state().cut.contains(&(from, to))).then_some(())
    }

    async fn deliver(self, from: NodeUuid, to: NodeUuid, bytes: Vec<u8>) -> Option<Vec<u8>> {
        self.transmit(from, to).await?;
        let store = self.state().stores.get(&to).cloned()?;
        let mut request: RaftRequest = decode(&bytes).expect("what was encoded");
        if matches!(request.call, RaftCall::History(_)) && self.state().loses_history {
            return None;
        }
        if let RaftCall::Append(call) = &mut request.call
            && let Some(chosen) = self.state().tampered.get_mut(&to)
        {
            alter_one_entry(&mut call.entries, chosen);
        }
        if let RaftCall::Append(call) = &mut request.call
            && self.state().gets_unknown_entries.contains(&to)
        {
            call.entries.iter_mut().for_each(replace_with_unknown_entry);
        }
        let entry_limit = self.state().cut_after.get(&to).copied();
        let mut reached_limit = false;
        if let (RaftCall::Append(call), Some(n)) = (&mut request.call, entry_limit) {
            call.entries.truncate(n);
            reached_limit = !call.entries.is_empty();
        }
        if matches!(request.call, RaftCall::InstallSnapshot(_)) {
            self.state().n_chunks += 1;
        }
        let reply = store.handle(request).await;
        if reached_limit && matches!(reply.answer, RaftAnswer::Append(AppendAnswer::Success(_))) {
            let mut state = self.state();
            state.cut_after.remove(&to);
            state.cut.extend([(from, to), (to, from)]);
        }
        let reply = encode(&reply).expect("encodes");
        drop(store);
        self.transmit(to, from).await?;
        self.add_trace(to, from, &format!("reply of {} bytes", reply.len()));
        Some(reply)
    }
}

/// Alters one entry, and the same one again whenever it is resent.
fn alter_one_entry(records: &mut [LogRecord], chosen: &mut Option<u64>) {
    for record in records {
        if let RecordPayload::Entry(encoded) = &mut record.payload
            && record.id.index == *chosen.get_or_insert(record.id.index)
        {
            let mut entry: Entry = decode(encoded).expect("an entry");
            entry.at.0 += 1;
            *encoded = encode(&entry).expect("encodes").into();
        }
    }
}

/// Replaces the entry with one that a future release might write.
fn replace_with_unknown_entry(record: &mut LogRecord) {
    #[derive(Serialize)]
    struct LaterEntry {
        at: Timestamp,
        command: BTreeMap<&'static str, BTreeMap<&'static str, u64>>,
        why: &'static str,
    }
    if let RecordPayload::Entry(encoded) = &mut record.payload {
        let command = BTreeMap::from([("fly", BTreeMap::from([("height", 7)]))]);
        let later = LaterEntry { at: Timestamp(1), command, why: "a field" };
        *encoded = encode(&later).expect("encodes").into();
    }
}

struct Transport {
    node: NodeUuid,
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
        self.network.add_trace(self.node, to, &kind);
        let bytes = encode(&request).expect("a request fits a frame");
        let delivery = self.network.clone().deliver(self.node, to, bytes);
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
