//! Per-user limits on the daemon resources that local connections may use.
//!
//! Any local user may connect, so no user may starve the others. Connections and large frames are
//! limited per user and in total, and the daemon's owners (root and the daemon's own user) have a
//! separate pool. Refusals are logged as a count rather than one by one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{LOCAL_CLIENTS_MAX, LOCAL_CLIENTS_PER_USER_MAX};
use crate::tally::Tally;

/// Maximum number of frames above [`SMALL_FRAME_BYTES`] that are received at once, counted
/// separately for owners and other users. Each may need 16 MiB. A lower limit makes large
/// submissions wait for each other; a higher one lets local users take more of the daemon's memory.
pub(super) const LARGE_FRAMES_MAX: usize = 4;

/// Maximum number of large frames per user. Below the total, so one user cannot block the others.
const LARGE_FRAMES_PER_USER_MAX: usize = LARGE_FRAMES_MAX / 2;

/// Bytes of an incomplete frame that a connection may buffer without a permit. A lower limit makes
/// ordinary submissions wait for each other; a higher one costs memory on every connection.
pub(super) const SMALL_FRAME_BYTES: usize = 128 * 1024;

/// Hands out the connection permits of one listener.
#[derive(Debug)]
pub(super) struct Seats {
    taken: Mutex<Taken>,
    owners: Arc<Semaphore>,
    others: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Taken {
    by_user: BTreeMap<u32, OfUser>,
    by_owners: usize,
    by_others: usize,
    refused: Tally,
}

#[derive(Debug)]
struct OfUser {
    n_connections: usize,
    frames: Arc<Semaphore>,
}

impl Default for OfUser {
    fn default() -> Self {
        Self { n_connections: 0, frames: Arc::new(Semaphore::new(LARGE_FRAMES_PER_USER_MAX)) }
    }
}

/// The permit for one connection, released on drop.
#[derive(Debug)]
pub(super) struct Seat {
    seats: Arc<Seats>,
    uid: u32,
    is_owner: bool,
    /// Limits this user's large frames.
    frames: Arc<Semaphore>,
}

/// The per-user and the shared permit for buffering a large frame, released on drop.
pub(super) type LargeFrame = (OwnedSemaphorePermit, OwnedSemaphorePermit);

impl Seats {
    pub(super) fn new() -> Arc<Self> {
        let large = || Arc::new(Semaphore::new(LARGE_FRAMES_MAX));
        Arc::new(Self { taken: Mutex::default(), owners: large(), others: large() })
    }

    /// Acquires a permit for a connection of this user, unless a limit is reached.
    pub(super) fn take(self: &Arc<Self>, uid: u32, is_owner: bool) -> Option<Seat> {
        let mut usage = self.lock();
        let n_user_connections = usage.by_user.get(&uid).map_or(0, |user| user.n_connections);
        let has_capacity = if is_owner {
            usage.by_owners < LOCAL_CLIENTS_MAX
        } else {
            usage.by_others < LOCAL_CLIENTS_MAX && n_user_connections < LOCAL_CLIENTS_PER_USER_MAX
        };
        if !has_capacity {
            return None;
        }
        *usage.of(is_owner) += 1;
        let user = usage.by_user.entry(uid).or_default();
        user.n_connections += 1;
        let frames = Arc::clone(&user.frames);
        Some(Seat { seats: Arc::clone(self), uid, is_owner, frames })
    }

    /// Counts a refusal. Returns the number of unlogged refusals when it is time to log them.
    pub(super) fn refused(&self) -> Option<u64> {
        self.lock().refused.add()
    }

    fn lock(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Taken {
    fn of(&mut self, is_owner: bool) -> &mut usize {
        if is_owner { &mut self.by_owners } else { &mut self.by_others }
    }
}

impl Seat {
    /// See [`Seats::refused`].
    pub(super) fn refused(&self) -> Option<u64> {
        self.seats.refused()
    }

    /// Waits until this connection may buffer a large frame.
    pub(super) async fn large_frame(&self) -> Option<LargeFrame> {
        // The semaphores are never closed.
        let user_permit = Arc::clone(&self.frames).acquire_owned().await.ok()?;
        let pool = if self.is_owner { &self.seats.owners } else { &self.seats.others };
        Some((user_permit, Arc::clone(pool).acquire_owned().await.ok()?))
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut usage = self.seats.lock();
        *usage.of(self.is_owner) -= 1;
        if let Some(user) = usage.by_user.get_mut(&self.uid) {
            user.n_connections -= 1;
            if user.n_connections == 0 {
                usage.by_user.remove(&self.uid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn take_all(limiter: &Arc<Seats>, uid: u32) -> Vec<Seat> {
        std::iter::from_fn(|| limiter.take(uid, uid == 0)).collect()
    }

    #[test]
    fn one_user_cannot_lock_out_another_and_nobody_can_lock_out_root() {
        let limiter = Seats::new();
        let greedy = take_all(&limiter, 1000);
        assert_eq!(greedy.len(), LOCAL_CLIENTS_PER_USER_MAX);
        assert!(limiter.take(1001, false).is_some());
        let crowd: Vec<_> = (1001..3000).flat_map(|uid| take_all(&limiter, uid)).collect();
        assert_eq!(greedy.len() + crowd.len(), LOCAL_CLIENTS_MAX);
        assert!(limiter.take(3000, false).is_none());
        assert_eq!(take_all(&limiter, 0).len(), LOCAL_CLIENTS_MAX);
        drop((greedy, crowd));
        assert!(limiter.take(3000, false).is_some());
        assert!(limiter.lock().by_user.is_empty());
    }

    #[tokio::test]
    async fn one_user_cannot_block_the_large_frames_of_others() {
        let limiter = Seats::new();
        let [greedy, other] = [1000, 1001].map(|uid| limiter.take(uid, false).expect("a permit"));
        let mut held = Vec::new();
        while let Some(frame) = greedy.large_frame().now_or_never() {
            held.push(frame.expect("never closed"));
        }
        assert_eq!(held.len(), LARGE_FRAMES_PER_USER_MAX);
        assert!(other.large_frame().now_or_never().is_some());
    }
}
