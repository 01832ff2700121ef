//! Everyday tasks in `gantry`'s own dialect, against real daemons.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::pty::{posix_openpt, ptsname_r, unlockpt};

use crate::fixture::{Cluster, GANTRY, Output, Program, eventually, path_str};

fn start(cluster: &Cluster, line: &str, stdin: Option<&Path>) -> Program {
    let argv: Vec<OsString> = [GANTRY].into_iter().chain(line.split(' ')).map(Into::into).collect();
    let env = [
        ("GANTRY_DIALECT", "gantry".to_owned()),
        ("GANTRY_STATE_DIR", path_str(&cluster.node(1).state_dir).to_owned()),
    ];
    Program::start(&cluster.dir, &argv, &env, stdin)
}

pub(crate) fn try_run(cluster: &Cluster, line: &str) -> Output {
    start(cluster, line, None).wait()
}

/// Returns the output, with one space between columns.
pub(crate) fn run(cluster: &Cluster, line: &str) -> String {
    let output = try_run(cluster, line);
    let squeeze = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    output.success().lines().map(squeeze).collect::<Vec<_>>().join("\n")
}

fn create(cluster: &Cluster, name: &str, options: &str) {
    let usual = "-H fake --node node1 --no-nics --memory 64M --disk 4M";
    run(cluster, &format!("instance create {name} {usual} {options}"));
}

#[test]
fn lists_have_words_and_units_and_filters_take_the_same_words() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web", "--storage fake -o noop --cpus 2 --tags shop,eu");
    create(&cluster, "db", "--storage fake -o noop --no-start");
    let expected = "NAME STATUS NODE CPUS MEMORY DISK ADDRESSES OS\n\
                    db stopped node1.t 1 64 MiB 4 MiB - noop\n\
                    web running node1.t 2 64 MiB 4 MiB - noop";
    assert_eq!(run(&cluster, "vm ls"), expected);
    let names = |selection| run(&cluster, &format!("list --no-headers -o name {selection}"));
    assert_eq!(names("--status stopped"), "db");
    assert_eq!(names("status==\"stopped\""), "db");
    assert_eq!(names("--node node1 --tag eu cpus>1"), "web");
    run(&cluster, "instance start --filter status==\"stopped\" --yes");
    assert_eq!(names("--status running"), "db\nweb");
}

#[test]
fn no_list_and_no_details_look_like_python() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web", "--storage fake -o noop --no-start");
    for line in ["project create shop", "user create ann --no-password", "network add lan"] {
        run(&cluster, line);
    }
    let lists = "instance node group network job storage project user image repository";
    let lists = lists.split(' ').map(|noun| format!("{noun} list -o all"));
    let details = "cluster show,node show,group show,network show,instance show web --full,\
                   project show shop,user show ann,job show 1,job show 1 --full,node show --full";
    for line in lists.chain(details.split(',').map(str::to_owned)) {
        let output = run(&cluster, &line);
        for word in ["None", "True", "False", "['", "{'", "ADMIN_"] {
            assert!(!output.contains(word), "{line} prints {word}:\n{output}");
        }
    }
}

#[test]
fn migrate_moves_an_instance_whatever_its_state_and_its_disks() {
    let cluster = Cluster::with_nodes(2).share_fake_backends();
    create(&cluster, "local", "--storage fake -o noop");
    create(&cluster, "local-off", "--storage fake -o noop --no-start");
    create(&cluster, "shared", "--storage sharedfile --no-install");
    create(&cluster, "shared-off", "--storage sharedfile --no-install --no-start");
    run(&cluster, "start shared");
    let refused = try_run(&cluster, "migrate local");
    assert!(refused.failure(1).contains("`gantry instance migrate local NODE`"), "{refused}");
    for line in ["local node2", "local-off --target node2", "shared", "shared-off node2"] {
        run(&cluster, &format!("instance migrate {line}"));
    }
    let places = run(&cluster, "instance list --no-headers -o node,status");
    assert_eq!(places, "node2.t running\nnode2.t stopped\nnode2.t running\nnode2.t stopped");
}

#[test]
fn an_interface_gets_an_address_of_its_network() {
    let cluster = Cluster::with_nodes(1);
    for (name, subnet) in [("lan", "192.0.2.0/24"), ("dmz", "198.51.100.0/24")] {
        run(&cluster, &format!("network add {name} --network {subnet}"));
        run(&cluster, &format!("network connect {name} -N mode=routed,link=main"));
    }
    let create = "instance create web -H fake --storage diskless -o noop --no-install --network";
    let refused = try_run(&cluster, &format!("{create} lam"));
    assert!(refused.failure(1).contains("hint: did you mean 'lan'?"), "{refused}");
    run(&cluster, &format!("{create} lan"));
    run(&cluster, "instance set web --add-network dmz,ip=198.51.100.7");
    let details = run(&cluster, "instance show web");
    assert!(details.contains("Interface 0: 192.0.2.1, network lan"), "{details}");
    assert!(details.contains("Interface 1: 198.51.100.7, network dmz"), "{details}");
}

