//! Tests which way memory and disks take between nodes, and what limits them.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde_json::json;

use crate::backup::{disk_path, read_disk, run};
use crate::console;
use crate::fixture::{Cluster, Machines, Monitors, eventually, now_us, require_qemu};

const DISK_BYTES: u64 = 16 << 20;
const MOVE: &str = "instance move -f -n node2.t web1.t";
const MIGRATE: &str = "instance migrate -f -n node2.t web1.t";

fn machines(cluster: &Cluster) -> &Machines {
    cluster.machines.as_ref().expect("a cluster in namespaces")
}

/// Adds a stopped instance on node 1, and returns the content of its full disk.
fn add_full_disk(cluster: &Cluster) -> Vec<u8> {
    let add = "instance add -t file -s 16M --no-start --no-install --no-nics -H fake -n node1.t";
    cluster.run_line(&format!("{add} web1.t"));
    let mut data = vec![0; DISK_BYTES as usize];
    fastrand::Rng::with_seed(1).fill(&mut data);
    let disk = std::fs::File::options().write(true).open(disk_path(cluster, "web1.t"));
    disk.and_then(|file| file.write_all_at(&data, 0)).expect("written");
    data
}

/// Starts a guest on node 1 that keeps changing and checking 30 MiB of its memory.
fn start_busy_guest(cluster: &Cluster, memory_mib: u32) -> Monitors {
    require_qemu();
    let image = Path::new(&cluster.write_guest_image()).with_file_name("busy.img");
    std::fs::write(&image, include_bytes!("../../hv/guest/busy.img")).expect("the image");
    let add = "instance add -n node1.t --no-nics --no-start -t sharedfile -s 4M";
    cluster.run_line(&format!("{add} -B memory={memory_mib} --image {} web1.t", image.display()));
    let monitors = Monitors::listen(cluster);
    let parameters = format!("{},migration_downtime=500", monitors.parameter());
    cluster.gantry(&["instance", "modify", "-H", &parameters, "web1.t"]).success();
    cluster.run_line("instance startup web1.t");
    assert_memory_is_intact(cluster);
    monitors
}

fn assert_memory_is_intact(cluster: &Cluster) {
    let console = console::open(cluster, 1, "web1.t", "");
    let n_before = eventually("the console is open", || Some(console.stdout().lines().count()));
    eventually("the guest has checked its memory again", || {
        assert!(!console.stdout().contains("CORRUPT"));
        (console.stdout().lines().count() > n_before).then_some(())
    });
}

fn with_secondary_network() -> Cluster {
    let machines = Machines::create(2);
    machines.add_secondary_network();
    let cluster = Cluster::with_nodes_on(machines, 2);
    for node in [1, 2] {
        cluster.run_line(&format!("node modify -f --secondary-ip 10.78.0.{node} node{node}.t"));
    }
    cluster
}

/// The bytes that node 2 has received on the primary and on the secondary network.
fn count_received(cluster: &Cluster) -> [u64; 2] {
    ["eth0", "eth1"].map(|name| {
        let line = format!("cat /sys/class/net/{name}/statistics/rx_bytes");
        machines(cluster).run_on(2, &line).trim().parse().expect("a number")
    })
}

/// Adds a firewall rule for what a node receives.
fn filter_input(cluster: &Cluster, node: usize, rule: &str) {
    let chain = "type filter hook input priority 0";
    let script = format!("nft 'table inet test {{ chain input {{ {chain}; {rule}; }}; }}'");
    machines(cluster).run_on(node, &script);
}

#[test]
#[ignore = "needs iproute2 and root"]
fn a_disk_travels_on_the_secondary_network() {
    let cluster = with_secondary_network();
    let data = add_full_disk(&cluster);
    cluster.run_line(MOVE);
    let [primary, secondary] = count_received(&cluster);
    assert!(primary < DISK_BYTES / 4 && secondary > DISK_BYTES, "{primary} {secondary}");
    assert!(read_disk(&cluster, "web1.t") == data);
}

#[test]
#[ignore = "needs QEMU, iproute2 and root"]
fn the_memory_of_a_busy_guest_travels_in_channels_on_the_secondary_network() {
    let cluster = with_secondary_network();
    let mut monitors = start_busy_guest(&cluster, 512);
    cluster.run_line(MIGRATE);
    let [primary, secondary] = count_received(&cluster);
    assert!(primary < 4 << 20 && secondary > 30 << 20, "{primary} {secondary}");
    let capabilities = monitors.running().execute("query-migrate-capabilities", &json!({}));
    let multifd = json!({ "capability": "multifd", "state": true });
    assert!(capabilities.as_array().is_some_and(|list| list.contains(&multifd)));
    assert_memory_is_intact(&cluster);

    // The QEMU that has received in channels must also send without them.
    cluster.run_line("node modify --node-parameters transfer_streams=1 node2.t");
    cluster.run_line("instance migrate -f -n node1.t web1.t");
    assert_memory_is_intact(&cluster);
}

