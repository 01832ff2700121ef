//! The configuration and limits of a store.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
pub use gantry_engine::state::ENTRY_BYTES_MAX;
use gantry_model::ids::{NodeUuid, Revision};
use gantry_model::levels::Levels;
use gantry_model::units::Timestamp;

use crate::disk::Disk;
use crate::formats::{RaftReply, RaftRequest};

/// Maximum bytes of entries in one append request. A lower value costs round trips while a follower
/// catches up; a higher one lets a single request delay heartbeats on a slow link.
pub const APPEND_BYTES_MAX: usize = 1024 * 1024;

/// Maximum number of entries in one append request, which bounds the work of decoding it. An entry
/// is rarely below 200 bytes, so 4,096 of them about fill [`APPEND_BYTES_MAX`] anyway.
pub const APPEND_ENTRIES_MAX: u64 = 4_096;

/// Size of a snapshot chunk. A lower value costs round trips; a higher one delays the heartbeats
/// that share the connection.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1024 * 1024;

/// Maximum size of a snapshot from a leader. 20,000 instances with full job history take about
/// 100 MiB. A lower value would lock followers out of a large cluster; a higher one lets a faulty
/// leader fill a follower's memory.
pub const SNAPSHOT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Number of applied entries between two snapshots. With fewer, a large state is rewritten every
/// few seconds under load. With more, the log file grows and a restart replays for longer (20,000
/// entries take about a second).
pub const SNAPSHOT_INTERVAL_ENTRIES: u64 = 20_000;

/// Number of entries that stay in the log although a snapshot covers them. A follower that lags by
/// fewer catches up from the log instead of a snapshot. A higher value only costs disk space.
pub const KEPT_ENTRIES: u64 = 5_000;

/// Size of the cache of recently written log entries, which serves up-to-date followers and the
/// state machine. A lower value causes disk reads. The resident memory is three to four times this
/// size, because each entry is cached both encoded and decoded.
pub const LOG_CACHE_BYTES: usize = 1024 * 1024;

/// The part of [`LOG_CACHE_BYTES`] that committed entries may fill, and so what an idle member
/// keeps. With a lower value, a follower that lags a little is served from the disk.
pub(crate) const LOG_CACHE_COMMITTED_BYTES: usize = 256 * 1024;

/// Size of redb's page cache. Only the few pages at the right edge of the B-tree are hot. A lower
/// value rereads them for every commit; a higher one wastes resident memory.
pub const PAGE_CACHE_BYTES: usize = 256 * 1024;

/// Length of the log writer's queue, in operations of up to one batch of entries each. When it is
/// full, Raft waits for the disk. With a lower value a short disk stall would cause that; a higher
/// one only queues work that would time out anyway.
pub const WRITER_QUEUE_MAX: usize = 1_024;

/// Maximum bytes of records in one group commit, whose pages are held in memory. A lower value
/// needs more flushes for a burst; a higher one costs memory and delays the first record.
pub const GROUP_COMMIT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Interval between a leader's heartbeats, a third of its lease ([`ELECTION_TIMEOUT_MAX`]). An idle
/// leader keeps the lease unless a reply is later than the other two thirds. Heartbeats are most of
/// the CPU time of an idle member, so a lower value raises it in proportion.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);

/// Minimum election timeout. With a lower value a scheduler stall or a slow disk deposes a healthy
/// leader; with a higher one a dead leader is replaced later (the budget for that is 2 s).
pub const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(300);

/// Maximum election timeout. The spread above [`ELECTION_TIMEOUT_MIN`] avoids split votes. It is
/// also the length of the leader lease: a new leader accepts no writes before it has passed.
pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(600);

/// Timeout of an append request with entries, including the follower's flush. Heartbeats are sent
/// separately, so it may exceed their interval. A lower value resends to a follower with a slow
/// disk; a higher one notices a lost request late.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a heartbeat or a request for a vote may wait in queues before it is dropped. With a
/// lower value, a member that is merely busy gets none of them, and no leader can stay or be
/// elected; a higher one queues more of them for a dead member.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a leader waits for the reply to a heartbeat before it sends the next one. A lower value
/// discards replies that would still extend the lease; with a higher one, a follower whose disk
/// delays its replies hears nothing for a whole lease.
pub(crate) const HEARTBEAT_REPLY_TIMEOUT: Duration =
    ELECTION_TIMEOUT_MAX.saturating_sub(HEARTBEAT_INTERVAL);

