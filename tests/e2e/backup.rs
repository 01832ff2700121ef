//! Tests of exports and imports between real daemons. The lab tests cover exports from snapshots,
//! and the lab `exchange` covers the exchange with a real Ganeti.

use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::PathBuf;

use crate::fixture::{Cluster, Output, Program, eventually};

const ADD: &str = "instance add -t file -s 4M --no-start -H fake -n node1.t web1.t";

pub(crate) fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.gantry(&line.split(' ').collect::<Vec<_>>())
}

/// Defines the OS `tiny` with these export and import scripts on the first `n_nodes` nodes.
fn define_os(cluster: &Cluster, n_nodes: usize, export: &str, import: &str) {
    for node in 1..=n_nodes {
        let dir = cluster.node(node).state_dir.join("os/tiny");
        std::fs::create_dir_all(&dir).expect("made");
        std::fs::write(dir.join("ganeti_api_version"), "10\n").expect("written");
        let rename = "echo from $OLD_INSTANCE_NAME to $INSTANCE_NAME";
        for (name, text) in
            [("create", ""), ("rename", rename), ("export", export), ("import", import)]
        {
            std::fs::write(dir.join(name), format!("#!/bin/sh -e\n{text}\n")).expect("written");
            std::fs::set_permissions(dir.join(name), std::fs::Permissions::from_mode(0o755))
                .expect("set");
        }
    }
}

pub(crate) fn disk_path(cluster: &Cluster, instance: &str) -> PathBuf {
    let mut files = cluster.list_disk_files().into_iter();
    files.find(|path| path.to_string_lossy().contains(instance)).expect("a disk")
}

pub(crate) fn read_disk(cluster: &Cluster, instance: &str) -> Vec<u8> {
    std::fs::read(disk_path(cluster, instance)).expect("reads")
}

