//! Tests of what a restore or an import may change, and which input it trusts.

use crate::backup::{disk_path, read_disk, run};
use crate::fixture::{Cluster, path_str, require_qemu};
use crate::repository::{add_repository, back_up, with_instance};

fn list_fields(cluster: &Cluster, fields: &str, instance: &str) -> String {
    let line = format!("instance list --no-headers --separator=| -o {fields} {instance}");
    cluster.run_line(&line).trim().to_owned()
}

#[test]
fn a_disk_whose_restore_has_failed_is_neither_started_nor_backed_up() {
    let mut cluster = with_instance(1);
    let old = back_up(&cluster, "eleven byte");
    cluster.stop(1);
    std::fs::write(disk_path(&cluster, "web1.t"), vec![1; 4 << 20]).expect("written");
    cluster.start_with(
        1,
        &crate::disk_full::launch_ignoring_sigxfsz(&["/usr/bin/prlimit", "--fsize=3000000"]),
    );
    run(&cluster, "backup restore-disks -f web1.t").failure(1);
    cluster.stop(1);
    cluster.start(1);
    cluster.wait_for_reports();

    assert_eq!(list_fields(&cluster, "disk_health", "web1.t"), "partly-restored");
    for command in [
        "instance startup web1.t",
        "instance snapshot web1.t",
        "backup create web1.t",
        "backup export --raw -n node1.t web1.t",
        "image capture web1.t base",
    ] {
        let refused = run(&cluster, command);
        assert!(
            !refused.is_success() && refused.to_string().contains("restore-disks"),
            "{refused}"
        );
    }
    cluster.run_line("instance add -t diskless --no-nics -H fake -o noop web2.t");
    let attach = format!(
        "instance modify --disk attach:uuid={}",
        list_fields(&cluster, "disk.uuid/0", "web1.t")
    );
    cluster.run_line("instance modify --disk 0:detach web1.t");
    assert!(run(&cluster, &format!("{attach} web2.t")).failure(1).contains("partly restored"));
    cluster.run_line(&format!("{attach} web1.t"));

    cluster.run_line("backup restore-disks -f web1.t");
    cluster.run_line("instance startup web1.t");
    assert!(read_disk(&cluster, "web1.t") == old);
}

#[test]
fn a_disk_does_not_get_the_data_of_another_one_after_a_conversion() {
    let cluster = with_instance(1);
    for name in ["logs", "db"] {
        cluster.run_line(&format!(
            "instance modify --no-hotplug --disk add:size=1M,name={name} web1.t"
        ));
    }
    cluster.run_line("backup create web1.t");
    cluster.run_line("instance modify -f --no-hotplug --disk logs:remove web1.t");
    cluster.run_line("instance modify -t sharedfile web1.t");
    run(&cluster, "backup restore-disks -f --disks 1 --from web1.t web1.t").failure(1);
    cluster.run_line("backup restore-disks -f --disks 0 web1.t");
}

#[test]
fn a_copy_keeps_its_networks_and_stays_stopped() {
    let cluster = with_instance(1);
    for nic in ["link=dmz,vlan=7", "link=inner"] {
        cluster.run_line(&format!("instance modify --no-hotplug --net add:{nic} web1.t"));
    }
    cluster.run_line("backup create web1.t");
    cluster.run_line("backup restore -t file --from web1.t --net 0:mac=generate web2.t");
    let columns = "status,nic.links,nic.vlans";
    assert_eq!(list_fields(&cluster, columns, "web2.t"), list_fields(&cluster, columns, "web1.t"));
}

