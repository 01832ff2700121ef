//! Tests that the master IP follows the master.

use std::ffi::OsStr;
use std::time::Duration;

use gantry_host::Command;
use gantry_model::opcodes::{
    ClusterActivateMasterIp, ClusterDeactivateMasterIp, ClusterSetParams, JobStatus,
};
use gantry_runtime::simulate;
use gantry_tests::{MachineNumber, SimCluster};

const FIRST: MachineNumber = MachineNumber(1);
const OTHERS: [MachineNumber; 2] = [MachineNumber(2), MachineNumber(3)];

/// The time after which the address has expired on a machine whose daemon is dead.
const ADDRESS_EXPIRY: Duration = Duration::from_secs(11);

fn set_master_ip(address: &str) -> ClusterSetParams {
    let master_ip = Some(address.parse().expect("an address, or none"));
    ClusterSetParams { master_ip, ..ClusterSetParams::default() }
}

/// Three voters with a master IP.
async fn three_voters(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::with_pool(seed, 3, 3).await;
    cluster.wait_for_raft_members(3, 0).await;
    assert!(cluster.machines_with_master_ip().is_empty(), "none is set");
    cluster.client().run_ok(set_master_ip("192.0.2.250")).await;
    assert_eq!(
        cluster.machines_with_master_ip(),
        [FIRST],
        "the address is up when the job has ended"
    );
    cluster
}

// covers: P63 P81 S5
#[test]
fn the_address_follows_when_the_master_dies() {
    simulate(async {
        let mut cluster = three_voters(71).await;
        cluster.crash(FIRST);
        cluster
            .wait_until("another node has the address", |cluster| {
                cluster.machines_with_master_ip().len() == 2
            })
            .await;
        let leader = cluster.leader().expect("there is a leader");
        assert_ne!(leader, FIRST);
        tokio::time::sleep(ADDRESS_EXPIRY).await;
        assert_eq!(
            cluster.machines_with_master_ip(),
            [leader],
            "the address expires without a daemon"
        );
        cluster.restart(FIRST).await;
        cluster.assert_invariants().await;
        assert_eq!(cluster.machines_with_master_ip(), [leader]);
    });
}

#[test]
fn a_restarted_daemon_removes_the_address_that_it_left_behind() {
    simulate(async {
        let mut cluster = three_voters(72).await;
        cluster.crash(FIRST);
        cluster
            .wait_until("another node has the address", |cluster| {
                cluster.machines_with_master_ip().len() == 2
            })
            .await;
        cluster.restart(FIRST).await;
        let leader = cluster.leader().expect("there is a leader");
        cluster
            .wait_until("the old address is removed", |cluster| {
                cluster.machines_with_master_ip() == [leader]
            })
            .await;
        cluster.assert_invariants().await;
    });
}

