//! The UDP socket and the QUIC settings.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::congestion::CubicConfig;
use quinn::{EndpointConfig, IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};
use quinn_proto::HashedConnectionIdGenerator;
use socket2::{Domain, Protocol, Socket, Type};

use crate::identity::EndpointKeys;
use crate::limits::{
    BULK_IDLE_TIMEOUT, CONNECTION_WINDOW_BYTES, INITIAL_RTT, INITIAL_WINDOW_BYTES,
    KEEP_ALIVE_INTERVAL, PEER_IDLE_TIMEOUT, SOCKET_BUFFER_BYTES, STREAM_WINDOW_BYTES,
    STREAMS_PER_PEER_MAX, UDP_PAYLOAD_BYTES_MAX,
};

/// Binds a UDP socket with large buffers.
pub(super) fn bind(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    if addr.is_ipv6() {
        // With the wildcard address, one socket serves both IPv4 and IPv6.
        socket.set_only_v6(false)?;
    }
    socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    // The kernel silently caps the size, and Linux reports twice what it grants.
    let granted = socket.recv_buffer_size()?;
    if granted < SOCKET_BUFFER_BYTES {
        tracing::info!(
            granted,
            wanted = SOCKET_BUFFER_BYTES,
            "receive buffer is limited by the system"
        );
    }
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

/// Builds the endpoint settings. Reusing the keys of an earlier run enables stateless resets, so
/// that peers notice a restart immediately.
pub(super) fn endpoint_config(keys: &EndpointKeys) -> EndpointConfig {
    let reset = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &keys.reset);
    let connection_id = u64::from_be_bytes(keys.connection_id);
    let mut config = EndpointConfig::new(Arc::new(reset));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(connection_id)));
    config
        .max_udp_payload_size(UDP_PAYLOAD_BYTES_MAX)
        .expect("the constant lies between 1200 and 65527");
    config
}

/// What a connection is used for. Both ends use the shorter of their idle timeouts. The acceptor
/// always offers the longer timeout of a transfer, so the dialer decides.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Messages,
    Transfer,
}

impl Purpose {
    fn idle_timeout(self) -> Duration {
        // For the lab: an emulated Xen stops its dom0 for seconds at a time. A release ignores it.
        if cfg!(debug_assertions) && std::env::var_os("GANTRY_TEST_SLOW_MACHINE").is_some() {
            return Duration::from_secs(30);
        }
        match self {
            Self::Messages => PEER_IDLE_TIMEOUT,
            Self::Transfer => BULK_IDLE_TIMEOUT,
        }
    }
}

/// Builds the transport settings for a connection.
pub(super) fn transport_config(purpose: Purpose) -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(UDP_PAYLOAD_BYTES_MAX);
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW_BYTES);
    let idle = IdleTimeout::try_from(purpose.idle_timeout()).expect("seconds fit into a VarInt");
    config
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(KEEP_ALIVE_INTERVAL))
        .initial_rtt(INITIAL_RTT)
        .congestion_controller_factory(Arc::new(congestion))
        .mtu_discovery_config(Some(discovery))
        .max_concurrent_bidi_streams(VarInt::from_u32(STREAMS_PER_PEER_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(u64::from(CONNECTION_WINDOW_BYTES));
    Arc::new(config)
}
