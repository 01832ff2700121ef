//! Two nodes with private networks, as namespaces. Guests are namespaces at the end of veth pairs.
//!
//! | namespace | is | addresses |
//! | --- | --- | --- |
//! | `lan` | the nodes' switch and router | 198.51.100.9, 2001:db8::9 |
//! | `a`, `b` | the nodes | 198.51.100.1 and .2, 2001:db8::1 and ::2 |
//! | `web`, `db` | guests of network `one`, on `a` and `b` | 10.1.0.2 and .3, fd00:1::2 and ::3 |
//! | `other` | a guest of network `two`, on `a` | 10.2.0.2, fd00:2::2 |
//!
//! In each network the gateway is .1, and the nodes are .254 and .253.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use gantry_host::RealRunner;
use gantry_hv::network::conformance::{Namespace, shell};
use gantry_hv::network::private::{Peer, Provider, Topology};
use gantry_model::config::private_network::PortForward;
use gantry_model::ids::{NetworkUuid, NodeUuid};
use gantry_model::messages::NetworkSpec;
use serde_json::json;
use uuid::Uuid;

pub(crate) const MTU: usize = 1450;

/// The bridge of network `one`.
pub(crate) const BRIDGE: &str = "gantry800001";

/// The tables and the run directory of node `a`.
pub(crate) const TABLE: &str = "gantry_net_00000001";
pub(crate) const RUN_DIR: &str = "/run/gantry-networks-00000001";

/// How long a TCP connection may stall. Only a failing test waits that long.
const TCP_TIMEOUT: Duration = Duration::from_secs(20);

/// How many copies of a forbidden datagram are sent, and how long each is waited for.
const N_PROBES: usize = 3;
const PROBE_TIMEOUT: Duration = Duration::from_millis(10);

/// Node `a` is the test's own namespace, because `/proc/net` shows that one to all threads.
const LAN: &str = r#"
ip netns attach a $$
for name in lan b web db other; do ip netns add $name; done
for name in lan a b web db other; do
  ip netns exec $name sh -ec 'cd /proc/sys/net; ip link set lo up
    echo 0 | tee ipv6/conf/*/accept_dad ipv4/conf/*/rp_filter ipv4/ip_forward
    [ ! -d bridge ] || echo 0 | tee bridge/bridge-nf-call-*'
