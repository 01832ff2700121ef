//! Limits and timeouts of a link, each with the trade-off behind its value.

use std::time::Duration;

/// How long a peer may send nothing before it counts as silent. The keep-alive interval derives
/// from this value.
///
/// Below one second, a busy machine (measured at a load average of 15 on two cores) is wrongly
/// reported as silent. A higher value makes asks to a dead host hang longer. If only the process
/// dies, peers notice much sooner, when it restarts.
pub const PEER_IDLE_TIMEOUT: Duration = Duration::from_millis(2000);

/// Keep-alives per [`PEER_IDLE_TIMEOUT`]. Four may be lost or late before a peer counts as silent.
/// Fewer cause false alarms; more cost packets for every idle pair of nodes.
const KEEP_ALIVES_PER_TIMEOUT: u32 = 5;

/// Interval between keep-alives on an idle connection.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration =
    Duration::from_millis(PEER_IDLE_TIMEOUT.as_millis() as u64 / KEEP_ALIVES_PER_TIMEOUT as u64);

/// Timeout for dialing one address, including the hello. A handshake takes 3 ms on a quiet LAN and
/// three round trips elsewhere. A lower value fails on slow networks; a higher one delays trying
/// the next address.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for the handshake and the hello of an incoming connection. A lower value fails on slow
/// networks; a higher one lets unauthenticated peers hold half-open connections longer.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// Initial delay between failed dials, doubled up to [`BACKOFF_MAX`]. A lower value wastes CPU on
/// handshakes; a higher one delays the first message after a restart.
pub(crate) const BACKOFF_INITIAL: Duration = Duration::from_millis(50);

/// Maximum delay between failed dials. A higher value delays messages to a node that is back up;
/// with a lower one, a hundred nodes redial a dead node constantly.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Round-trip time assumed before the first measurement. A lost first packet costs about three
/// times this value. Cluster nodes are close to each other: a higher value delays the first contact
/// with a starting node, and a lower one causes needless retransmissions on slow networks.
pub(crate) const INITIAL_RTT: Duration = Duration::from_millis(50);

/// How long a sent ask waits past its deadline for the receiver to report an outcome, because
/// "dropped in the queue" is more useful than "unknown". A lower value loses such reports; a higher
/// one makes callers wait.
pub(crate) const ASK_GRACE: Duration = Duration::from_millis(200);

/// Minimum interval between deadline checks of inbound asks. It must be well below [`ASK_GRACE`],
/// which is how long the caller waits for the outcome. A lower value wastes checks; a higher one
/// turns "not started" into "unknown".
pub(crate) const DEADLINE_TICK: Duration = Duration::from_millis(50);

/// Maximum number of messages on a connection without a certificate. Joining takes one, plus
/// retries. A lower limit breaks retries; a higher one lets anyone keep a node busy.
pub(crate) const UNAUTHENTICATED_MESSAGES_MAX: u32 = 16;

/// Number of forbidden messages after which an authenticated connection is closed. A higher limit
/// lets a removed node keep others busy; a lower one disconnects clients that exceed their rights.
pub(crate) const REFUSED_MESSAGES_MAX: u32 = 1_000;

/// Largest UDP payload. Segmentation offload sends up to ten at once and UDP allows 64 KiB, so
/// above 6400 bytes sends fail and path MTU discovery falls back to 1200 bytes.
pub(crate) const UDP_PAYLOAD_BYTES_MAX: u16 = 6400;

/// The congestion window of a new connection: ten of the largest packets. One probe of the path's
/// MTU fills quinn's default, and a connection that is closed while its window is full never tells
/// its peer why (quinn's issue 2785).
pub(crate) const INITIAL_WINDOW_BYTES: u64 = 10 * UDP_PAYLOAD_BYTES_MAX as u64;

/// Requested size of the socket buffers. The system default of 208 KiB holds 250 small packets and
/// drops hundreds per 60 MiB even on loopback. The kernel does not grant more than its maximum.
pub(crate) const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// Maximum number of open streams per peer: two lanes, the hello, and one being replaced. A lower
/// limit stalls the replacement of a broken stream; a well-behaved peer never needs more.
pub(crate) const STREAMS_PER_PEER_MAX: u32 = 4;

