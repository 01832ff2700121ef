//! Tests of groups, networks, instance changes and the job queue with real daemons.

use crate::fixture::{Cluster, Output, require_qemu};

/// Runs a command line whose words contain no spaces.
fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.gantry(&line.split(' ').collect::<Vec<_>>())
}

fn list_fields(cluster: &Cluster, noun: &str, fields: &str) -> String {
    let line = format!("{noun} list --no-headers --separator | -o {fields}");
    run(cluster, &line).success().trim().to_owned()
}

const ADD: &str = "instance add -H fake -t diskless -o noop --no-start --ignore-ipolicy";

// covers: S125 S127 C47 C48 C81
#[test]
fn an_instance_keeps_its_address_and_gets_the_link_of_its_new_group() {
    let cluster = Cluster::with_nodes(2);
    for line in [
        "group add rack2",
        "group assign-nodes rack2 node2",
        "network add --network 10.0.0.0/29 --gateway 10.0.0.1 net1",
        "network connect -N link=br1 net1 default",
        &format!("{ADD} --net 0:network=net1,ip=pool web1.t"),
    ] {
        run(&cluster, line).success();
    }
    let location = || list_fields(&cluster, "instance", "pnode,nic.ips,nic.links");
    assert_eq!(location(), "node1.t|10.0.0.2|br1");
    run(&cluster, "instance change-group web1").failure(1);
    run(&cluster, "network connect -N link=br2 net1 rack2").success();
    run(&cluster, "instance change-group web1").success();
    assert_eq!(location(), "node2.t|10.0.0.2|br2");
    assert_eq!(list_fields(&cluster, "network", "free_count,inst_list"), "4|web1.t");
    assert_eq!(list_fields(&cluster, "group", "name,pinst_cnt"), "default|0\nrack2|1");
}

// covers: C71 C73
#[test]
#[ignore = "needs QEMU"]
fn a_guest_boots_from_its_disk_after_it_was_changed_and_renamed() {
    require_qemu();
    let cluster = Cluster::with_one_node();
    cluster.add_instance("web1.t", &[]).success();
    let changed = run(&cluster, "instance modify -B memory=48 --disk add:size=8M web1");
    assert!(changed.success().contains("The guest needs a restart for be/maxmem"), "{changed}");
    run(&cluster, "instance modify --no-hotplug --disk remove web1").failure(1);
    for line in ["shutdown --timeout 0 web1", "rename web1 db1.t", "startup db1"] {
        run(&cluster, &format!("instance {line}")).success();
    }
    assert_eq!(list_fields(&cluster, "instance", "name,oper_ram,disk.sizes"), "db1.t|48|4,8");
    let files = cluster.list_disk_files();
    assert!(
        files.iter().all(|file| file.starts_with(cluster.disk_dir().join("db1.t"))),
        "{files:?}"
    );
    for line in ["shutdown --timeout 0 db1", "modify --disk 1:remove db1"] {
        run(&cluster, &format!("instance {line}")).success();
    }
    assert_eq!(cluster.list_disk_files().len(), 1);
}

// covers: C24 C41 C46 Q27
#[test]
fn a_drained_queue_refuses_jobs_and_a_filter_holds_them_across_a_restart() {
    let mut cluster = Cluster::with_one_node();
    run(&cluster, "cluster queue drain").success();
    assert!(run(&cluster, "debug delay 0.001").failure(1).contains("marked for drain"));
    run(&cluster, "cluster queue undrain").success();
    let filter = run(&cluster, "filter add --action PAUSE").success().trim().to_owned();
    let job = run(&cluster, "debug delay --submit --print-jobid 0.001").success().trim().to_owned();
    cluster.kill(1);
    cluster.start(1);
    assert_eq!(cluster.list_jobs().last().map(|(_, status)| status.as_str()), Some("queued"));
    run(&cluster, &format!("filter delete {filter}")).success();
    run(&cluster, &format!("job wait {job}")).success();
}
