//! Tests of backup repositories with real daemons. `cargo xtask lab backups` uses a Linux guest,
//! and `cargo xtask lab s3` uses a bucket.

use std::os::unix::fs::FileExt as _;

use crate::backup::{disk_path, read_disk, run};
use crate::console;
use crate::fixture::{Cluster, LaunchOptions, eventually, path_str, require_qemu};

pub(crate) fn add_repository(cluster: &Cluster, name: &str, location: &std::path::Path) {
    let key = location.with_extension("key");
    run(
        cluster,
        &format!("repository add --key-file {} {name} {}", path_str(&key), path_str(location)),
    )
    .success();
}

fn write_disk(cluster: &Cluster, text: &str) -> Vec<u8> {
    let disk = std::fs::File::options().write(true).open(disk_path(cluster, "web1.t"));
    disk.and_then(|file| file.write_all_at(text.repeat(300_000).as_bytes(), 4096))
        .expect("written");
    read_disk(cluster, "web1.t")
}

/// Returns a cluster with the repository `main` and the stopped instance `web1.t`.
pub(crate) fn with_instance(n_nodes: usize) -> Cluster {
    let cluster = Cluster::with_nodes(n_nodes);
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    let add = "instance add -t file -s 4M --no-install --no-nics -H fake -n node1.t -B vcpus=3";
    run(&cluster, &format!("{add} --os-parameters-private word=sesame -o noop web1.t")).success();
    cluster
}

fn list_backups(cluster: &Cluster, fields: &str) -> Vec<String> {
    let line = format!("backup catalog --no-headers --separator=: --units m -o {fields} web1.t");
    run(cluster, &line).success().lines().map(str::to_owned).collect()
}

pub(crate) fn back_up(cluster: &Cluster, text: &str) -> Vec<u8> {
    let data = write_disk(cluster, text);
    run(cluster, "backup create web1.t").success();
    data
}

#[test]
fn another_cluster_restores_an_instance_with_nothing_but_the_key() {
    let cluster = with_instance(1);
    let other = Cluster::with_nodes(2);
    let versions = ["first", "second"].map(|text| back_up(&cluster, text));
    add_repository(&other, "old", &cluster.dir.join("main"));
    let restore = "backup restore -t file -n node2.t --no-start";
    let ids = list_backups(&other, "id");
    run(&other, &format!("{restore} --from web1.t --backup {} web2.t", ids[0])).success();
    run(&other, &format!("{restore} web1.t")).success();
    assert!(["web2.t", "web1.t"].map(|name| read_disk(&other, name)) == versions);
    let export = "backup export -n node1.t --raw --include-private web1.t";
    run(&other, export).success();
    let config = std::fs::read_to_string(other.node(1).state_dir.join("export/web1.t/config.ini"));
    assert!(config.is_ok_and(|text| text.contains("vcpus = 3") && text.contains("word = sesame")));
}

#[test]
#[ignore = "needs QEMU"]
fn a_backup_is_restored_into_a_cluster_that_has_nothing_that_it_refers_to() {
    require_qemu();
    let cluster = Cluster::with_nodes(1);
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    let image = cluster.write_guest_image();
    run(&cluster, &format!("image add --name base {image}")).success();
    let iso = std::fs::File::options().write(true).open(&image);
    iso.and_then(|file| file.write_all_at(b"CD001", 0x8001)).expect("written");
    for line in [
        &format!("image add --name netinst {image}"),
        "network add --network 192.0.2.0/24 lan",
        "network connect -N mode=routed,link=100 lan",
        "instance add -t file -s 4M -o image:base -H kvm --cdrom netinst --no-start \
         --net 0:network=lan,ip=pool --net 1:mode=user web1.t",
    ] {
        run(&cluster, line).success();
    }
    let data = back_up(&cluster, "first");

    let other = Cluster::with_nodes(1);
    add_repository(&other, "old", &cluster.dir.join("main"));
    let restored = run(&other, "backup restore -t file --no-start web1.t");
    for warning in ["ISO netinst does not exist", "network lan does not exist"] {
        assert!(restored.success().contains(warning), "{restored}");
    }
    assert!(read_disk(&other, "web1.t") == data);
    let list = "instance list --no-headers --separator=: -o nic.count,nic.mode/0 web1.t";
    assert_eq!(run(&other, list).success(), "1:user\n");
    run(&other, "instance startup web1.t").success();
}

#[test]
#[ignore = "needs QEMU"]
fn a_backup_is_restored_and_starts_although_the_file_of_its_cd_is_gone() {
    require_qemu();
    let cluster = Cluster::with_nodes(2);
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    let iso = cluster.write_guest_image();
    let add = "instance add -t file -s 4M --no-install --no-nics -H kvm -B memory=32 --no-start";
    run(&cluster, &format!("{add} --cdrom {iso} web1.t")).success();
    back_up(&cluster, "first");
    let restore = "backup restore -t file --from web1.t";
    assert!(!run(&cluster, &format!("{restore} web2.t")).success().contains("drive is empty"));

    std::fs::remove_file(iso).expect("removed");
    assert!(run(&cluster, &format!("{restore} web3.t")).success().contains("drive is empty"));
    assert_eq!(cluster.run_line("instance list --no-headers -o status web3.t").trim(), "running");
}

