//! Tests of the permissions of local users and of operator certificates.

use std::os::unix::fs::PermissionsExt;

use crate::fixture::{Cluster, LaunchOptions, is_root};

/// The ID of an unprivileged user and group: `nobody` and `nogroup` on Debian.
const NOBODY: u32 = 65_534;

/// Lets other users traverse the test directory.
fn open_test_dir(cluster: &Cluster) {
    let mode = PermissionsExt::from_mode(0o711);
    std::fs::set_permissions(cluster.dir.path(), mode).expect("our directory");
}

fn launch_with_groups(admin: &str, reader: &str) -> LaunchOptions {
    let args = ["--admin-group", admin, "--reader-group", reader].map(str::to_owned).to_vec();
    LaunchOptions { args, ..LaunchOptions::default() }
}

// covers: C210
#[test]
fn the_daemons_own_user_needs_no_certificate() {
    let cluster = Cluster::with_one_node();
    let state_dir = &cluster.node(1).state_dir;
    for file in ["admin.pem", "reader.pem"] {
        std::fs::remove_file(state_dir.join(file)).expect("it was made");
    }
    cluster.gantry(&["debug", "delay", "0.01"]).success();
    let mode = std::fs::metadata(state_dir).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o700, "only the owner has access");
    // Use another directory, because the daemon recreates missing certificates in its own.
    let address = &cluster.node(1).address;
    let empty_dir = cluster.dir.join("none");
    let empty_dir = empty_dir.display().to_string();
    cluster.run(&["node", "list", "--state-dir", &empty_dir, "--endpoint", address]).failure(5);
}

// covers: C210
#[test]
#[ignore = "needs root"]
fn a_member_of_the_reader_group_has_read_only_access() {
    assert!(is_root(), "only root can run commands as somebody else");
    let mut cluster = Cluster::create();
    open_test_dir(&cluster);
    cluster.start_with(1, &launch_with_groups("gantry-no-such-group", "nogroup"));
    let listed = cluster.gantry_as(NOBODY, &["node", "list", "--no-headers", "-o", "name"]);
    assert_eq!(listed.success(), "node1.t\n");
    let refused = cluster.gantry_as(NOBODY, &["debug", "delay", "0.01"]);
    assert!(refused.failure(1).contains("the role reader does not allow"), "{refused}");
    let read = cluster.gantry_as(NOBODY, &["node", "list", "--endpoint", "127.0.0.1:9"]);
    assert!(read.failure(1).contains("Permission denied"), "the reader can open the files: {read}");
}

// covers: C210
#[test]
#[ignore = "needs root"]
fn a_member_of_the_admin_group_may_do_everything() {
    assert!(is_root(), "only root can run commands as somebody else");
    let mut cluster = Cluster::create();
    open_test_dir(&cluster);
    cluster.start_with(1, &launch_with_groups("nogroup", "gantry-no-such-group"));
    cluster.gantry_as(NOBODY, &["debug", "delay", "0.01"]).success();
}

// covers: C210 C213
#[test]
#[ignore = "needs root"]
fn other_users_are_told_which_group_they_need() {
    assert!(is_root(), "only root can run commands as somebody else");
    let mut cluster = Cluster::create();
    open_test_dir(&cluster);
    cluster.start_with(1, &launch_with_groups("root", "gantry-no-such-group"));
    let refused = cluster.gantry_as(NOBODY, &["node", "list"]);
    let text = refused.failure(1);
    for fragment in ["don't have permissions to connect", "user nobody", "in group root"] {
        assert!(text.contains(fragment), "{refused}");
    }
}

#[test]
fn a_reader_certificate_allows_remote_queries_until_the_ca_is_replaced() {
    let cluster = Cluster::with_one_node();
    let out = cluster.dir.join("reader");
    let address = cluster.node(1).address.clone();
    let dir = out.display().to_string();
    let issue = ["cluster", "issue-certificate", "--role", "reader", "--out", &dir, "monitoring"];
    cluster.gantry(&issue).success();
    for file in ["reader.pem", "trust.pem"] {
        let mode = std::fs::metadata(out.join(file)).expect("written").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    let run_remotely = |args: &[&str]| {
        let mut all_args = args.to_vec();
        all_args.extend(["--state-dir", &dir, "--endpoint", &address]);
        cluster.run(&all_args)
    };
    run_remotely(&["node", "list"]).success();
    let refused = run_remotely(&["debug", "delay", "0.01"]);
    assert!(refused.failure(1).contains("the role reader does not allow"), "{refused}");
    let admin_dir = format!("{dir}-of-its-own");
    let another = run_remotely(&[
        "cluster",
        "issue-certificate",
        "--role",
        "admin",
        "--out",
        &admin_dir,
        "me",
    ]);
    assert!(another.failure(1).contains("the role reader does not allow"), "{another}");
    let log = cluster.node(1).daemon.as_ref().expect("it runs").stderr();
    let is_logged = log.lines().any(|line| {
        line.contains("an operator's certificate was issued") && line.contains("monitoring")
    });
    assert!(is_logged, "{log}");
    cluster.gantry(&["cluster", "renew-crypto", "--new-cluster-certificate", "--force"]).success();
    let stale = run_remotely(&["node", "list"]);
    assert!(!stale.is_success(), "{stale}");
}

#[test]
fn a_revoked_certificate_is_rejected_and_the_others_stay_valid() {
    let cluster = Cluster::with_one_node();
    let address = cluster.node(1).address.clone();
    let issue = |name: &str| {
        let dir = cluster.dir.join(name).display().to_string();
        let args = ["cluster", "issue-certificate", "--role", "admin", "--out", &dir, name];
        let id = cluster.run_json(&args)["id"].as_str().expect("an id").to_owned();
        (dir, id)
    };
    let [(stolen, id), (kept, _)] = ["stolen", "kept"].map(issue);
    let run_remotely = |dir: &str| {
        cluster.run(&["debug", "delay", "0.01", "--state-dir", dir, "--endpoint", &address])
    };
    run_remotely(&stolen).success();
    let mistyped: String = id.chars().rev().collect::<String>().replace('-', "");
    let unknown = cluster.gantry(&["cluster", "revoke-certificate", &mistyped]);
    assert!(unknown.failure(1).contains("has issued no certificate with id"), "{unknown}");
    cluster.gantry(&["cluster", "revoke-certificate", &id]).success();
    let list =
        cluster.gantry(&["cluster", "list-certificates", "--no-headers", "-o", "holder,revoked"]);
    assert_eq!(list.success(), "stolen Y\nkept   N\n");
    let refused = run_remotely(&stolen);
    assert!(refused.failure(1).contains("your certificate was revoked"), "{refused}");
    run_remotely(&kept).success();
    let node = cluster.run_json(&["node", "list", "-o", "uuid"]);
    let node = node[0]["uuid"].as_str().expect("an id");
    let refused = cluster.gantry(&["cluster", "revoke-certificate", node]);
    assert!(refused.failure(1).contains("renew-crypto"), "{refused}");
}