#[test]
#[ignore = "needs QEMU, nftables, iproute2 and root"]
fn a_guest_stays_if_one_channel_breaks_and_can_migrate_afterwards() {
    let cluster = Cluster::with_nodes_on(Machines::create(2), 2);
    let _monitors = start_busy_guest(&cluster, 512);
    cluster.run_line("node modify --node-parameters transfer_bandwidth=2 node1.t");
    let migration = cluster.spawn(1, &MIGRATE.split(' ').collect::<Vec<_>>());
    let port = eventually("all channels are connected", || {
        let sockets = machines(&cluster).run_on(1, "ss -Htn state established dport = 1811");
        let own_address = sockets.lines().nth(4)?.split_whitespace().nth(2)?;
        Some(own_address.rsplit(':').next()?.to_owned())
    });
    filter_input(&cluster, 2, &format!("tcp sport {port} reject with tcp reset"));
    migration.wait().failure(1);
    assert_memory_is_intact(&cluster);
    assert!(cluster.find_qemu_processes(2).is_empty());

    cluster.run_line("node modify --node-parameters transfer_bandwidth=0 node1.t");
    cluster.run_line(MIGRATE);
    assert_memory_is_intact(&cluster);
}

#[test]
#[ignore = "needs nftables, iproute2 and root"]
fn a_closed_tcp_port_is_a_finding_and_stops_no_copy() {
    let cluster = Cluster::with_nodes_on(Machines::create(2), 2);
    let data = add_full_disk(&cluster);
    let finding = "cannot take their usual way";
    assert!(!run(&cluster, "cluster verify --live").stdout.contains(finding));
    filter_input(&cluster, 1, "tcp dport 1811 drop");
    cluster.run_line(MOVE);
    assert!(read_disk(&cluster, "web1.t") == data);
    let verified = run(&cluster, "cluster verify --live");
    assert!(verified.stdout.contains(finding), "{verified}");
}

#[test]
fn the_bandwidth_of_either_node_limits_a_copy() {
    let cluster = Cluster::with_nodes(2);
    add_full_disk(&cluster);
    cluster.run_line("node modify --node-parameters transfer_bandwidth=8 node2.t");
    for target in ["node2.t", "node1.t"] {
        let start_us = now_us();
        cluster.run_line(&format!("instance move -f -n {target} web1.t"));
        // A busy machine only makes it slower.
        assert!(now_us() - start_us > 1_500_000, "to {target}");
    }
}

#[test]
#[ignore = "needs QEMU"]
fn a_new_bandwidth_reaches_a_migration_that_is_running() {
    let cluster = Cluster::with_nodes(2);
    let _monitors = start_busy_guest(&cluster, 32);
    // At this rate, the guest would never converge.
    cluster.run_line("node modify --node-parameters transfer_bandwidth=1 node1.t");
    let migration = cluster.spawn(1, &MIGRATE.split(' ').collect::<Vec<_>>());
    eventually("memory is sent", || migration.stdout().contains("starting memory").then_some(()));
    cluster.run_line("node modify --node-parameters transfer_bandwidth=0 node1.t");
    migration.wait().success();
    assert_memory_is_intact(&cluster);
}

#[test]
#[ignore = "needs QEMU"]
fn only_as_many_guests_leave_a_node_at_once_as_it_allows() {
    let cluster = Cluster::with_nodes(2);
    let _monitors = start_busy_guest(&cluster, 32);
    for name in ["web2.t", "web3.t"] {
        let add = "instance add -n node1.t --no-nics -t diskless --no-install -B memory=32";
        cluster.run_line(&format!("{add} -H kvm {name}"));
        cluster.run_line(&format!("instance startup {name}"));
    }
    cluster.run_line("cluster modify -H kvm:migration_bandwidth=1");
    let submit = |name: &str| {
        let line = format!("instance migrate -f -n node2.t --submit --print-jobid {name}");
        cluster.run_line(&line).trim().to_owned()
    };
    let slow = submit("web1.t");
    cluster.wait_for_qemu(2);
    cluster.run_line("instance migrate -f -n node2.t web2.t");

    cluster.run_line("node modify --node-parameters parallel_migrations=1 node1.t");
    let held = submit("web3.t");
    eventually("the job says why it waits", || {
        let info = crate::dialect::run(&cluster, &format!("job show {held}"));
        info.contains("other migrations from node node1.t").then_some(())
    });
    cluster.run_line("cluster modify --node-parameters parallel_migrations=2");
    cluster.run_line("node modify --node-parameters parallel_migrations=default node1.t");
    cluster.run_line(&format!("job wait {held}"));
    cluster.run_line(&format!("job cancel {slow}"));
}
