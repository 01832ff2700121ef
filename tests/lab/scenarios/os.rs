//! Debian's OS definitions `debootstrap` and `noop`, unchanged.
//!
//! covers: X224

use gantry_lab::{LINUX, Sandbox};

const ADD: &str = "gantry instance add --no-nics -n a -t file -s 1G -B memory=256";

/// Partitions would need device-mapper in the host's kernel.
const CONFIGURE_DEBOOTSTRAP: &str = r#". "$REPO/tests/lab/environment"
printf '%s\n' "SUITE=$suite" "MIRROR=$(mirror)" PARTITION_STYLE=none >settings
mkdir cache
mount --bind settings /etc/default/ganeti-instance-debootstrap
mount --bind cache /var/cache/ganeti-instance-debootstrap
ln -s /usr/share/ganeti/os a/os"#;

#[track_caller]
fn assert_scripts_left_nothing(lab: &Sandbox) {
    lab.run("losetup").assert_lacks("/local/web");
    lab.assert_fails("pgrep -x debootstrap", "");
}

fn kill_daemon_during_installation(lab: &Sandbox) {
    let job = lab.submit(&format!("{ADD} -o debootstrap+default web1"));
    lab.wait_for("cat a/log/os/create-*", "Retrieving");
    lab.kill_daemon("a");
    lab.start_daemon("a");
    lab.assert_fails(&format!("gantry job watch {job}"), "was interrupted");
    assert_scripts_left_nothing(lab);
    lab.assert_fails("ls local/*/*", "No such file");
}

#[test]
#[ignore = "needs the lab"]
fn debian_is_installed_renamed_exported_and_imported() {
    let lab = Sandbox::with_host_network();
    lab.require_packages("ganeti-instance-debootstrap ganeti-os-noop");
    lab.build_linux("switch-root", "");
    lab.init_cluster(&format!("-H kvm:{LINUX}"));
    lab.run(CONFIGURE_DEBOOTSTRAP);
    lab.run("gantry os list --no-headers").assert_is("debootstrap+default\nnoop");
    lab.run(&format!("{ADD} -o noop --no-start web2; gantry instance rename web2 web1"));
    lab.remove_guest();

    let install = format!("{ADD} -o debootstrap+default --no-start web1");
    lab.assert_fails(&format!("{install} -O filesystem=none"), "Invalid value.*filesystem");
    kill_daemon_during_installation(&lab);
    lab.run(&install);
    assert_scripts_left_nothing(&lab);
    lab.run("debugfs -R 'stat /usr/bin/passwd' local/*/*disk0").assert_matches("Mode: +04755");

    lab.run("gantry instance rename web1 web2; gantry instance startup web2");
    lab.wait_for_console("web2", "^web2 login:");
    lab.run("gantry backup export -n a --shutdown-timeout 60 --remove-instance -f web2");
    assert_scripts_left_nothing(&lab);
    lab.run("restore -t -f a/export/web2/*-*").assert_matches("Dump +date");
    lab.run("gantry backup import -n a -t file -s 2G --src-dir web2 web1");
    lab.wait_for_console("web1", "^web1 login:");

    lab.run("gantry instance shutdown --timeout 0 web1");
    lab.run("gantry instance reinstall -f -O filesystem=ext3 web1");
    lab.run("blkid -p -o value -s TYPE local/*/*disk0").assert_is("ext3");
    lab.remove_guest();
    assert_scripts_left_nothing(&lab);
}

/// A daemon that dies may signal the script's wrapper once for each of its threads.
#[test]
#[ignore = "needs the lab"]
fn repeated_signals_do_not_prevent_the_cleanup() {
    let lab = Sandbox::create();
    lab.write("create", "#!/bin/sh\nlosetup --find $DISK_0_PATH; echo >ready; sleep infinity");
    // The real kpartx would be retried for seconds on a host without device-mapper.
    lab.run(
        "chmod +x create; mkfifo ready; truncate -s 1M signaled.disk; ln -s /bin/true bin/kpartx",
    );
    for _ in 0..40 {
        lab.run(
            r#"export DISK_COUNT=1 DISK_0_PATH=$PWD/signaled.disk
            sh "$REPO/actors/node/src/os_script.sh" log ./create &
            read -r <ready
            for _ in {1..2000}; do kill $! 2>/dev/null || break; done
            wait"#,
        );
        lab.run("losetup --associated signaled.disk").assert_is("");
    }
}