done
ip -n lan link add eth0 up type bridge mcast_snooping 0
ip -n lan link add name a up master eth0 type veth peer eth0 netns a
ip -n lan link add name b up master eth0 type veth peer eth0 netns b
for host in lan:9 a:1 b:2; do ip -n ${host%:*} -batch - <<END
link set eth0 up
address add 198.51.100.${host#*:}/24 dev eth0
address add 2001:db8::${host#*:}/64 dev eth0 nodad
END
done"#;

pub(crate) fn namespace(name: &str) -> Namespace {
    Namespace(name.to_owned())
}

pub(crate) fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn node_uuid(number: u8) -> NodeUuid {
    NodeUuid(Uuid::from_u128(u128::from(number) << 96))
}

/// `guests` has the name and the node's number of each guest.
fn network(number: u8, name: &str, guests: &[(&str, u8)]) -> NetworkSpec {
    let members = guests.iter().zip(2_u8..).map(|((name, node), host)| {
        json!({
            "instance": Uuid::from_u128(u128::from(number) << 8 | u128::from(host)).to_string(),
            "name": name,
            "node": node_uuid(*node),
            "mac": format!("aa:00:00:00:0{number}:0{host}"),
            "addresses": [format!("10.{number}.0.{host}"), format!("fd00:{number}::{host}")],
        })
    });
    let gateway = format!("10.{number}.0.1");
    let domain = format!("{name}.internal");
    let spec = json!({
        "uuid": Uuid::from_u128(number.into()).to_string(),
        "name": name,
        "vni": 0x80_0000 + u32::from(number),
        "domain": domain,
        "subnet": format!("10.{number}.0.0/24"),
        "gateway": gateway,
        "subnet6": format!("fd00:{number}::/64"),
        "gateway6": format!("fd00:{number}::1"),
        "options": { "name_servers": [gateway], "search_domains": [domain], "mtu": MTU },
        "node_addresses": {
            node_uuid(1).to_string(): format!("10.{number}.0.254"),
            node_uuid(2).to_string(): format!("10.{number}.0.253"),
        },
        "members": members.collect::<Vec<_>>(),
        "forwards": [],
    });
    serde_json::from_value(spec).expect("a valid spec")
}

pub(crate) struct Cluster {
    pub(crate) peers: BTreeMap<NodeUuid, Peer>,
    /// `one` and `two`.
    pub(crate) networks: Vec<NetworkSpec>,
    providers: [Provider; 2],
}

impl Cluster {
    /// Creates the namespaces and the LAN, but no private network yet.
    pub(crate) async fn prepare() -> Self {
        shell(LAN).await;
        let peer = |number| Peer {
            address: Some(ip(&format!("198.51.100.{number}"))),
            has_tunnels: true,
            configured_addresses: Vec::new(),
            reported_addresses: vec![ip(&format!("2001:db8::{number}"))],
        };
        Self {
            peers: [1, 2].map(|number| (node_uuid(number), peer(number))).into(),
            networks: vec![
                network(1, "one", &[("web.example.com", 1), ("db", 2)]),
                network(2, "two", &[("other", 1)]),
            ],
            providers: Default::default(),
        }
    }

    /// Creates everything, with guests that have their addresses and default routes.
    pub(crate) async fn start() -> Self {
        let mut cluster = Self::prepare().await;
        cluster.set_up().await;
        cluster
    }

    pub(crate) async fn set_up(&mut self) {
        self.ensure();
        for (guest, node, net, host) in
            [("web", "a", 1, 2), ("db", "b", 1, 3), ("other", "a", 2, 2)]
        {
            shell(&format!(
                "ip -n {node} link add name {guest} up mtu {MTU} master gantry80000{net} type veth \
                   peer eth0 mtu {MTU} address aa:00:00:00:0{net}:0{host} netns {guest}
                 printf '%s\\n' 'link set eth0 up' 'address add 10.{net}.0.{host}/24 dev eth0' \
                   'address add fd00:{net}::{host}/64 dev eth0 nodad' \
                   'route add default via 10.{net}.0.1' 'route replace default via fd00:{net}::1' |
                   ip -n {guest} -batch -"
            ))
            .await;
        }
    }

    pub(crate) fn topology(&self, node_number: u8) -> Topology {
        Topology {
            node: node_uuid(node_number),
            peers: self.peers.clone(),
            networks: self.networks.iter().map(|spec| (spec.uuid, spec.clone())).collect(),
        }
    }

    /// Lets both nodes apply the networks, and returns the failures.
    pub(crate) fn try_ensure(&mut self) -> BTreeMap<NetworkUuid, String> {
        let mut failures = BTreeMap::new();
        for (name, number) in [("a", 1), ("b", 2)] {
            let topology = self.topology(number);
            let provider = &mut self.providers[usize::from(number) - 1];
            failures.extend(on_node(name, async || provider.ensure(&RealRunner, &topology).await));
        }
        failures
    }

    #[track_caller]
    pub(crate) fn ensure(&mut self) {
        assert_eq!(self.try_ensure(), BTreeMap::new());
    }

    /// Forwards a TCP port of the nodes to port 80 of `web`.
    pub(crate) fn forward_to_web(&mut self, port: u16, keeps_source: bool) {
        let one = &mut self.networks[0];
        one.forwards.push(PortForward {
            port: port.to_string().parse().expect("a port"),
            instance: one.members[0].instance,
            guest_port: 80.try_into().expect("not zero"),
            keeps_source,
        });
        self.ensure();
    }

    /// Moves `web` to node `b`, and tells the nodes.
    pub(crate) async fn move_web(&mut self) {
        shell(&format!("ip link set web netns b; ip -n b link set web master {BRIDGE} up")).await;
        self.networks[0].members[0].node = node_uuid(2);
        self.ensure();
    }
}

/// Runs `work` in a runtime of its own, whose threads and children inherit the namespace.
pub(crate) fn on_node<T: Send>(name: &str, work: impl AsyncFnOnce() -> T + Send) -> T {
    namespace(name).enter(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(work())
    })
}

/// Makes the nodes' firewalls see bridged frames, as Docker does, or not.
pub(crate) async fn set_bridge_netfilter(value: u8) {
    // Without the module br_netfilter, there is only the second case.
    let script =
        format!("cd /proc/sys/net/bridge || exit 0; echo {value} | tee bridge-nf-call-ip*tables");
    for node in ["a", "b"] {
        namespace(node).shell(&script).await;
    }
}

/// Sends a datagram that fills the MTU, and returns the source address that the receiver saw.
pub(crate) async fn deliver(from: &str, to: &str, address: &str) -> IpAddr {
    let n_header_bytes = if ip(address).is_ipv4() { 28 } else { 48 };
    namespace(from).deliver(&namespace(to), ip(address), MTU - n_header_bytes).await
}

/// Asserts that the nodes' filters, and nothing else, keep each sender from reaching a receiver at
/// an address. To show that, it removes the filters in the end.
pub(crate) async fn assert_filtered(paths: &[(&str, &str, &str)]) {
    for value in [1, 0] {
        set_bridge_netfilter(value).await;
        for (from, to, address) in paths {
            let any = if ip(address).is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
            let sender = namespace(from).enter(|| UdpSocket::bind(any)).expect("a port is free");
            let receiver = namespace(to).enter(|| UdpSocket::bind(any)).expect("a port is free");
            let port = receiver.local_addr().expect("bound").port();
            let arrives = arrives(&sender, (ip(address), port).into(), b"forbidden", &receiver);
            assert!(!arrives, "{from} reaches {to} at {address}");
        }
    }
    remove_filters().await;
    for (from, to, address) in paths {
        deliver(from, to, address).await;
    }
}

/// Whether `receiver` gets anything while `payload` is sent to `target` a few times.
pub(crate) fn arrives(
    sender: &UdpSocket,
    target: SocketAddr,
    payload: &[u8],
    receiver: &UdpSocket,
) -> bool {
    receiver.set_read_timeout(Some(PROBE_TIMEOUT)).expect("a socket");
    (0..N_PROBES).any(|_| {
        sender.send_to(payload, target).expect("there is a route");
        receiver.recv(&mut [0; 64]).is_ok()
    })
}

/// Removes the filters of both nodes, and keeps their NAT.
pub(crate) async fn remove_filters() {
    for (node, table) in [("a", TABLE), ("b", "gantry_net_00000002")] {
        let flush =
            format!("nft 'flush chain inet {table} input; flush chain inet {table} forward'");
        namespace(node).shell(&flush).await;
    }
}

/// Listens on a TCP port, in both families.
pub(crate) fn listen(name: &str, port: u16) -> TcpListener {
    namespace(name).enter(|| TcpListener::bind(("::", port))).expect("the port is free")
}

pub(crate) struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    #[track_caller]
    pub(crate) fn open(from: &str, target: &str, listener: &TcpListener) -> Self {
        let address = target.parse().expect("an address with a port");
        let client = namespace(from).enter(|| TcpStream::connect_timeout(&address, TCP_TIMEOUT));
        let client = client.unwrap_or_else(|error| panic!("from {from} to {target}: {error}"));
        let connection = Self { client, server: listener.accept().expect("a connection").0 };
        connection.exchange();
        connection
    }

    /// The client's address, as the server sees it.
    pub(crate) fn source(&self) -> IpAddr {
        self.server.peer_addr().expect("connected").ip().to_canonical()
    }

    /// Sends several full segments in each direction.
    #[track_caller]
    pub(crate) fn exchange(&self) {
        let mut buffer = [0; 4 * MTU];
        for (mut from, mut to) in [(&self.server, &self.client), (&self.client, &self.server)] {
            to.set_read_timeout(Some(TCP_TIMEOUT)).expect("a socket");
            from.write_all(&buffer).expect("the connection is open");
            to.read_exact(&mut buffer).expect("the data arrives");
        }
    }
}