// covers: P81
#[test]
fn a_partitioned_master_loses_the_address_before_another_node_has_it() {
    simulate(async {
        let cluster = three_voters(73).await;
        for other in OTHERS {
            cluster.partition(FIRST, other);
        }
        let mut overlap = Duration::ZERO;
        while cluster.machines_with_master_ip() == [FIRST]
            || cluster.machines_with_master_ip().len() != 1
        {
            if cluster.machines_with_master_ip().len() > 1 {
                overlap += Duration::from_millis(1);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(overlap <= Duration::from_millis(100), "two nodes had the address for {overlap:?}");
        for other in OTHERS {
            cluster.heal(FIRST, other);
        }
        cluster.assert_invariants().await;
        assert_eq!(
            cluster.machines_with_master_ip(),
            [cluster.leader().expect("there is a leader")]
        );
    });
}

// covers: O14 O15 C29 C30
#[test]
fn jobs_deactivate_and_activate_the_address() {
    simulate(async {
        let cluster = three_voters(74).await;
        let client = cluster.client();
        client.run_ok(ClusterDeactivateMasterIp {}).await;
        assert!(cluster.machines_with_master_ip().is_empty());
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(cluster.machines_with_master_ip().is_empty(), "it stays down");
        client.run_ok(ClusterActivateMasterIp {}).await;
        assert_eq!(cluster.machines_with_master_ip(), [FIRST]);
        client.run_ok(set_master_ip("none")).await;
        assert!(cluster.machines_with_master_ip().is_empty());
        cluster.assert_invariants().await;
    });
}

// covers: P63 O12
#[test]
fn a_missing_interface_is_a_warning_and_shown_in_the_cluster_info() {
    simulate(async {
        let cluster = three_voters(75).await;
        cluster.lose_interface("br7");
        let client = cluster.client();
        let netdev = Some("br7".to_owned());
        let end = client.run_ok(ClusterSetParams { master_netdev: netdev, ..Default::default() });
        let lines: Vec<String> = end.await.log.into_iter().map(|line| line.text).collect();
        assert!(lines.iter().any(|line| line.contains("no such interface")), "{lines:?}");
        let status = client.query_cluster().await.expect("an answer").master_ip;
        assert!(!status.is_up && status.trouble.is_some(), "{status:?}");
        let refused = client.submit_and_wait(ClusterActivateMasterIp {}).await;
        assert_eq!(refused.status, JobStatus::Error);
        let netdev = Some("br0".to_owned());
        client.run_ok(ClusterSetParams { master_netdev: netdev, ..Default::default() }).await;
        assert_eq!(cluster.machines_with_master_ip(), [FIRST]);
        cluster.assert_invariants().await;
    });
}

/// The value of the environment variable `name` in each run of a hook on a machine.
fn hook_env_values(
    cluster: &SimCluster,
    machine: MachineNumber,
    hook: &str,
    name: &str,
) -> Vec<String> {
    let runs = cluster.scripts(machine).runs();
    let hook_runs = runs.iter().filter(|run| run.program().starts_with(format!("/fake/{hook}.d")));
    let value = |run: &Command| run.environment().get(OsStr::new(name)).cloned();
    hook_runs.filter_map(value).map(|value| value.to_string_lossy().into_owned()).collect()
}

// covers: X99 W16
#[test]
fn hooks_run_on_the_old_and_the_new_master() {
    simulate(async {
        let cluster = three_voters(76).await;
        let hooks = ["master-ip-turnup", "master-ip-turndown", "master-failover"];
        for machine in [&[FIRST], &OTHERS[..]].concat() {
            for hook in hooks {
                for phase in ["pre", "post"] {
                    cluster.scripts(machine).put(&format!("{hook}-{phase}.d"), "10-tell", None);
                }
            }
        }
        cluster.isolate(FIRST);
        let has_moved = |cluster: &SimCluster| {
            cluster.machines_with_master_ip().iter().any(|machine| *machine != FIRST)
        };
        cluster.wait_until("another has the address", has_moved).await;
        tokio::time::sleep(ADDRESS_EXPIRY).await;
        let new_master = cluster.machines_with_master_ip()[0];
        for phase in ["pre", "post"] {
            let addresses = |machine, hook: &str| {
                hook_env_values(&cluster, machine, &format!("{hook}-{phase}"), "GANETI_MASTER_IP")
            };
            assert_eq!(addresses(FIRST, "master-ip-turndown"), ["192.0.2.250"]);
            assert_eq!(addresses(new_master, "master-ip-turnup"), ["192.0.2.250"]);
            assert_eq!(addresses(new_master, "master-ip-turndown"), [""; 0]);
        }
        let former =
            hook_env_values(&cluster, new_master, "master-failover-post", "GANETI_OLD_MASTER");
        assert_eq!(former, ["node1.example"]);
        cluster.rejoin(FIRST);
        cluster.assert_invariants().await;
    });
}

#[test]
fn a_failed_pre_hook_keeps_the_address_down() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(77, 3, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        cluster.scripts(FIRST).put("master-ip-turnup-pre.d", "10-no", Some("not here"));
        let end = cluster.client().run_ok(set_master_ip("192.0.2.250")).await;
        assert!(end.log.iter().any(|line| line.text.contains("hooks execution failed")));
        assert!(cluster.machines_with_master_ip().is_empty());
        cluster.assert_invariants().await;
    });
}
