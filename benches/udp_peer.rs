//! The raw UDP baseline: an echo over blocking sockets, the lower bound for any remote call.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use anyhow::Context as _;

use crate::child::{PeerProcess, print_to_parent, wait_for_parent};
use crate::harness::time_us;

/// Loopback does not lose packets, so a timeout means that the server has died.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);

const PACKET_BYTES: usize = 128;

pub(crate) fn serve() -> anyhow::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    print_to_parent(&socket.local_addr()?.to_string())?;
    std::thread::spawn(move || {
        let mut buffer = [0; PACKET_BYTES];
        while let Ok((n, from)) = socket.recv_from(&mut buffer) {
            if socket.send_to(&buffer[..n], from).is_err() {
                return;
            }
        }
    });
    wait_for_parent();
    Ok(())
}

pub(crate) struct UdpPeer {
    socket: UdpSocket,
    _server: PeerProcess,
}

impl UdpPeer {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let server = PeerProcess::start(&["udp"])?;
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket
            .connect(&server.first_line)
            .with_context(|| format!("connect to {}", server.first_line))?;
        socket.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self { socket, _server: server })
    }

    /// Measures `n` sequential round trips, each in microseconds.
    pub(crate) fn measure_round_trips_us(&self, n: usize) -> anyhow::Result<Vec<f64>> {
        let mut buffer = [0; PACKET_BYTES];
        let mut samples = Vec::with_capacity(n);
        for _ in 0..n {
            let (us, echoed) = time_us(|| {
                self.socket.send(&buffer).and_then(|_| self.socket.recv(&mut [0; PACKET_BYTES]))
            });
            buffer[0] = buffer[0].wrapping_add(u8::try_from(echoed? % 2)?);
            samples.push(us);
        }
        Ok(samples)
    }
}