/// Adds `web1.t`, and returns the content of its disk.
pub(crate) fn add_instance(cluster: &Cluster, options: &str) -> Vec<u8> {
    run(cluster, &format!("{ADD} {options}")).success();
    let disk =
        std::fs::File::options().write(true).open(disk_path(cluster, "web1.t")).expect("opens");
    let data: Vec<u8> =
        (0..1_500_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    disk.write_all_at(&data, 1 << 20).expect("written");
    read_disk(cluster, "web1.t")
}

fn list_exports(cluster: &Cluster) -> String {
    run(cluster, "backup list --no-headers --separator=:").success().to_owned()
}

fn export_dir(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.node(node).state_dir.join("export")
}

// covers: S72 S75 S76 S77 C1 C3 C4 C5 O60 O61 O104 X57 X203
#[test]
fn export_and_import_keep_the_disk_and_the_parameters() {
    let cluster = Cluster::with_nodes(2);
    let data = add_instance(&cluster, "--no-install -B vcpus=3 --tags a,b");
    run(&cluster, "backup export -n node1.t web1.t").success();
    run(&cluster, "backup export -n node2.t --transport-compression gzip web1.t").success();
    assert_eq!(list_exports(&cluster), "node2.t:web1.t\n");
    let import = "backup import -t file --src-dir web1.t";
    assert!(run(&cluster, &format!("{import} web2.t")).failure(1).contains("already in use"));
    for (name, node) in [("web2.t", 1), ("web3.t", 2)] {
        let options = format!("--net 0:mac=generate -B memory=256 -n node{node}.t {name}");
        run(&cluster, &format!("{import} {options}")).success();
        assert!(read_disk(&cluster, name) == data, "{name}");
    }
    let list = "instance list --no-headers --separator=: -o status,be/vcpus,be/maxmem,tags web2.t";
    assert_eq!(run(&cluster, list).success(), "running:3:256:a,b\n");
    run(&cluster, "backup remove web1.t").success();
    assert_eq!(list_exports(&cluster), "");
}

#[test]
fn nodes_that_share_their_directory_keep_the_new_export() {
    let cluster = Cluster::with_nodes(2);
    add_instance(&cluster, "--no-install --no-nics");
    run(&cluster, "backup export -n node1.t web1.t").success();
    std::os::unix::fs::symlink(export_dir(&cluster, 1), export_dir(&cluster, 2)).expect("linked");
    run(&cluster, "backup export -n node1.t --remove-instance -f web1.t").success();
    assert_eq!(list_exports(&cluster), "node1.t:web1.t\nnode2.t:web1.t\n");
}

// covers: X76
#[test]
fn the_scripts_of_the_os_write_and_read_the_dump() {
    let cluster = Cluster::with_nodes(2);
    let export = r#"echo 1 >&$EXP_SIZE_FD; echo "disk $EXPORT_INDEX"; cat "$EXPORT_DEVICE""#;
    let import = r#"read line; [ "$line" = "disk $IMPORT_INDEX" ]; cat 1<>"$IMPORT_DEVICE""#;
    define_os(&cluster, 2, export, import);
    let data = add_instance(&cluster, "-o tiny --no-nics");
    run(&cluster, "backup export -n node2.t --remove-instance -f web1.t").success();
    let imported = run(&cluster, "backup import -t file -n node1.t --src-dir web1.t web2.t");
    assert!(imported.success().contains("from web1.t to web2.t"));
    assert!(read_disk(&cluster, "web2.t") == data && cluster.list_disk_files().len() == 1);
}

#[test]
fn private_parameters_are_exported_only_on_request() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, "echo dump", r#"printf %s "$OSP_KEY" 1<>"$IMPORT_DEVICE""#);
    run(&cluster, "os modify -O key=usual tiny").success();
    add_instance(&cluster, "-o tiny --no-nics --os-parameters-private key=sesame");
    let config = || std::fs::read_to_string(export_dir(&cluster, 1).join("web1.t/config.ini"));
    assert!(run(&cluster, "backup export -n node1.t web1.t").success().contains("lacks"));
    assert!(!config().expect("reads").contains("sesame"));
    run(&cluster, "backup export -n node1.t --include-private web1.t").success();
    run(&cluster, "backup import -t file --src-dir web1.t web2.t").success();
    assert!(read_disk(&cluster, "web2.t").starts_with(b"sesame"));
    assert!(
        cluster
            .list_jobs()
            .iter()
            .all(|job| !cluster.query_job(job.0).to_string().contains("sesame"))
    );
}

#[test]
fn a_running_guest_without_snapshots_needs_long_sleep_and_runs_afterwards() {
    let cluster = Cluster::with_one_node();
    add_instance(&cluster, "--no-install --no-nics");
    run(&cluster, "instance startup web1.t").success();
    for options in ["web1.t", "--noshutdown web1.t"] {
        let refused = run(&cluster, &format!("backup export -n node1.t {options}"));
        assert!(refused.failure(1).contains("--long-sleep"));
    }
    run(&cluster, "backup export -n node1.t --long-sleep web1.t").success();
    assert_eq!(run(&cluster, "instance list --no-headers -o status").success().trim(), "running");
}

