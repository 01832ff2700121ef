//! Tests of OS definitions with real scripts. `cargo xtask lab os` runs Debian's definitions.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::fixture::{Cluster, Output, eventually};

const ADD: &str = "instance add -t file -s 4M --no-start --no-nics -H fake web1.t";

/// A script that writes its environment to the disk, between two markers.
const RECORD_ENV: &str =
    r#"{ echo BEGIN; env; echo END; } | dd of="$DISK_0_PATH" conv=notrunc status=none"#;

/// Defines the OS `tiny` on a node. Its `verify` only accepts ext4.
fn define_os(cluster: &Cluster, node: usize, create: &str) -> PathBuf {
    let dir = cluster.node(node).state_dir.join("os/tiny");
    std::fs::create_dir_all(&dir).expect("made");
    let verify = r#"[ "$1 ${OSP_FS_TYPE:-ext4}" = "parameters ext4" ] || ! echo only ext4"#;
    let scripts = [("create", create), ("rename", RECORD_ENV), ("verify", verify)];
    for (name, text) in scripts.into_iter().chain([("import", ""), ("export", "")]) {
        std::fs::write(dir.join(name), format!("#!/bin/sh\n{text}\n")).expect("written");
        std::fs::set_permissions(dir.join(name), std::fs::Permissions::from_mode(0o755))
            .expect("set");
    }
    for (name, text) in [
        ("ganeti_api_version", "5\n20\n"),
        ("variants.list", "# sizes\nsmall\n\nbig\n"),
        ("parameters.list", "fs-type the file system\nkey\nword  a password\n"),
    ] {
        std::fs::write(dir.join(name), text).expect("written");
    }
    dir
}

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.gantry(&line.split(' ').collect::<Vec<_>>())
}

fn add_instance(cluster: &Cluster, options: &str) -> Output {
    run(cluster, &format!("{ADD} {options}"))
}

#[test]
fn hypervisor_parameters_come_from_the_instance_its_variant_its_os_or_the_cluster() {
    let cluster = Cluster::with_nodes(1);
    let add = "instance add -t diskless --no-start --no-install --no-nics -H kvm";
    run(&cluster, "cluster modify --enabled-hypervisors fake,kvm").success();
    run(&cluster, "os modify -H kvm:root_path=/dev/os tiny").success();
    run(&cluster, "os modify -H kvm:root_path=/dev/big tiny+big").success();
    for options in [
        " -o other a.t",
        " -o tiny+small b.t",
        " -o tiny+big c.t",
        ":root_path=/dev/own -o tiny+big d.t",
    ] {
        run(&cluster, &format!("{add}{options}")).success();
    }
    let root_paths =
        || run(&cluster, "instance list --no-headers -o hv/root_path").success().replace('\n', " ");
    assert_eq!(root_paths(), "/dev/vda1 /dev/os /dev/big /dev/own ");
    run(&cluster, "os modify -H kvm:root_path=default tiny+big").success();
    assert_eq!(root_paths(), "/dev/vda1 /dev/os /dev/os /dev/own ");
    assert!(
        run(&cluster, "os modify -H kvm:firmware=uefi,machine_version=q35 tiny")
            .failure(1)
            .contains("instance")
    );
}

#[test]
fn a_file_that_a_script_truncates_gets_its_size_back() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, r#"echo system >"$DISK_0_PATH""#);
    add_instance(&cluster, "-o tiny+small").success();
    let disk = std::fs::read(cluster.list_disk_files().first().expect("a disk")).expect("reads");
    assert!(disk.starts_with(b"system"));
    assert_eq!(disk.len(), 4 << 20);
}

fn assert_script_env(cluster: &Cluster, variables: &[&str]) {
    let disk = std::fs::read(cluster.list_disk_files().first().expect("a disk")).expect("reads");
    let disk = String::from_utf8_lossy(&disk);
    let recorded: Vec<_> = disk.lines().take_while(|line| *line != "END").collect();
    for variable in variables {
        assert!(recorded.contains(variable), "no {variable} in {recorded:#?}");
    }
}