/// Unread bytes per stream. A lane must hold the bandwidth-delay product: 10 Gbit/s at 1 ms is
/// 1.25 MB. A lower value limits throughput; a higher one lets a peer use more of our memory.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// Unread bytes per connection: both lanes.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 2 * STREAM_WINDOW_BYTES;

/// Target size of a write batch. A lower value needs more system calls; a higher one delays
/// messages that become ready during the write.
pub(crate) const WRITE_BATCH_BYTES: usize = 64 * 1024;

/// Bytes read at once from a stream.
pub(crate) const READ_CHUNK_BYTES: usize = 64 * 1024;

/// Maximum number of queued messages per peer, over both lanes. Beyond it, `tell` and `ask` fail,
/// which applies backpressure to senders. A lower limit rejects bursts (a job that fans out to
/// 1,000 instances of a node); a higher one only increases latency.
pub(crate) const SEND_QUEUE_MESSAGES_MAX: usize = 8192;

/// Maximum number of queued bytes per peer, over both lanes. Must hold two frames of maximum size.
/// Each dead peer can tie up this much memory.
pub(crate) const SEND_QUEUE_BYTES_MAX: usize = 48 * 1024 * 1024;

/// Maximum number of unanswered asks per peer. A lower limit stalls pipelining (256 in flight
/// saturate a link); a higher one blocks more callers when a peer dies.
pub(crate) const ASKS_PER_PEER_MAX: usize = 8192;

/// Maximum number of inbound asks in progress per peer. It equals the sender's limit, so a
/// well-behaved peer stays within it. Further asks fail as not delivered.
pub(crate) const INBOUND_ASKS_PER_PEER_MAX: usize = ASKS_PER_PEER_MAX;

/// Maximum number of queued reply bytes per peer, so that a peer that never reads cannot fill our
/// memory. Further replies are replaced by "unknown". Must hold two frames of maximum size.
pub(crate) const REPLY_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of handshakes and hellos in progress, counted separately for known nodes and for
/// all other peers. One address can use a third. A lower limit delays scripts that start many
/// commands at once; a higher one lets unauthenticated peers use more memory (about 20 KiB each).
const HANDSHAKES_MAX: usize = 384;

/// Minimum time that a handshake holds its slot if it does not admit an authenticated peer. A
/// handshake costs 1.5 ms of CPU, so this limits unauthenticated peers to 0.4 cores, and one
/// address to a third of that. A lower value lets a flood starve real work; a higher one makes
/// other peers wait longer for a slot.
pub(crate) const HANDSHAKE_SLOT_HOLD_MIN: Duration = Duration::from_millis(1500);

/// Number of handshakes of one kind that may start per [`HANDSHAKE_WINDOW`]. Messages on existing
/// connections wait for such a burst, 1.5 ms per handshake. A lower value slows reconnects.
pub(crate) const HANDSHAKES_PER_WINDOW: usize = 8;

/// With [`HANDSHAKES_PER_WINDOW`], this allows 320 handshakes a second, or half a core. With a
/// higher value, a peer that waits behind [`HANDSHAKES_MAX`] others exceeds its [`DIAL_TIMEOUT`].
pub(crate) const HANDSHAKE_WINDOW: Duration = Duration::from_millis(25);

/// Peers whose source address is not validated may use 1/N of [`HANDSHAKES_MAX`]. A higher N costs
/// more ordinary connections an extra round trip; a lower N gives more slots to spoofed addresses.
pub(crate) const UNVALIDATED_SHARE_DIVISOR: usize = 4;

/// Maximum number of connected clients, counted separately for administrators and for read-only
/// users. Each running command is one client. A lower limit rejects scripts that start hundreds at
/// once; a higher one lets a leaked certificate use more memory.
const CLIENTS_MAX: usize = 1024;

/// Maximum number of connected joiners, which are unauthenticated. One network can use about half.
/// A lower limit rejects machines that are added together; a higher one costs more memory.
const JOINERS_MAX: usize = 128;

/// Limits on concurrent handshakes and on connected peers other than nodes. No peer can exhaust a
/// limit: it gets another slot only while it holds fewer than remain free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLimits {
    /// Handshakes in progress, counted separately for known nodes and for all other peers.
    pub handshakes: usize,
    /// Connected administrators.
    pub admins: usize,
    /// Connected readers and consoles.
    pub viewers: usize,
    /// Connected joiners.
    pub joiners: usize,
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            handshakes: HANDSHAKES_MAX,
            admins: CLIENTS_MAX,
            viewers: CLIENTS_MAX,
            joiners: JOINERS_MAX,
        }
    }
}