/// Timeout of one snapshot chunk. For the last chunk it includes installing the snapshot.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a receiver may restart a snapshot transfer before the sender gives up and Raft backs
/// off. A receiver does so after a restart, or if another leader also sends a snapshot. A lower
/// value gives up at the first restart; a higher one wastes bandwidth on a hopeless transfer.
pub const SNAPSHOT_RESTARTS_MAX: u32 = 3;

/// Delay before retrying a proposal that was rejected because there is no leader yet. A lease
/// becomes valid within a round trip. A lower value spins; a higher one delays the first write
/// after an election.
pub const PROPOSE_RETRY_DELAY: Duration = Duration::from_millis(5);

/// How long opening the store waits for the log replay if this node is the only voter. Replay
/// normally takes milliseconds. On timeout the store opens anyway and catches up while serving.
pub const REPLAY_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of states that wait to be hashed and compared with the other Raft members. Each
/// is a structurally shared clone that keeps old data alive. A lower value skips comparisons during
/// the log replay after a restart; a higher one holds more old states in memory then.
pub const UNHASHED_STATES_MAX: usize = 4;

/// Number of state hashes that are kept for members that reach the same entry later. At one hash
/// per snapshot this covers a lag of a few hundred thousand entries; a member further behind gets a
/// snapshot anyway. A lower value leaves slow members unchecked; each hash costs 100 bytes.
pub const STATE_HASHES_KEPT: usize = 16;

/// Timeout of a request for a member's state hash. A lower value treats a busy member as
/// unreachable; a higher one delays the next round of requests.
pub const COMPARE_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay between two rounds of requests for missing state hashes. A lower value costs messages
/// while a member catches up; a higher one detects a divergence later.
pub const COMPARE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long a comparison continues while too few members have answered. A lower value gives up
/// while a member restarts; a higher one keeps asking a dead member. The next snapshot starts a new
/// comparison.
pub const COMPARE_DEADLINE: Duration = Duration::from_secs(120);

/// Number of records per history segment. Segments are read and expired as a whole. A lower value
/// creates more files (500,000 records take 2,000); a higher one reads more for each lookup of an
/// archived job.
pub const SEGMENT_RECORDS: u64 = 256;

/// Size at which a segment is closed even if it has few records, because a job with thousands of
/// opcodes takes several MiB. A lower value creates small files; a higher one reads more at once.
pub const SEGMENT_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Bytes of history records that are buffered before they are written. They are also written with
/// every snapshot. A lower value costs more flushes; a higher one costs memory.
pub const HISTORY_FLUSH_BYTES: usize = 256 * 1024;

/// Size at which a chunk of history for another member is complete. A lower value costs round
/// trips; a higher one delays other traffic on the connection.
pub const HISTORY_CHUNK_BYTES: usize = 1024 * 1024;

/// Timeout of a request for the state levels that a member supports. A lower value treats a busy
/// member as unreachable, which postpones a level upgrade; a higher one delays the next attempt.
pub const LEVELS_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum retention of history records, by log timestamps. Ganeti keeps archived jobs for 21 days.
/// A lower value drops jobs that users still look up; a higher one costs disk space.
pub const HISTORY_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// Number of configuration changes that are kept regardless of their age. A lower value shortens
/// the range of `--at` in a quiet cluster; a higher one costs disk space.
pub const HISTORY_CHANGES_KEPT: u64 = 100_000;

/// Maximum number of history records regardless of their age, about 2 GiB. A lower value drops the
/// jobs of a busy cluster early; a higher one costs disk space on every Raft member.
pub const HISTORY_RECORDS_MAX: u64 = 1_000_000;

/// Timeout of a request for a chunk of history, for which the member has to read a segment.
pub const HISTORY_FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay before asking again for history that no member had. A lower value sends more useless
/// requests; a higher one leaves a gap for longer after a member has returned.
pub const HISTORY_FETCH_RETRY_DELAY: Duration = Duration::from_secs(2);

