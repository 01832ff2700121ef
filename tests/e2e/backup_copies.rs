//! Tests of repositories that hold copies. `cargo xtask lab s3` tests the object lock.

use crate::backup::{read_disk, run};
use crate::fixture::{Cluster, path_str};
use crate::repository::{back_up, with_instance};

/// Adds the repository `offsite` with the key of `main`. `cluster` need not be `owner`.
fn add_offsite(cluster: &Cluster, owner: &Cluster, options: &str) {
    let [key, location] = ["main.key", "offsite"].map(|name| owner.dir.join(name));
    let (key, location) = (path_str(&key), path_str(&location));
    cluster.run_line(&format!("repository add --key-file {key}{options} offsite {location}"));
}

fn list_ids(cluster: &Cluster, repository: &str) -> Vec<String> {
    let line = format!("backup catalog --repository {repository} --no-headers -o id web1.t");
    cluster.run_line(&line).lines().map(str::to_owned).collect()
}

#[test]
fn another_cluster_restores_from_the_copy_when_the_original_is_gone() {
    let cluster = with_instance(1);
    let versions = ["first", "second"].map(|text| back_up(&cluster, text));
    add_offsite(&cluster, &cluster, " --copy-of main");
    cluster.run_line("backup copy offsite");
    std::fs::remove_dir_all(cluster.dir.join("main")).expect("removed");

    let other = Cluster::with_nodes(1);
    add_offsite(&other, &cluster, "");
    let first = list_ids(&other, "offsite").remove(0);
    let restore = "backup restore -t file -n node1.t --no-start";
    other.run_line(&format!("{restore} --from web1.t --backup {first} web2.t"));
    other.run_line(&format!("{restore} web1.t"));
    assert!(["web2.t", "web1.t"].map(|name| read_disk(&other, name)) == versions);
}

#[test]
fn a_backup_that_the_original_loses_stays_in_the_copy() {
    let cluster = with_instance(1);
    add_offsite(&cluster, &cluster, " --copy-of main");
    for text in ["first", "second"] {
        back_up(&cluster, text);
    }
    cluster.run_line("backup copy offsite");
    let ids = list_ids(&cluster, "main");
    cluster.run_line(&format!("backup forget -f --repository main {}", ids[0]));
    cluster.run_line("backup copy offsite");
    assert_eq!(list_ids(&cluster, "offsite"), ids);
}

#[test]
fn a_directory_refuses_an_object_lock() {
    let cluster = with_instance(1);
    let refusal = run(&cluster, "repository modify --lock-days 7 main");
    assert!(refusal.failure(1).contains("lock_days"), "{refusal}");
}

#[test]
fn two_repositories_cannot_be_copies_of_each_other() {
    let cluster = with_instance(1);
    add_offsite(&cluster, &cluster, " --copy-of main");
    let refusal = run(&cluster, "repository modify --copy-of offsite main");
    assert!(refusal.failure(1).contains("not a copy of this one"), "{refusal}");
}