#[test]
fn status_counts_everything_and_names_the_fix_in_its_own_dialect() {
    let cluster = Cluster::with_nodes(2);
    create(&cluster, "web", "--storage fake -o noop");
    create(&cluster, "db", "--storage fake -o noop --no-start");
    run(&cluster, "cluster watcher pause 1h");
    run(&cluster, "instance stop web --no-remember");
    run(&cluster, "debug delay --submit 600");
    let status = eventually("the problem is reported", || {
        Some(run(&cluster, "status")).filter(|status| status.contains("error: web"))
    });
    for part in [
        "Nodes 2 in service",
        "Instances 1 failed, 1 stopped",
        "Backups none; `gantry repository create`",
        ": Wait 600",
        "`gantry instance start web`",
    ] {
        assert!(status.contains(part), "{part} is not in:\n{status}");
    }
}

#[test]
fn a_selection_that_looks_like_another_one_is_refused() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web", "--storage fake -o noop --tags prod");
    create(&cluster, "db", "--storage fake -o noop");
    for (line, error) in [
        ("set db --tags prod --cpus 3 --yes", "db is an instance, but --tags selects"),
        ("stop db --tags prod --yes", "db is an instance, but --tags selects"),
        ("stop --filter status!=\"runing\" --yes", "there is no status \"runing\""),
        ("stop --filter status!*\"stop*\" --yes", "a pattern does not work for status"),
    ] {
        let refused = try_run(&cluster, line);
        assert!(refused.failure(1).contains(error), "{refused}");
    }
    assert_eq!(run(&cluster, "list --no-headers -o status,cpus"), "running 1\nrunning 1");
}

#[test]
fn showing_an_unknown_job_fails() {
    try_run(&Cluster::with_nodes(1), "job show 9999").failure(1);
}

#[test]
fn migrate_never_stops_a_guest() {
    let cluster = Cluster::with_nodes(2);
    create(&cluster, "local", "--storage fake -o noop --no-start");
    create(&cluster, "shared", "--storage sharedfile --no-install --no-start");
    for name in ["local", "shared"] {
        run(&cluster, &format!("start {name} --no-remember"));
        try_run(&cluster, &format!("migrate {name} node2")).failure(1);
    }
    let places = run(&cluster, "list --no-headers -o node,status");
    assert_eq!(places, ["node1.t unexpectedly running"; 2].join("\n"));
}

#[test]
fn migrate_never_stops_a_guest_that_an_earlier_job_starts() {
    let cluster = Cluster::with_nodes(2);
    create(&cluster, "local", "--storage fake -o noop --no-start");
    let pause = r#"filter create --action PAUSE --predicates [["jobid",[">","id","watermark"]]]"#;
    let filter = run(&cluster, pause);
    run(&cluster, "start local --submit");
    run(&cluster, "migrate local node2 --submit");
    run(&cluster, &format!("filter delete {filter} --yes"));
    let ends = eventually("both jobs have ended", || {
        let unfinished = run(&cluster, "job list --no-headers --pending --running");
        unfinished.is_empty().then(|| run(&cluster, "job list --no-headers --error -o task"))
    });
    assert_eq!(ends, "Move instance local");
    assert_eq!(run(&cluster, "list --no-headers -o node,status"), "node1.t running");
}

#[test]
fn a_plan_its_change_and_the_history_have_the_same_words() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web", "--storage fake -o noop --no-start");
    let change = "instance set web --memory 128M --add-disk 8M";
    for line in [&format!("{change} --plan"), change, "history web"] {
        let output = run(&cluster, line);
        for words in ["memory from 64 MiB to 128 MiB", "disk 1 (8 MiB) is added"] {
            assert!(output.contains(words), "{line} does not say {words}:\n{output}");
        }
        assert!(!output.contains("INSTANCE_") && !output.contains("gnt"), "{output}");
    }
}