const _: () = assert!(HEARTBEAT_INTERVAL.as_millis() * 3 <= ELECTION_TIMEOUT_MAX.as_millis());
const _: () = assert!(HEARTBEAT_INTERVAL.as_millis() < ELECTION_TIMEOUT_MIN.as_millis());
const _: () = assert!(ELECTION_TIMEOUT_MIN.as_millis() < ELECTION_TIMEOUT_MAX.as_millis());
const _: () = assert!(ENTRY_BYTES_MAX + 64 * 1024 <= gantry_wire::FRAME_BYTES_MAX);
const _: () = assert!(APPEND_BYTES_MAX <= ENTRY_BYTES_MAX);
const _: () = assert!(KEPT_ENTRIES < SNAPSHOT_INTERVAL_ENTRIES);

/// The clock that timestamps log entries.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// The settings for opening a store.
#[derive(Clone)]
pub struct StoreConfig {
    /// The directory of the log and the snapshot, created if necessary. With a simulated disk it
    /// only appears in messages.
    pub dir: PathBuf,
    pub node: NodeUuid,
    /// Whether this node has had the log open while other nodes could reach it. It may then have
    /// voted, so the store refuses to open a log that has no record of its vote.
    pub in_use: bool,
    /// A revision that the log had reached when this node last acted on it. A shorter log is an old
    /// copy or lacks entries that were in flight; the node then votes only for longer logs.
    pub known_revision: Revision,
    pub clock: Clock,
    /// Sends requests to the other Raft members.
    pub transport: Arc<dyn RaftTransport>,
    pub disk: DiskKind,
    pub raft_thread: RaftThread,
    pub timing: RaftTiming,
    pub compaction: Compaction,
    /// The supported state levels, normally [`gantry_engine::state::STATE_LEVELS`]. A smaller range
    /// simulates an older version of the program.
    pub levels: Levels,
    /// Seeds the election timeouts. Equal seeds on two nodes make split votes likely.
    pub seed: u64,
}

/// The storage backend of a store.
#[derive(Clone)]
pub enum DiskKind {
    /// Files in the directory.
    Real,
    /// Another implementation, such as a disk with fault injection.
    Backend(Arc<dyn Disk>),
}

/// Which thread Raft runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftThread {
    /// A dedicated thread with a single-threaded runtime, and another one for the log writer, so
    /// that heartbeats wait for neither actors nor flushes.
    Dedicated,
    /// Tasks on the caller's runtime, with inline disk I/O. Deterministic for a given seed if that
    /// runtime is single-threaded and its clock is paused.
    Caller,
}

/// The heartbeat interval and the election timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// See [`HEARTBEAT_INTERVAL`].
    pub heartbeat: Duration,
    /// See [`ELECTION_TIMEOUT_MIN`].
    pub election_min: Duration,
    /// See [`ELECTION_TIMEOUT_MAX`].
    pub election_max: Duration,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self {
            heartbeat: HEARTBEAT_INTERVAL,
            election_min: ELECTION_TIMEOUT_MIN,
            election_max: ELECTION_TIMEOUT_MAX,
        }
    }
}

/// When snapshots are taken, and how much of the log they leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// See [`SNAPSHOT_INTERVAL_ENTRIES`]. The Raft members compare their states at multiples of
    /// this number, so it must be the same on all of them.
    pub snapshot_interval: u64,
    /// See [`KEPT_ENTRIES`].
    pub keep: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self { snapshot_interval: SNAPSHOT_INTERVAL_ENTRIES, keep: KEPT_ENTRIES }
    }
}

/// Carries requests between Raft members. The daemon implements it with a link, and tests with a
/// simulated network.
pub trait RaftTransport: Send + Sync + 'static {
    /// Sends a request and waits up to `timeout` for the reply. The receiver passes it to
    /// [`crate::Store::handle`]. The transport must neither retry nor answer from a cache.
    fn send(
        &self,
        to: NodeUuid,
        request: RaftRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>>;
}

/// Why a Raft request got no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// The node cannot be reached, and an immediate retry is useless.
    #[error("unreachable: {reason}")]
    Unreachable {
        /// The error from the link.
        reason: String,
    },
    /// The request was sent, but no reply arrived in time.
    #[error("no reply in time")]
    Timeout,
    /// The request was sent, but the reply is invalid.
    #[error("bad reply: {reason}")]
    BadReply { reason: String },
}
