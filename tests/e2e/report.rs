//! Tests of `gantry report`.

use serde_json::Value;

use crate::fixture::Cluster;
use crate::repository::add_repository;
use crate::tools::write_script;

#[test]
fn a_report_has_versions_and_failed_jobs_but_no_secret_and_no_name() {
    let cluster = Cluster::with_nodes(2);
    add_repository(&cluster, "main", &cluster.dir.join("main"));
    let key = std::fs::read_to_string(cluster.dir.join("main.key")).expect("the key");
    cluster.run_line(
        "instance add -t diskless -H fake -o noop --no-nics -O password=public-secret \
         --os-parameters-private word=private-secret --notes=noted-secret \
         --tags=tagged-secret payroll.t",
    );
    let download =
        ["image", "add", "--no-verify", "--name=x", "http://127.0.0.1:1/?token=url-secret"];
    cluster.gantry(&[&download[..], &["--submit"]].concat()).success();
    cluster.gantry(&["instance", "remove-tags", "payroll.t", "absent-secret"]).failure(1);
    let refused = "instance add -t diskless -H fake -o noop -n absent.t payroll-db.t";
    cluster.gantry(&Vec::from_iter(refused.split(' '))).failure(1);
    cluster.gantry(&["instance", "grow-disk", "payroll.t", "0", "1M"]).failure(1);

    let text = cluster.run_line("report");

    for hidden in ["-secret", "payroll", "node2.t", "cluster.t", key.trim(), "PRIVATE KEY"] {
        assert!(!text.contains(hidden), "{hidden} in {text}");
    }
    let report: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(report["nodes"][1]["system"]["versions"]["gantry"], env!("CARGO_PKG_VERSION"));
    assert_eq!(report["jobs"][0]["ops"][0]["summary"], "INSTANCE_GROW_DISK(instance1.example.com)");
}

#[test]
fn the_output_of_a_script_is_only_in_a_report_that_asks_for_it() {
    let cluster = Cluster::with_one_node();
    let hook = cluster.node(1).state_dir.join("hooks/instance-add-pre.d/10-refuse");
    write_script(&hook, "echo printed-by-the-hook; exit 1");
    let add = "instance add -t diskless -H fake -o noop --no-nics web1.t";
    cluster.gantry(&Vec::from_iter(add.split(' '))).failure(1);

    assert!(!cluster.run_line("report").contains("printed-by-the-hook"));
    assert!(cluster.run_line("report --keep-output").contains("printed-by-the-hook"));
}

#[test]
fn without_a_daemon_a_report_has_the_configuration_and_says_what_it_lacks() {
    let mut cluster = Cluster::with_one_node();
    cluster.stop(1);

    let report: Value = serde_json::from_str(&cluster.run_line("report")).expect("JSON");

    assert_eq!(report["configuration"]["cluster"]["name"], "cluster1.example.com");
    assert!(report["unavailable"].to_string().contains("cluster: "), "{report:#}");
}

#[test]
fn a_report_does_not_replace_a_link() {
    let cluster = Cluster::with_one_node();
    let link = cluster.dir.join("stdout");
    std::os::unix::fs::symlink("/dev/null", &link).expect("a link");

    cluster.gantry(&["report", link.to_str().expect("UTF-8")]).failure(1);

    assert!(link.is_symlink());
}