#[test]
fn a_failed_import_leaves_no_instance() {
    let cluster = Cluster::with_nodes(2);
    define_os(&cluster, 2, r#"cat "$EXPORT_DEVICE""#, "");
    add_instance(&cluster, "-o tiny --no-nics");
    run(&cluster, "instance grow-disk --ignore-ipolicy web1.t 0 4M").success();
    run(&cluster, "backup export -n node2.t web1.t").success();
    let import = || run(&cluster, "backup import -t file -n node1.t --src-dir web1.t web2.t");
    assert!(import().failure(1).contains("did not read the whole dump"));
    let files = std::fs::read_dir(export_dir(&cluster, 2).join("web1.t")).expect("lists").flatten();
    let mut dumps = files.map(|entry| entry.path()).filter(|path| path.extension().is_none());
    let dump = dumps.next().expect("one");
    let small =
        run(&cluster, "backup import -t file -s 4M --ignore-ipolicy --src-dir web1.t web2.t");
    assert!(small.failure(1).contains("its dump needs"));
    std::fs::write(&dump, "cut").expect("written");
    assert!(import().failure(1).contains("is damaged"));
    std::fs::remove_file(dump).expect("removed");
    assert!(import().failure(1).contains("has no dump"));
    assert_eq!((cluster.list_instances().len(), cluster.list_disk_files().len()), (1, 1));
}

/// Returns a cluster with an export, and the client of a second one that is half written. The
/// export script waits for the file `go`.
fn start_second_export() -> (Cluster, Program) {
    let cluster = Cluster::with_nodes(2);
    define_os(&cluster, 2, "echo first", "");
    add_instance(&cluster, "-o tiny --no-nics");
    let export = ["backup", "export", "-n", "node2.t", "--remove-instance", "-f", "web1.t"];
    cluster.gantry(&[&export[..4], &export[6..]].concat()).success();
    let script =
        r#"cat "$EXPORT_DEVICE"; : >half; until [ -e go ]; do sleep 0.05; done; exit $(cat go)"#;
    define_os(&cluster, 2, script, "");
    let client = cluster.spawn(1, &export);
    let os = cluster.node(1).state_dir.join("os/tiny");
    eventually("the script runs", || os.join("half").exists().then_some(()));
    (cluster, client)
}

/// Calls `interrupt` while a second export is half written, and returns the export's error message.
fn interrupt_export(interrupt: fn(&mut Cluster)) -> String {
    let (mut cluster, client) = start_second_export();
    interrupt(&mut cluster);
    let message = client.wait().failure(1).to_owned();
    assert_eq!(
        (list_exports(&cluster).as_str(), cluster.list_instances().len()),
        ("node2.t:web1.t\n", 1)
    );
    let mut files =
        std::fs::read_dir(export_dir(&cluster, 2).join("web1.t")).expect("lists").flatten();
    assert!(files.any(|file| std::fs::read(file.path()).is_ok_and(|bytes| bytes == b"first\n")));
    assert!(!export_dir(&cluster, 2).join(".new/web1.t").exists());
    message
}

fn end_script(cluster: &Cluster, code: &str) {
    let go = cluster.node(1).state_dir.join("os/tiny/go");
    gantry_host::fs::durable::write(&go, code.as_bytes()).expect("written");
}

#[test]
fn an_export_whose_script_fails_leaves_the_previous_one() {
    assert!(interrupt_export(|cluster| end_script(cluster, "3")).contains("script export"));
}

#[test]
fn an_export_that_is_canceled_leaves_the_previous_one() {
    let message = interrupt_export(|cluster| {
        let job = cluster.list_jobs().last().expect("one").0;
        run(cluster, &format!("job cancel {job}")).success();
    });
    assert!(message.contains("canceled"), "{message}");
}

#[test]
fn an_export_whose_source_dies_leaves_the_previous_one() {
    interrupt_export(|cluster| {
        cluster.kill(1);
        cluster.start(1);
    });
}

#[test]
fn an_export_continues_after_a_restart_of_its_target() {
    let (mut cluster, client) = start_second_export();
    let data = read_disk(&cluster, "web1.t");
    cluster.kill(2);
    cluster.start(2);
    end_script(&cluster, "0");
    client.wait().success();
    let mut files =
        std::fs::read_dir(export_dir(&cluster, 2).join("web1.t")).expect("lists").flatten();
    assert!(files.any(|file| std::fs::read(file.path()).is_ok_and(|bytes| bytes == data)));
}

/// Runs `backup move` with these options from the cluster `old` to the cluster `new`.
fn move_to_cluster(old: &Cluster, new: &Cluster, options: &str) -> Output {
    let dir = new.disk_dir().with_file_name("certificate");
    if !dir.exists() {
        let issue = format!("cluster issue-certificate --role admin --out {} old", dir.display());
        run(new, &issue).success();
    }
    let to = format!("--to {} --to-endpoint {}", dir.display(), new.node(1).address);
    run(old, &format!("backup move -f {to} --dest-disk-template file {options}"))
}

// covers: O59 O105 X206 C257
#[test]
fn an_instance_moves_to_another_cluster() {
    let old = Cluster::with_one_node();
    let new = Cluster::with_nodes(2);
    let data =
        add_instance(&old, "--no-install -o tiny -B vcpus=3 --os-parameters-private key=sesame");
    run(&old, "instance startup web1.t").success();
    move_to_cluster(&old, &new, "--dest-primary-node node2.t --compress gzip web1").success();
    assert!(read_disk(&new, "web1.t") == data);
    let list = "instance list --no-headers --separator=: -o status,be/vcpus,os,pnode";
    assert_eq!(run(&new, list).success(), "running:3:tiny:node2.t\n");
    assert!(old.list_instances().is_empty() && old.list_disk_files().is_empty());
    run(&new, "backup export --raw --include-private --long-sleep -n node1.t web1.t").success();
    let config = std::fs::read_to_string(export_dir(&new, 1).join("web1.t/config.ini"));
    assert!(config.expect("reads").contains("key = sesame"));
    for cluster in [&old, &new] {
        let jobs = cluster.list_jobs().into_iter().map(|(id, _)| cluster.query_job(id).to_string());
        let secret = r#""secret":""#;
        let job_details: String =
            jobs.collect::<String>().replace(&format!("{secret}<redacted>"), "");
        assert!(!job_details.contains(secret) && !job_details.contains("sesame"), "{job_details}");
    }
}

#[test]
fn a_guest_that_the_other_cluster_could_not_start_is_not_stopped() {
    let old = Cluster::with_one_node();
    let new = Cluster::with_one_node();
    add_instance(&old, "--no-install");
    run(&old, "instance startup web1.t").success();
    let refused = move_to_cluster(&old, &new, "--ignore-ipolicy -B memory=100T web1.t");
    assert!(refused.failure(1).contains("memory") && refused.failure(1).contains("not touched"));
    assert!(!run(&old, "job list").success().contains("SHUTDOWN"));
}

#[test]
fn an_instance_whose_copy_fails_runs_again() {
    let old = Cluster::with_one_node();
    let new = Cluster::with_one_node();
    add_instance(&old, "--no-install");
    run(&old, "instance startup web1.t").success();
    std::fs::remove_file(disk_path(&old, "web1.t")).expect("removed");
    let refused = move_to_cluster(&old, &new, "web1.t");
    assert!(refused.failure(1).contains("instance web1.t stays here"));
    assert!(run(&old, "job list").success().matches("INSTANCE_STARTUP").count() == 2);
    assert!(new.list_instances().is_empty() && new.list_disk_files().is_empty());
}

#[test]
#[ignore = "needs qemu-img"]
fn an_export_survives_a_round_trip_through_an_ova() {
    let cluster = Cluster::with_one_node();
    let data = add_instance(&cluster, "--no-install -B vcpus=3");
    run(&cluster, "backup export -n node1.t --remove-instance -f web1.t").success();
    let from = export_dir(&cluster, 1).join("web1.t/config.ini");
    let to = cluster.disk_dir().join("..");
    let pack = format!("ovf export --ova -f vmdk --output-dir {} {}", to.display(), from.display());
    let package = run(&cluster, &pack).success().trim().to_owned();
    run(&cluster, &format!("ovf import -n web2.t {package}")).success();
    run(&cluster, "backup import -t file web2.t").success();
    assert!(read_disk(&cluster, "web2.t") == data);
}

#[test]
fn an_instance_is_not_removed_after_an_empty_dump() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, "", "");
    let data = add_instance(&cluster, "-o tiny");
    let refused = run(&cluster, "backup export -f --remove-instance -n node1.t web1.t");
    assert!(refused.failure(1).contains("wrote nothing"), "{refused}");
    assert!(read_disk(&cluster, "web1.t") == data && !list_exports(&cluster).contains("web1.t"));
}