#[test]
#[ignore = "needs QEMU"]
fn a_parameter_that_affects_the_node_must_be_signed_or_repeated() {
    require_qemu();
    let cluster = Cluster::with_one_node();
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    cluster.add_instance("web1.t", &["--no-start", "-H", "kvm:kvm_extra=-no-fd-bootchk"]).success();
    cluster.run_line("backup create web1.t");
    cluster.run_line("backup export --raw --remove-instance -f -n node1.t web1.t");

    let import = "backup import -t file --no-start web1.t";
    assert!(run(&cluster, import).failure(1).contains("kvm_extra"));
    cluster.run_line(&format!("{import} -H kvm:kvm_extra=-no-fd-bootchk"));
    cluster.run_line("backup restore -t file --from web1.t web2.t");
    assert_eq!(list_fields(&cluster, "hv/kvm_extra", "web2.t"), "-no-fd-bootchk");
}

#[test]
fn no_log_journal_or_state_export_has_the_key() {
    let cluster = with_instance(2);
    cluster.run_line("instance move -f -n node2.t web1.t");
    cluster.run_line("backup create web1.t");
    let [key, cluster_key, export] =
        ["main.key", "cluster.key", "state"].map(|name| cluster.dir.join(name));
    cluster.run_line(&format!(
        "state export --cluster-key {} {}",
        path_str(&cluster_key),
        path_str(&export)
    ));

    let search = format!("grep -rlFf {} {}", path_str(&key), path_str(cluster.dir.path()));
    gantry_lab::Shell::host().run(&search).assert_is(path_str(&key));
}

#[test]
fn after_a_change_of_the_key_only_the_new_one_opens_the_repository() {
    let cluster = with_instance(1);
    let old = back_up(&cluster, "first");
    let [location, old_key, new_key] =
        ["main", "main.key", "new.key"].map(|name| cluster.dir.join(name));
    let change = |key| format!("repository modify --new-key-file {} main", path_str(key));
    assert!(run(&cluster, &change(&old_key)).failure(1).contains("the present one"));
    cluster.run_line(&change(&new_key));
    cluster.run_line("backup verify");

    let other = Cluster::with_one_node();
    let add =
        |key| format!("repository add --key-file {} main {}", path_str(key), path_str(&location));
    run(&other, &add(&old_key)).failure(1);
    other.run_line(&add(&new_key));
    other.run_line("backup restore -t file --no-start --os-parameters-private word=sesame web1.t");
    assert!(read_disk(&other, "web1.t") == old);
}

#[test]
fn the_cluster_still_opens_a_repository_after_failed_key_changes() {
    let cluster = with_instance(1);
    back_up(&cluster, "first");
    let change = |file: &str| {
        format!("repository modify --new-key-file {} main", path_str(&cluster.dir.join(file)))
    };
    // Each change replaces the keyring, and then fails to replace its copy.
    let copy = cluster.dir.join("main/repository-copy");
    std::fs::remove_file(&copy).and_then(|()| std::fs::create_dir(&copy)).expect("replaced");
    for file in ["second.key", "third.key"] {
        assert!(run(&cluster, &change(file)).failure(1).contains("repository-copy"));
        back_up(&cluster, file);
    }
    std::fs::remove_dir(&copy).expect("removed");
    cluster.run_line(&change("fourth.key"));
    cluster.run_line("backup verify");
}

#[test]
fn a_copy_can_get_another_address() {
    let cluster = with_instance(1);
    cluster.run_line("instance modify --no-hotplug --net add:ip=203.0.113.5 web1.t");
    cluster.run_line("backup create web1.t");
    cluster.run_line("backup restore -t file --from web1.t --net 0:ip=203.0.113.6 web2.t");
    assert_eq!(list_fields(&cluster, "nic.ip/0", "web2.t"), "203.0.113.6");
}

#[test]
fn an_export_cannot_choose_a_route_of_the_node() {
    let cluster = with_instance(1);
    cluster.run_line(
        "instance modify --no-hotplug --net add:mode=routed,link=main,ip=203.0.113.5 web1.t",
    );
    cluster.run_line("backup export --raw --remove-instance -f -n node1.t web1.t");
    let import = "backup import -t file --no-start web1.t";
    assert!(run(&cluster, import).failure(1).contains("--net 0:ip=203.0.113.5"));
    cluster.run_line(&format!("{import} --net 0:ip=203.0.113.5"));
}