fn is_in_any_file(dir: &Path, text: &[u8]) -> bool {
    std::fs::read_dir(dir).expect("lists").flatten().any(|entry| match entry.path() {
        path if path.is_dir() => is_in_any_file(&path, text),
        path if !path.is_file() => false,
        path => std::fs::read(path)
            .is_ok_and(|bytes| bytes.windows(text.len()).any(|window| window == text)),
    })
}

// covers: S47 X70 X72 X73 X75 X76 X78 X79 C69 O33
#[test]
fn scripts_install_reinstall_and_rename_with_ganetis_variables() {
    let cluster = Cluster::with_one_node();
    define_os(
        &cluster,
        1,
        &format!("{RECORD_ENV}; echo installed from $(cat variants.list | wc -l) lines"),
    );
    run(&cluster, "os modify -O key=shared,word=shared tiny").success();
    assert!(
        add_instance(&cluster, "-o tiny+big -O key=own")
            .success()
            .contains("installed from 4 lines")
    );
    let parameters = ["OSP_KEY=own", "OSP_WORD=shared"];
    assert_script_env(&cluster, &parameters);
    assert_script_env(
        &cluster,
        &["OS_API_VERSION=20", "OS_VARIANT=big", "DISK_COUNT=1", "DISK_0_SIZE=4"],
    );
    run(&cluster, "instance reinstall -f -o tiny+small web1.t").success();
    assert_script_env(&cluster, &["INSTANCE_REINSTALL=1", "INSTANCE_OS=tiny+small", parameters[0]]);
    run(&cluster, "instance rename web1.t web2.t").success();
    assert_script_env(&cluster, &["OLD_INSTANCE_NAME=web1.t", "INSTANCE_NAME=web2.t"]);
}

// covers: X73 X74 X77 P51
#[test]
fn options_that_the_os_definition_rejects_are_refused_and_leave_nothing() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, "echo no mirror >&2; exit 3");
    run(&cluster, "os modify --blacklisted yes tiny+small").success();
    for (options, message) in [
        ("-o other", "not in the search path"),
        ("-o ../os/tiny+big", "not in the search path"),
        ("-o tiny", "must include a variant"),
        ("-o tiny+huge", "small, big"),
        ("-o tiny+small", "not allowed"),
        ("-o tiny+big -O colour=red", "no parameter colour"),
        ("-o tiny+big -O fs-type=xfs", "only ext4"),
        ("-o tiny+huge --force-variant", "no mirror"),
    ] {
        let refused = add_instance(&cluster, options);
        assert!(refused.failure(1).contains(message), "{options}: {}", refused.failure(1));
    }
    assert!(cluster.list_disk_files().is_empty() && cluster.list_instances().is_empty());
}

// covers: X74 Q13
#[test]
fn a_secret_reaches_the_script_and_no_file_of_the_cluster() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, &format!("{RECORD_ENV}; echo the key is $OSP_KEY $OSP_WORD"));
    let hidden =
        "-o tiny+big --os-parameters-private key=sesame --os-parameters-secret word=hunter2";
    assert!(!add_instance(&cluster, hidden).success().contains("the key is"));
    assert_script_env(&cluster, &["OSP_KEY=sesame", "OSP_WORD=hunter2"]);
    assert!(
        !cluster
            .query_job(cluster.list_jobs().last().expect("one").0)
            .to_string()
            .contains("sesame")
    );
    assert!(is_in_any_file(&cluster.node(1).state_dir, b"tiny+big"), "the search finds text");
    assert!(!is_in_any_file(&cluster.node(1).state_dir, b"sesame"));
    assert!(!is_in_any_file(&cluster.node(1).state_dir, b"hunter2"));
}

