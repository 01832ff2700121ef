//! The tests that every [`NetworkBackend`](super::NetworkBackend) must pass, with real packets.
//!
//! A guest is a network namespace at the far end of a veth pair. The caller must be root in a
//! network and mount namespace of its own, with an empty `/run`.

#![expect(clippy::expect_used, reason = "a test suite reports by panicking")]

use std::fs::File;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use gantry_host::net::netlink::Netlink;
use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_model::config::{Nic, NicMode, NicOverrides};
use gantry_model::ids::NicUuid;
use nix::sched::{CloneFlags, setns};
use uuid::Uuid;

use super::{Port, backend};

/// How long a packet that should arrive is sent again. Only a failing test waits that long.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause between two copies of such a packet.
const RESEND_INTERVAL: Duration = Duration::from_millis(50);

/// The size of the IPv4 and UDP headers.
const HEADER_BYTES: usize = 28;

/// A link of one mode that the caller has prepared.
#[derive(Clone, Debug)]
pub struct Site {
    /// The mode under test.
    pub mode: NicMode,
    /// The NIC parameter `link`.
    pub link: String,
    /// The largest packet in bytes that the link must carry.
    pub mtu: u32,
    /// A script that prints everything that a NIC could leave behind, besides routes and rules.
    pub inventory: &'static str,
}

impl Site {
    /// The NIC of guest `number`, which has the address 192.0.2.`number` in a /24.
    #[must_use]
    pub fn nic(&self, number: u8) -> Nic {
        Nic {
            ip: Some([192, 0, 2, number].into()),
            mtu: Some(self.mtu),
            nicparams: NicOverrides {
                mode: Some(self.mode),
                link: Some(self.link.clone()),
                vlan: Some(String::new()),
            },
            ..Nic::new(
                NicUuid(Uuid::from_u128(u128::from(number) << 96)),
                format!("aa:00:00:00:00:{number:02x}").parse().expect("valid"),
            )
        }
    }

    async fn take_inventory(&self) -> String {
        // A rule that is added again gets another priority.
        let routing = "ip rule | cut -f 2 | sort; ip -4 route show table all type unicast";
        shell(&format!("{routing}; {}", self.inventory)).await
    }
}

/// Runs a shell script that must succeed, and returns its output.
///
/// # Panics
/// If the script fails.
pub async fn shell(script: &str) -> String {
    let command = Command::new("/bin/sh").args(["-ec", script]);
    RealRunner.run(command).await.expect("the script succeeds").text()
}

/// A named network namespace.
#[derive(Clone, Debug)]
pub struct Namespace(pub String);

impl Namespace {
    /// Creates a namespace whose loopback interface is up.
    pub async fn create(name: &str) -> Self {
        shell(&format!("ip netns add {name}; ip -n {name} link set lo up")).await;
        Self(name.to_owned())
    }

    /// Runs a shell script in the namespace, like [`shell`].
    ///
    /// # Panics
    /// If the script fails.
    pub async fn shell(&self, script: &str) -> String {
        let command = Command::new("/bin/ip").args(["netns", "exec", &self.0, "sh", "-ec", script]);
        RealRunner.run(command).await.expect("the script succeeds").text()
    }

    /// Runs `work` on a thread in the namespace. Sockets that it opens stay there.
    ///
    /// # Panics
    /// If the namespace does not exist.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let namespace = File::open(format!("/run/netns/{}", self.0)).expect("it exists");
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                setns(namespace, CloneFlags::CLONE_NEWNET).expect("this is root");
                work()
            });
            thread.join().expect("the work does not panic")
        })
    }

    /// Sends a datagram of `n_bytes` to `address` in `receiver` until it arrives. Returns the
    /// source address that the receiver saw.
    ///
    /// # Panics
    /// If it does not arrive whole.
    pub async fn deliver(&self, receiver: &Self, address: IpAddr, n_bytes: usize) -> IpAddr {
        let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let sender = self.enter(|| UdpSocket::bind(any)).expect("a port is free");
        let socket = receiver.enter(|| UdpSocket::bind(any)).expect("a port is free");
        let target = SocketAddr::new(address, socket.local_addr().expect("bound").port());
        socket.set_nonblocking(true).expect("a socket");
        let socket = tokio::net::UdpSocket::from_std(socket).expect("in a runtime");
        let payload = vec![0x5a; n_bytes];
        let mut buffer = vec![0; n_bytes + 1];
        let exchange = async {
            loop {
                // An earlier copy may have caused an ICMP error while the link came up.
                let _retried = sender.send_to(&payload, target);
                let receiving = socket.recv_from(&mut buffer);
                if let Ok(received) = tokio::time::timeout(RESEND_INTERVAL, receiving).await {
                    return received.expect("a datagram");
                }
            }
        };
        let received = tokio::time::timeout(DELIVERY_TIMEOUT, exchange).await;
        let (n_received, source) = received.expect("the datagram arrives");
        assert_eq!(buffer[..n_received], payload);
        source.ip()
    }
}

