//! Keeps one encoded message and reply of each kind, for tests of later versions.

use std::collections::BTreeMap;

use bytes::Bytes;
use gantry_wire::NodeId;

use super::state::Payload;

/// A larger body mostly repeats itself.
const BODY_BYTES_MAX: usize = 16 * 1024;

/// The largest bodies that were delivered under one wire name, which have the most fields set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageSample {
    /// The encoded message.
    pub message: Option<Bytes>,
    /// The encoded reply.
    pub reply: Option<Bytes>,
}

#[derive(Default)]
pub(super) struct Samples {
    pub(super) by_name: BTreeMap<String, MessageSample>,
    /// The wire names of unanswered asks, by sender, receiver and id.
    asks: BTreeMap<(NodeId, NodeId, u64), String>,
}

impl Samples {
    pub(super) fn add(&mut self, from: NodeId, to: NodeId, payload: &Payload) {
        match payload {
            Payload::Tell(envelope) | Payload::Ask(_, envelope) => {
                let name = envelope.message.to_string();
                if let Payload::Ask(id, _) = payload {
                    self.asks.insert((from, to, *id), name.clone());
                }
                keep_larger(&mut self.by_name.entry(name).or_default().message, &envelope.body);
            }
            Payload::Reply(id, result) => {
                if let (Some(name), Ok(body)) = (self.asks.remove(&(to, from, *id)), result) {
                    keep_larger(&mut self.by_name.entry(name).or_default().reply, body);
                }
            }
            Payload::Close(_) => {}
        }
    }
}

fn keep_larger(kept: &mut Option<Bytes>, body: &Bytes) {
    if body.len() <= BODY_BYTES_MAX && kept.as_ref().is_none_or(|kept| kept.len() < body.len()) {
        *kept = Some(body.clone());
    }
}
