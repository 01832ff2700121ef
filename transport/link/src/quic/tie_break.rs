//! The tie-break that decides which connection between two peers is kept. It does no I/O.
//!
//! Two peers use exactly one connection for both directions, because messages on different
//! connections could overtake each other. A peer sends a hello only while it has no connection. Two
//! connections can still collide: both peers dial at once, or one has lost a connection that the
//! other still considers open. To tell these cases apart, each dial is numbered, and a hello names
//! the receiver's last dial that the sender accepted:
//!
//! - If the hello names our newest dial, the peer had that connection and lost it, so the new
//!   connection replaces it.
//! - Otherwise both dialed at once, and the dial from the smaller node id wins.
//!
//! *Invariant*: both sides keep the same connection, and a connection that both sides hold is never
//! replaced by one that was dialed before the dialer knew about it.

use gantry_wire::{BootId, NodeId};

use crate::hello::AcceptedDial;

/// Number of ended boots remembered per peer. A cloned node that fights with the original over one
/// identity keeps creating new ones, but remembering a few is enough.
const ENDED_BOOTS_MAX: usize = 8;

/// The decision about a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The connection becomes current and replaces any earlier one.
    Accept,
    /// Another connection or pending dial wins.
    Duplicate,
    /// The connection comes from an ended boot, or is older than the current connection.
    Stale,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LiveConnection {
    boot: BootId,
    dial: u64,
    dialed_by_us: bool,
}

/// One side's view of its connections with one peer.
#[derive(Clone, Debug)]
pub(super) struct TieBreak {
    us: NodeId,
    our_boot: BootId,
    them: NodeId,
    /// Our dial whose hello was sent and not yet answered.
    pending: Option<u64>,
    accepted: Option<AcceptedDial>,
    live: Option<LiveConnection>,
    ended_boots: Vec<BootId>,
}

impl TieBreak {
    pub(super) fn new(us: NodeId, our_boot: BootId, them: NodeId) -> Self {
        Self {
            us,
            our_boot,
            them,
            pending: None,
            accepted: None,
            live: None,
            ended_boots: Vec::new(),
        }
    }

    /// Records that we are about to send a hello. `dial` must be greater than all earlier numbers
    /// in this boot. Returns the peer's last dial that we accepted, to be included in the hello.
    /// Fails with `Duplicate` if a connection already exists.
    pub(super) fn begin_dial(&mut self, dial: u64) -> Result<Option<AcceptedDial>, Verdict> {
        if self.live.is_some() {
            return Err(Verdict::Duplicate);
        }
        self.pending = Some(dial);
        Ok(self.accepted)
    }

    /// Clears `dial` if it is still pending.
    pub(super) fn clear_failed_dial(&mut self, dial: u64) {
        if self.pending == Some(dial) {
            self.pending = None;
        }
    }

    /// Handles the peer's reply to our hello.
    pub(super) fn on_reply(&mut self, dial: u64, boot: BootId) -> Verdict {
        if self.pending != Some(dial) {
            return Verdict::Duplicate;
        }
        self.pending = None;
        if self.ended_boots.contains(&boot) {
            return Verdict::Stale;
        }
        self.set_live(LiveConnection { boot, dial, dialed_by_us: true });
        Verdict::Accept
    }

    /// Handles the peer's hello.
    pub(super) fn on_hello(
        &mut self,
        boot: BootId,
        dial: u64,
        accepted: Option<AcceptedDial>,
    ) -> Verdict {
        let verdict = self.decide(boot, dial, accepted);
        if verdict == Verdict::Accept {
            self.pending = None;
            self.accepted = Some(AcceptedDial { boot, dial });
            self.set_live(LiveConnection { boot, dial, dialed_by_us: false });
        }
        verdict
    }

    /// Records that the current connection ended.
    pub(super) fn on_closed(&mut self) {
        self.live = None;
    }

    /// Records that `boot` has certainly ended, so that its connections are rejected from now on.
    pub(super) fn record_boot_end(&mut self, boot: BootId) {
        if !self.ended_boots.contains(&boot) {
            if self.ended_boots.len() == ENDED_BOOTS_MAX {
                self.ended_boots.remove(0);
            }
            self.ended_boots.push(boot);
        }
    }

    fn decide(&self, boot: BootId, dial: u64, accepted: Option<AcceptedDial>) -> Verdict {
        if self.ended_boots.contains(&boot) {
            return Verdict::Stale;
        }
        let knows_ours =
            |ours| accepted.is_some_and(|last| last.boot == self.our_boot && last.dial >= ours);
        match self.live {
            Some(live) if live.boot != boot => {}
            Some(live) if live.dialed_by_us && !knows_ours(live.dial) => return Verdict::Duplicate,
            Some(live) if !live.dialed_by_us && dial <= live.dial => return Verdict::Stale,
            _ => {}
        }
        match self.pending {
            Some(ours) if !knows_ours(ours) && self.us < self.them => Verdict::Duplicate,
            _ => Verdict::Accept,
        }
    }

    fn set_live(&mut self, live: LiveConnection) {
        if let Some(previous) = self.live
            && previous.boot != live.boot
        {
            self.record_boot_end(previous.boot);
        }
        self.live = Some(live);
    }
}

#[cfg(test)]
mod tests;