/// A guest with one NIC, whose node end has the name of its namespace.
struct Guest {
    namespace: Namespace,
    nic: Nic,
    address: IpAddr,
}

impl Guest {
    async fn start(site: &Site, number: u8) -> Self {
        let nic = site.nic(number);
        backend(site.mode).check(&RealRunner, 0, &nic).await.expect("the link is usable");
        let name = format!("guest{number}");
        let namespace = Namespace::create(&name).await;
        let address = nic.ip.expect("every test NIC has one");
        shell(&format!(
            "ip link add {name} type veth peer name eth0 address {} mtu {} netns {name}",
            nic.mac, site.mtu
        ))
        .await;
        // A switch in user space would pass on packets without their checksums.
        let setup = "ethtool -K eth0 tx off; ip link set eth0 up";
        namespace.shell(&format!("{setup}; ip address add {address}/24 dev eth0")).await;
        let guest = Self { namespace, nic, address };
        guest.attach(site).await;
        guest
    }

    async fn attach(&self, site: &Site) {
        let netlink = Netlink::open().expect("a socket");
        let link = netlink.find_link(&self.namespace.0).await.expect("asks").expect("it exists");
        let nic = &self.nic;
        let port = Port { link: &link, nic, network: None, netlink: &netlink, runner: &RealRunner };
        backend(site.mode).attach(port).await.expect("attaches");
    }

    async fn stop(self, site: &Site) {
        let name = &self.namespace.0;
        shell(&format!("ip link delete {name}; ip netns delete {name}")).await;
        for _ in 0..2 {
            backend(site.mode).detach(&RealRunner, name, &self.nic).await.expect("detaches");
        }
    }

    /// Sends the largest packet that fits the MTU, and checks that it arrives with our address.
    async fn send_to(&self, other: &Self, site: &Site) {
        let n_bytes = site.mtu as usize - HEADER_BYTES;
        let source = self.namespace.deliver(&other.namespace, other.address, n_bytes).await;
        assert_eq!(source, self.address);
    }
}

/// Runs all cases on one link. They use the guests 11 and 12.
///
/// # Panics
/// At the first case that fails.
pub async fn run_suite(site: &Site) {
    a_missing_link_is_refused(site).await;
    let before = site.take_inventory().await;
    let one = Guest::start(site, 11).await;
    let two = Guest::start(site, 12).await;
    one.send_to(&two, site).await;
    two.send_to(&one, site).await;

    let attached = site.take_inventory().await;
    one.attach(site).await;
    assert_eq!(site.take_inventory().await, attached, "attaching again changes nothing");
    two.send_to(&one, site).await;

    one.stop(site).await;
    let one = Guest::start(site, 11).await;
    two.send_to(&one, site).await;

    one.stop(site).await;
    two.stop(site).await;
    assert_eq!(site.take_inventory().await, before, "detaching leaves nothing behind");
}

async fn a_missing_link_is_refused(site: &Site) {
    let mut nic = site.nic(11);
    nic.nicparams.link = Some("missing".into());
    nic.mtu = None;
    let error = backend(site.mode).check(&RealRunner, 0, &nic).await.expect_err("no such link");
    assert!(error.to_string().contains("missing"), "{error}");
}
