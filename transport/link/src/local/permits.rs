//! Per-user limits on the daemon resources that local connections may use.
//!
//! Any local user may connect, so no user may starve the others. Connections and large frames are
//! limited per user and in total, and the daemon's owners (root and the daemon's own user) have a
//! separate pool. Refusals are logged as a count rather than one by one.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{LOCAL_CLIENTS_MAX, LOCAL_CLIENTS_PER_USER_MAX};
use crate::log_throttle::LogThrottle;

/// Maximum number of frames above [`SMALL_FRAME_BYTES`] that are received at once, counted
/// separately for owners and other users. Each may need 16 MiB. A lower limit makes large
/// submissions wait for each other; a higher one lets local users take more of the daemon's memory.
const LARGE_FRAMES_MAX: usize = 4;

/// Maximum number of large frames per user. It is below the total, so one user cannot block others.
pub(super) const LARGE_FRAMES_PER_USER_MAX: usize = LARGE_FRAMES_MAX / 2;

/// Bytes of an incomplete frame that a connection may buffer without a permit. A lower limit makes
/// ordinary submissions wait for each other; a higher one costs memory on every connection.
pub(super) const SMALL_FRAME_BYTES: usize = 128 * 1024;

/// Hands out the connection permits of one listener.
#[derive(Debug)]
pub(super) struct ConnectionLimiter {
    usage: Mutex<Usage>,
    owner_frames: Arc<Semaphore>,
    other_frames: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Usage {
    by_user: BTreeMap<u32, UserUsage>,
    n_owner_connections: usize,
    n_other_connections: usize,
    refusals: LogThrottle,
}

#[derive(Debug)]
struct UserUsage {
    n_connections: usize,
    frames: Arc<Semaphore>,
}

impl Default for UserUsage {
    fn default() -> Self {
        Self { n_connections: 0, frames: Arc::new(Semaphore::new(LARGE_FRAMES_PER_USER_MAX)) }
    }
}

/// The permit for one connection, released on drop.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    uid: u32,
    is_owner: bool,
    /// Limits this user's large frames.
    frames: Arc<Semaphore>,
}

/// The per-user and the shared permit for buffering a large frame, released on drop.
pub(super) type LargeFramePermit = (OwnedSemaphorePermit, OwnedSemaphorePermit);

impl ConnectionLimiter {
    pub(super) fn new() -> Arc<Self> {
        let large = || Arc::new(Semaphore::new(LARGE_FRAMES_MAX));
        Arc::new(Self { usage: Mutex::default(), owner_frames: large(), other_frames: large() })
    }

    /// Acquires a permit for a connection of this user, unless a limit is reached.
    pub(super) fn try_acquire(
        self: &Arc<Self>,
        uid: u32,
        is_owner: bool,
    ) -> Option<ConnectionPermit> {
        let mut usage = self.lock();
        let n_user_connections = usage.by_user.get(&uid).map_or(0, |user| user.n_connections);
        let has_capacity = if is_owner {
            usage.n_owner_connections < LOCAL_CLIENTS_MAX
        } else {
            usage.n_other_connections < LOCAL_CLIENTS_MAX
                && n_user_connections < LOCAL_CLIENTS_PER_USER_MAX
        };
        if !has_capacity {
            return None;
        }
        *usage.count_mut(is_owner) += 1;
        let user = usage.by_user.entry(uid).or_default();
        user.n_connections += 1;
        let frames = Arc::clone(&user.frames);
        Some(ConnectionPermit { limiter: Arc::clone(self), uid, is_owner, frames })
    }

    /// Counts a refusal. Returns the number of unlogged refusals when it is time to log them.
    pub(super) fn record_refusal(&self) -> Option<u64> {
        self.lock().refusals.record()
    }

    fn lock(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }
}

impl Usage {
    fn count_mut(&mut self, is_owner: bool) -> &mut usize {
        if is_owner { &mut self.n_owner_connections } else { &mut self.n_other_connections }
    }
}

impl ConnectionPermit {
    /// See [`ConnectionLimiter::record_refusal`].
    pub(super) fn record_refusal(&self) -> Option<u64> {
        self.limiter.record_refusal()
    }

    /// Waits until this connection may buffer a large frame.
    pub(super) async fn acquire_large_frame(&self) -> Option<LargeFramePermit> {
        // The semaphores are never closed.
        let user_permit = Arc::clone(&self.frames).acquire_owned().await.ok()?;
        let pool =
            if self.is_owner { &self.limiter.owner_frames } else { &self.limiter.other_frames };
        Some((user_permit, Arc::clone(pool).acquire_owned().await.ok()?))
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut usage = self.limiter.lock();
        *usage.count_mut(self.is_owner) -= 1;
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

    fn take_all(limiter: &Arc<ConnectionLimiter>, uid: u32) -> Vec<ConnectionPermit> {
        std::iter::from_fn(|| limiter.try_acquire(uid, uid == 0)).collect()
    }

    #[test]
    fn one_user_cannot_lock_out_another_and_nobody_can_lock_out_root() {
        let limiter = ConnectionLimiter::new();
        let greedy = take_all(&limiter, 1000);
        assert_eq!(greedy.len(), LOCAL_CLIENTS_PER_USER_MAX);
        assert!(limiter.try_acquire(1001, false).is_some());
        let crowd: Vec<_> = (1001..3000).flat_map(|uid| take_all(&limiter, uid)).collect();
        assert_eq!(greedy.len() + crowd.len(), LOCAL_CLIENTS_MAX);
        assert!(limiter.try_acquire(3000, false).is_none());
        assert_eq!(take_all(&limiter, 0).len(), LOCAL_CLIENTS_MAX);
        drop((greedy, crowd));
        assert!(limiter.try_acquire(3000, false).is_some());
        assert!(limiter.lock().by_user.is_empty());
    }

    #[tokio::test]
    async fn one_user_cannot_block_the_large_frames_of_others() {
        let limiter = ConnectionLimiter::new();
        let [greedy, other] =
            [1000, 1001].map(|uid| limiter.try_acquire(uid, false).expect("a permit"));
        let mut held = Vec::new();
        while let Some(frame) = greedy.acquire_large_frame().now_or_never() {
            held.push(frame.expect("never closed"));
        }
        assert_eq!(held.len(), LARGE_FRAMES_PER_USER_MAX);
        assert!(other.acquire_large_frame().now_or_never().is_some());
    }
}