#[test]
#[ignore = "needs QEMU"]
fn a_backup_is_restored_although_its_floppy_is_gone_and_its_network_has_changed() {
    require_qemu();
    let cluster = Cluster::with_nodes(1);
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    let floppy = cluster.write_guest_image();
    let connect = "network connect -N mode=routed,link=100 lan";
    let add = format!(
        "instance add -t file -s 4M --no-install --no-start -H kvm:floppy_image_path={floppy} \
         --net 0:network=lan,ip=pool web1.t"
    );
    for line in ["network add --network 192.0.2.0/24 lan", connect, &add] {
        run(&cluster, line).success();
    }
    back_up(&cluster, "first");
    for line in ["instance remove -f web1.t", "network disconnect lan", "network remove lan"] {
        run(&cluster, line).success();
    }
    for line in ["network add --network 198.51.100.0/24 lan", connect] {
        run(&cluster, line).success();
    }
    std::fs::remove_file(floppy).expect("removed");

    let restored = run(&cluster, "backup restore -t file --no-start web1.t");
    for warning in ["drive is empty", "gets another address"] {
        assert!(restored.success().contains(warning), "{restored}");
    }
}

#[test]
fn the_list_shows_the_schedule_its_time_zone_and_the_next_run() {
    let cluster = Cluster::with_nodes(1);
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    let list = "repository list --no-headers --separator=| -o schedule,time_zone,next_run";
    assert_eq!(run(&cluster, list).success(), "none|UTC|-\n");
    run(&cluster, "repository modify --schedule @yearly --time-zone europe/berlin main").success();
    let output = run(&cluster, list);
    assert!(output.success().starts_with("@yearly|Europe/Berlin|2"), "{output}");
}

#[test]
fn no_job_shows_the_key_or_a_private_parameter() {
    let cluster = with_instance(1);
    back_up(&cluster, "first");
    for line in ["repository list", "backup verify", "backup restore -t file --from web1.t web2.t"]
    {
        run(&cluster, line).success();
    }
    let key = std::fs::read_to_string(cluster.dir.join("main.key")).expect("written");
    for (id, _) in cluster.list_jobs() {
        let job = cluster.query_job(id).to_string();
        assert!(!job.contains(key.trim()) && !job.contains("sesame"), "{job}");
    }
}

#[test]
fn a_disk_is_only_overwritten_with_an_intact_backup() {
    let cluster = with_instance(1);
    let old = back_up(&cluster, "first");
    write_disk(&cluster, "a longer text");
    run(&cluster, "backup restore-disks -f web1.t").success();
    assert!(read_disk(&cluster, "web1.t") == old);
    let new = write_disk(&cluster, "second");
    let directories = std::fs::read_dir(cluster.dir.join("main/blobs")).expect("lists").flatten();
    let blobs = directories
        .flat_map(|directory| std::fs::read_dir(directory.path()).expect("lists").flatten());
    let largest = blobs.max_by_key(|blob| blob.metadata().expect("exists").len()).expect("a blob");
    std::fs::write(largest.path(), "damage").expect("written");
    assert!(run(&cluster, "backup restore-disks -f web1.t").failure(1).contains("is damaged"));
    assert!(read_disk(&cluster, "web1.t") == new);
}

#[test]
fn no_disk_is_overwritten_unless_all_of_them_fit() {
    let cluster = with_instance(1);
    let add = "instance add -t file --no-install --no-nics -H fake -n node1.t --disk 0:size=4M";
    run(&cluster, &format!("{add} --disk 1:size=8M web2.t")).success();
    run(&cluster, "backup create web2.t").success();
    run(&cluster, "instance modify --no-hotplug --disk add:size=4M web1.t").success();
    let refused = run(&cluster, "backup restore-disks -f --from web2.t web1.t");
    assert!(refused.failure(1).contains("disk 1 has 8 MiB in the backup"), "{refused}");
}

#[test]
fn a_disk_whose_index_has_changed_does_not_get_the_data_of_another_one() {
    let cluster = with_instance(1);
    run(&cluster, "instance modify --no-hotplug --disk add:size=4M web1.t").success();
    run(&cluster, "backup create web1.t").success();
    run(&cluster, "instance modify -f --no-hotplug --disk 0:remove web1.t").success();
    let refused = run(&cluster, "backup restore-disks -f --disks 0 web1.t");
    assert!(refused.failure(1).contains("another index"), "{refused}");
}