/// Calls `interrupt` while the `create` script runs, and returns the job's error message.
fn interrupt_script(interrupt: fn(&mut Cluster)) -> String {
    let mut cluster = Cluster::with_one_node();
    let dir = define_os(&cluster, 1, "exec 9>>runs; flock 9; echo once >&9; sleep 600 & wait");
    let client = cluster.spawn(1, &format!("{ADD} -o tiny+big").split(' ').collect::<Vec<_>>());
    let runs = || std::fs::read_to_string(dir.join("runs")).unwrap_or_default();
    eventually("the script runs", || (runs() == "once\n").then_some(()));
    interrupt(&mut cluster);
    let message = client.wait().failure(1).to_owned();
    let lock = std::fs::File::open(dir.join("runs")).expect("opens");
    assert!(lock.try_lock().is_ok(), "all processes of the script have exited");
    assert_eq!((runs().as_str(), cluster.list_disk_files().len()), ("once\n", 0));
    message
}

#[test]
fn a_script_dies_with_its_daemon_and_is_not_run_again() {
    let message = interrupt_script(|cluster| {
        cluster.kill(1);
        cluster.start(1);
    });
    assert!(message.contains("was interrupted"), "{message}");
}

#[test]
fn a_script_ends_when_its_job_is_canceled() {
    let message = interrupt_script(|cluster| {
        let job = cluster.list_jobs().last().expect("one").0;
        run(cluster, &format!("job cancel {job}")).success();
    });
    assert!(message.contains("canceled"), "{message}");
}

// covers: S120 C127 C128 C129 C130 O57 X59 X71
#[test]
fn an_os_is_listed_if_it_works_on_all_nodes() {
    let cluster = Cluster::with_nodes(2);
    define_os(&cluster, 2, RECORD_ENV);
    let broken = define_os(&cluster, 1, RECORD_ENV).join("rename");
    std::fs::remove_file(broken).expect("removed");
    assert_eq!(run(&cluster, "os list").success(), "Name\n");
    assert_eq!(run(&cluster, "os diagnose").code(), Some(1));
    add_instance(&cluster, "-o tiny+big").success();
    assert_eq!(run(&cluster, "instance list --no-headers -o pnode").success().trim(), "node2.t");
    define_os(&cluster, 1, RECORD_ENV);
    assert_eq!(run(&cluster, "os list --no-headers").success(), "tiny+small\ntiny+big\n");
    assert!(run(&cluster, "os info tiny").success().contains("    - word: a password\n"));
    run(&cluster, "os modify --hidden yes tiny").success();
    assert_eq!(run(&cluster, "os list").success(), "Name\n");
    assert!(run(&cluster, "os diagnose").success().contains("[global status: valid] [hidden]"));
}

#[test]
fn a_scripts_output_reaches_the_log_while_it_runs_and_only_once() {
    let cluster = Cluster::with_one_node();
    let script = "echo first; until [ -e go ]; do sleep 0.1; done; printf last";
    let dir = define_os(&cluster, 1, script);
    let submitted = add_instance(&cluster, "-o tiny+big --submit --print-jobid");
    let job = submitted.success().trim();
    let log = || run(&cluster, &format!("job info {job}")).success().to_owned();
    eventually("the first line", || log().contains("create: first").then_some(()));
    std::fs::write(dir.join("go"), "").expect("written");
    let watched = run(&cluster, &format!("job watch {job}"));
    let lines: Vec<_> =
        watched.success().lines().filter_map(|line| line.split_once("create: ")).collect();
    assert_eq!(lines.iter().map(|(_, text)| *text).collect::<Vec<_>>(), ["first", "last"]);
}

#[test]
fn an_os_change_is_checked_unless_it_is_forced() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, "");
    add_instance(&cluster, "-o tiny+big").success();
    let modify = |options| run(&cluster, &format!("instance modify {options} web1.t"));
    assert!(modify("-o missing").failure(1).contains("--force makes the change"));
    assert!(modify("-o tiny+huge").failure(1).contains("--force-variant"));
    modify("-o tiny+huge --force-variant").success();
    assert!(modify("-o missing --force").success().contains("WARNING"));
}