#[test]
fn a_failed_job_is_listed_and_shown_in_plain_words() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web", "--storage fake -o noop --no-start");
    let reason = "the memory is 500 GiB, but must be from ";
    let refused = try_run(&cluster, "set web --memory 500G");
    assert!(refused.failure(1).starts_with(&format!("error: {reason}")), "{refused}");
    let listed = run(&cluster, "job list --error --no-headers -o id,task");
    let (job, task) = listed.split_once(' ').expect("two columns");
    assert_eq!(task, "Change instance web");
    assert!(run(&cluster, &format!("job show {job}")).contains(&format!("Error: {reason}")));
}

#[test]
fn several_instances_are_deleted_only_if_all_exist() {
    let cluster = Cluster::with_nodes(1);
    for name in ["a", "b", "c"] {
        create(&cluster, name, "--storage fake -o noop --no-start");
    }
    try_run(&cluster, "delete a d --yes").failure(1);
    run(&cluster, "delete a c --yes");
    assert_eq!(run(&cluster, "list --no-headers -o name"), "b");
}

#[test]
fn balance_moves_running_guests_only_after_a_yes() {
    let cluster = Cluster::with_nodes(2).share_fake_backends();
    for name in ["a", "b", "c", "d"] {
        create(&cluster, name, "--storage sharedfile --no-install");
        run(&cluster, &format!("start {name}"));
    }
    let moved = || run(&cluster, "list --no-headers -o status --node node2");
    assert!(run(&cluster, "cluster balance --plan").contains(" node1.t node2.t"));
    try_run(&cluster, "cluster balance").failure(1);
    assert_eq!(moved(), "");
    run(&cluster, "cluster balance --yes");
    assert_eq!(moved(), "running\nrunning");
}

#[test]
fn a_node_and_a_snapshot_are_shown_by_what_matters() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web", "--storage file --no-install --no-start");
    let node = run(&cluster, "node show node1");
    assert!(node.contains("Status: in service") && node.contains("Instances: web"), "{node}");
    run(&cluster, "snapshot create web old");
    assert!(run(&cluster, "snapshot show web old").contains("Guest: was stopped"));
    let unknown = try_run(&cluster, "snapshot show web new");
    assert!(unknown.failure(1).contains("`gantry snapshot list web`"), "{unknown}");
}

#[test]
fn a_deletion_without_a_question_needs_the_full_name() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web.prod", "--storage fake -o noop --no-start");
    let refused = try_run(&cluster, "delete web --yes");
    assert!(refused.failure(1).contains("needs the full name, web.prod"), "{refused}");
}

#[test]
fn a_yes_does_not_count_for_the_next_instance_with_that_name() {
    let cluster = Cluster::with_nodes(1);
    for name in ["web", "web.prod"] {
        create(&cluster, name, "--storage fake -o noop --no-start");
    }
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let mut terminal = posix_openpt(flags).expect("a terminal");
    unlockpt(&terminal).expect("unlocked");
    let input = ptsname_r(&terminal).expect("its name");
    let asking = start(&cluster, "delete web", Some(Path::new(&input)));
    eventually("the question is asked", || asking.stderr().contains("Continue?").then_some(()));
    run(&cluster, "delete web --yes");
    terminal.write_all(b"y\n").expect("typed");
    let refused = asking.wait();
    assert!(refused.failure(1).contains("now means another instance"), "{refused}");
    assert_eq!(run(&cluster, "list --no-headers -o name"), "web.prod");
}

#[test]
fn a_plan_says_that_a_running_guest_needs_a_restart() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web", "--storage fake -o noop");
    assert!(run(&cluster, "set web --cpus 2 --plan").contains("needs a restart"));
    assert!(!run(&cluster, "set web --notes hello --plan").contains("needs a restart"));
}

#[test]
fn an_error_cannot_control_the_terminal() {
    let cluster = Cluster::with_nodes(1);
    create(&cluster, "web", "--storage fake -o noop --no-start");
    let no_snapshot = try_run(&cluster, "snapshot show web \u{1b}[31m");
    assert!(no_snapshot.failure(1).contains("no snapshot \\u{1b}[31m"), "{no_snapshot}");
}

#[test]
fn a_storage_is_attached_only_if_every_node_can_use_it() {
    let cluster = Cluster::with_nodes(2);
    cluster.run_line("cluster modify --enabled-disk-templates file");
    let refusal = try_run(&cluster, "storage attach zfs pool=missing --default");
    assert!(refusal.failure(1).contains("node1.t, node2.t: ZFS pool missing"), "{refusal}");

    run(&cluster, "storage attach sharedfile --default");
    run(&cluster, "storage attach diskless");
    let info = cluster.run_line("cluster info");
    assert!(info.contains("enabled disk templates: sharedfile, file, diskless\n"), "{info}");
    assert_eq!(run(&cluster, "storage list --no-headers -o type node1"), "file\nsharedfile");
}