/// How long a joiner may stay connected. Joining waits up to two minutes for running jobs. A lower
/// value interrupts that wait; a higher one lets unauthenticated peers hold their slots longer.
pub(crate) const JOINER_SESSION_TIMEOUT: Duration = Duration::from_secs(150);

/// Number of peer events that a subscriber may lag behind before it misses some. Enough for a
/// thousand nodes going down at once.
pub(crate) const EVENTS_BUFFERED: usize = 4096;

/// Interval at which expired messages and asks are discarded. It affects only memory use.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Delay before a lane reopens its broken stream. A peer that breaks every stream immediately costs
/// twenty streams per second; a longer delay holds up normal traffic after a stream error.
pub(crate) const LANE_REOPEN_DELAY: Duration = Duration::from_millis(50);

/// Size of the chunks in which bulk data passes to and from the thread of a TCP connection. Smaller
/// chunks wake more threads; larger ones no longer fit into the CPU's cache.
pub(crate) const BULK_CHUNK_BYTES: usize = 1024 * 1024;

/// Size of the chunks for QUIC and for low rates. Smaller chunks need more calls and rate checks;
/// larger ones make the rate bursty.
pub(crate) const BULK_SMALL_CHUNK_BYTES: usize = 64 * 1024;

/// How long an opener waits for a TCP connection. This covers one lost packet. A higher value
/// delays transfers where a firewall drops the packets.
pub(crate) const TCP_CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long an opener does not try TCP again after it has timed out. With a lower value more
/// transfers wait for that timeout; with a higher one, a repaired network stays unused for longer.
pub(crate) const TCP_RETRY_DELAY: Duration = Duration::from_secs(30);

/// How long a bulk transfer may make no progress. A slow disk sync stalls a transfer for a while,
/// so a lower value would abort such copies; a higher one lets dead transfers hold their permits.
pub(crate) const BULK_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle timeout of a bulk transfer's connection. Messaging resumes on a new connection, but a
/// transfer is lost with its connection. A lower value aborts hours of copying when a switch or a
/// busy node pauses; a higher one keeps a job, and perhaps a paused guest, waiting for a dead node.
pub(crate) const BULK_IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout, per address, for a peer to accept or refuse a transfer. Setting up TCP may take as long
/// again.
pub(crate) const BULK_OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of concurrent inbound transfers. A migration has up to 18, and usually 6. A lower
/// limit would reject the guests of drained nodes; each transfer can use
/// [`CONNECTION_WINDOW_BYTES`] of memory, and a thread.
pub(crate) const BULK_OPEN_MAX: usize = 192;

/// Maximum size of a transfer's header, which shares a frame with the hello.
pub(crate) const BULK_HEADER_BYTES_MAX: usize = 32 * 1024;

/// How long the acceptor of a transfer waits for the opener to close the connection. A lower value
/// can lose the acceptor's final bytes on a slow network; a higher one keeps dead connections open.
pub(crate) const BULK_LINGER: Duration = Duration::from_secs(5);

/// Chunks in flight per direction of a simulated transfer. Matches the window of a real transfer.
pub(crate) const SIM_BULK_CHUNKS_MAX: usize = STREAM_WINDOW_BYTES as usize / BULK_SMALL_CHUNK_BYTES;

/// Space reserved in a frame for everything but the body. The longest path and name, an id and all
/// tokens take less than 400 bytes.
pub(crate) const FRAME_OVERHEAD_BYTES_MAX: usize = 512;

const _: () = assert!(SEND_QUEUE_BYTES_MAX >= 2 * gantry_wire::FRAME_BYTES_MAX);
const _: () = assert!(REPLY_QUEUE_BYTES_MAX >= 2 * gantry_wire::FRAME_BYTES_MAX);
const _: () = assert!(
    FRAME_OVERHEAD_BYTES_MAX
        >= gantry_wire::PATH_BYTES_MAX + gantry_wire::WIRE_NAME_BYTES_MAX + 100
);
const _: () = assert!(BULK_HEADER_BYTES_MAX * 2 <= crate::frame::UNAUTHENTICATED_FRAME_BYTES_MAX);
const _: () = assert!(UDP_PAYLOAD_BYTES_MAX as usize * 10 <= 64 * 1024);