#[test]
fn nothing_is_forgotten_if_a_name_or_an_id_is_mistyped() {
    let cluster = with_instance(1);
    back_up(&cluster, "first");
    let ids = list_backups(&cluster, "id");
    for selection in ["--instance web1".to_owned(), format!("{} 663a978f5d01d", ids[0])] {
        assert!(
            run(&cluster, &format!("backup forget -f {selection}"))
                .failure(1)
                .contains("no backup")
        );
    }
    assert_eq!(list_backups(&cluster, "id"), ids);
}

#[test]
fn a_protected_backup_stays_until_it_is_unprotected() {
    let cluster = with_instance(1);
    run(&cluster, "repository modify --keep-last 1 main").success();
    let protected = write_disk(&cluster, "first");
    run(&cluster, "backup create --protect web1.t").success();
    for text in ["second", "third"] {
        back_up(&cluster, text);
    }
    let ids = list_backups(&cluster, "id");
    run(&cluster, "backup prune -f").success();
    for selection in [ids[0].as_str(), "--instance web1.t"] {
        let refused = run(&cluster, &format!("backup forget -f {selection}"));
        assert!(refused.failure(1).contains("protected"), "{refused}");
    }
    assert_eq!(list_backups(&cluster, "id"), [ids[0].as_str(), ids[2].as_str()]);
    run(&cluster, &format!("backup restore-disks -f --backup {} web1.t", ids[0])).success();
    assert!(read_disk(&cluster, "web1.t") == protected);

    run(&cluster, &format!("backup unprotect {}", ids[0])).success();
    run(&cluster, "backup prune -f").success();
    assert_eq!(list_backups(&cluster, "id"), [ids[2].as_str()]);
}

#[test]
fn a_mistyped_key_file_is_not_left_behind() {
    let cluster = with_instance(1);
    run(&cluster, "repository remove -f main").success();
    let [key, location] = ["main.kye", "main"].map(|name| cluster.dir.join(name));
    let add = format!("repository add --key-file {} main {}", path_str(&key), path_str(&location));
    assert!(run(&cluster, &add).failure(1).contains("does not exist") && !key.exists());
}

#[test]
fn a_prune_removes_what_the_catalog_shows_as_expired() {
    let cluster = with_instance(1);
    let _versions = ["first", "second", "third"].map(|text| back_up(&cluster, text));
    run(&cluster, "repository modify --keep-last 2 main").success();
    assert_eq!(list_backups(&cluster, "expired"), ["Y", "N", "N"]);
    let ids = list_backups(&cluster, "id");
    run(&cluster, "backup prune -f").success();
    assert_eq!(list_backups(&cluster, "id"), ids[1..]);
    run(&cluster, "backup verify").success();
}

#[test]
fn a_backup_is_made_once_if_the_daemon_crashes_before_recording_it() {
    let mut cluster = with_instance(2);
    run(&cluster, "instance move -f -n node2.t web1.t").success();
    cluster.stop(2);
    cluster.start_with(2, &LaunchOptions::crash_at("node.backup", "after-effect"));
    cluster.wait_for_reports();
    let backup = cluster.spawn(1, &["backup", "create", "web1.t"]);
    cluster.wait_for_exit(2);
    cluster.start(2);
    backup.wait().success();
    assert_eq!(list_backups(&cluster, "guest"), ["stopped"]);
}

#[test]
#[ignore = "needs QEMU"]
fn a_second_backup_of_a_running_guest_reads_only_the_changes() {
    require_qemu();
    let cluster = Cluster::with_one_node();
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    cluster.add_instance("web1.t", &["--no-nics"]).success();
    console::wait_for_output(&console::open(&cluster, 1, "web1.t", ""), "TICK");
    run(&cluster, "backup create web1.t").success();
    // The guest counts its boots on its disk.
    run(&cluster, "instance reboot -t soft web1.t").success();
    eventually("the guest has written", || (cluster.n_boots() == 2).then_some(()));
    let second = run(&cluster, "backup create web1.t");
    assert!(second.success().contains("read 0.0 MiB"), "{second}");
    run(&cluster, "backup restore -t file --no-start --from web1.t web2.t").success();
    assert!(read_disk(&cluster, "web2.t") == read_disk(&cluster, "web1.t"));
}

#[test]
fn the_backup_of_a_removed_instance_does_not_count_for_a_new_one_of_its_name() {
    let cluster = with_instance(1);
    let old = back_up(&cluster, "first");
    assert!(!run(&cluster, "backup catalog").to_string().contains("no backup here"));
    run(&cluster, "instance remove -f web1.t").success();
    run(&cluster, "instance add -t file -s 4M --no-install --no-nics -H fake web1.t").success();
    assert!(run(&cluster, "backup catalog").to_string().contains("no backup here: web1.t"));
    assert!(run(&cluster, "backup restore-disks -f web1.t").failure(1).contains("--from web1.t"));
    run(&cluster, "backup restore-disks -f --from web1.t web1.t").success();
    assert!(read_disk(&cluster, "web1.t") == old);
}