#[test]
fn a_private_default_is_shown_by_name_and_excludes_a_public_one() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, "");
    run(&cluster, "os modify --os-parameters-private word=sesame tiny").success();
    let info = run(&cluster, "os info tiny");
    assert!(info.success().contains("word: <redacted>") && !info.success().contains("sesame"));
    assert!(run(&cluster, "os modify -O word=open tiny+big").failure(1).contains("both"));
}

#[test]
fn a_private_value_without_a_key_is_not_echoed() {
    let cluster = Cluster::with_one_node();
    for command in ["os modify", "instance modify", "instance add -t diskless"] {
        let refused = run(&cluster, &format!("{command} --os-parameters-private sesame web1.t"));
        let text = refused.failure(1);
        assert!(text.contains("KEY=VALUE") && !text.contains("sesame"), "{text}");
    }
}

#[test]
fn add_like_installs_the_os_of_the_original() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, "echo installing $INSTANCE_NAME");
    add_instance(&cluster, "-o tiny+big").success();
    let copy = run(&cluster, "instance add --no-start --like web1.t web2.t");
    assert!(copy.success().contains("installing web2.t"));
}

#[test]
fn an_image_with_a_password_in_its_url_is_refused() {
    let refused =
        add_instance(&Cluster::with_one_node(), "--image https://me:sesame@127.0.0.1/a.raw");
    assert!(refused.failure(1).contains("without a password"));
}

#[test]
fn add_like_uses_the_image_file_of_the_original() {
    let cluster = Cluster::with_one_node();
    let dir = cluster.dir.join("images");
    let state_dir = &cluster.node(1).state_dir;
    let image = dir.join("base.raw");
    std::fs::create_dir_all(&dir).expect("made");
    let data = [0x55, 0xaa].repeat(2048);
    std::fs::write(&image, &data).expect("written");
    std::fs::write(state_dir.join("image-paths"), format!("{}\n", dir.display())).expect("written");
    add_instance(&cluster, &format!("--image {}", image.display())).success();
    run(&cluster, "instance add --no-start --like web1.t web2.t").success();
    assert!(crate::backup::read_disk(&cluster, "web2.t").starts_with(&data));
}

#[test]
fn a_parameter_is_checked_when_it_is_stored() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, "");
    add_instance(&cluster, "-o tiny+big").success();
    for (line, why) in [
        ("os modify -O colour=red tiny+big", "no parameter colour"),
        ("os modify --os-parameters-private colour=red tiny", "no parameter colour"),
        ("instance modify -O colour=red web1.t", "no parameter colour"),
        ("instance modify -O fs-type=xfs web1.t", "only ext4"),
    ] {
        assert!(run(&cluster, line).failure(1).contains(why), "{line}");
    }
}

#[test]
fn a_reinstall_removes_parameters_on_request() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, r#"echo "told $OSP_KEY$OSP_WORD.""#);
    add_instance(&cluster, "-o tiny+big -O key=own --os-parameters-private word=sesame").success();
    let again = run(&cluster, "instance reinstall -f -O key=default,word=default web1.t");
    assert!(again.success().contains("told ."), "{again}");
}

#[test]
fn a_disk_whose_reinstallation_has_failed_is_neither_started_nor_exported() {
    let cluster = Cluster::with_one_node();
    define_os(&cluster, 1, "");
    add_instance(&cluster, "-o tiny+big").success();
    cluster.run_line("instance modify --no-hotplug --disk add:size=1M web1.t");
    define_os(&cluster, 1, "exit 1");
    run(&cluster, "instance reinstall -f web1.t").failure(1);
    // The script could have written to both disks.
    assert_eq!(cluster.run_line("instance info web1.t").matches("reinstallation").count(), 2);

    assert_eq!(
        cluster.run_line("instance list --no-headers -o disk_health").trim(),
        "partly-installed"
    );
    for command in ["instance startup web1.t", "backup export --raw -n node1.t web1.t"] {
        assert!(run(&cluster, command).failure(1).contains("gnt-instance reinstall"), "{command}");
    }
    define_os(&cluster, 1, "");
    run(&cluster, "instance reinstall -f web1.t").success();
    run(&cluster, "instance startup web1.t").success();
}
