//! A node's services for guests: the metadata service, and helpers that install or zero disks.
//!
//! covers: C237 D123 D124 P57 P58 X80

mod live_restore;

use gantry_lab::{LINUX, Sandbox};

const ADD: &str = "gantry instance add --no-nics -o sealed --disk={0,1}:size=1M web1";

/// Installs a guest that prints what the metadata service tells it, and writes the variables of the
/// installation to the second disk.
const CREATE_UNTRUSTED: &str = "#!/bin/sh
echo 'connect; while :; do
  n=$((n + 1)); echo $n $(get os/parameters.json) $(get os/scripts/rename); sleep 1
done' | dd of=$DISK_0_PATH seek=1
echo $INSTANCE_NAME $OSP_OPEN $OSP_USUAL ${OSP_ONCE-none} ${INSTANCE_REINSTALL-first} \
$(cat /parameters) >$DISK_1_PATH";

const INSTALLER: &str = "connect && get os/parameters.json >/parameters &&
get os/os-install-package | tar -xz &&
env $(grep -v ' ' environment) os/$(sed -n s/^OS_SCRIPT=//p environment) && sync";

const READ_SECOND_DISK: &str = r"head -c 4096 shared/web1/*disk1 | tr -d '\0'";

/// Has the untrusted OS `sealed`, and serves its directory at `http://127.0.0.1`.
fn cluster() -> Sandbox {
    let lab = Sandbox::create();
    lab.build_linux("script-on-disk", "virtio_net");
    lab.init_cluster(&format!("-B memory=192 -H kvm:{LINUX}"));
    lab.run(
        r"mkdir -p a/os/sealed; cd a/os/sealed; echo 20 >ganeti_api_version
        printf '%s A word\n' open own usual once >parameters.list
        for each in export import rename verify; do printf '#!/bin/sh\n# %s\n' $each >$each; done",
    );
    lab.write("a/os/sealed/create_untrusted", CREATE_UNTRUSTED);
    lab.run("chmod +x a/os/sealed/*; busybox httpd -p 127.0.0.1:80");
    lab
}

/// Writes the disk image of a guest that runs `script` and then powers off.
fn write_image(lab: &Sandbox, name: &str, script: &str) {
    lab.write("script", script);
    lab.run(&format!(r"{{ head -c 510 /dev/zero; printf '\x55\xaa'; cat script; }} 1<>{name}"));
    lab.run(&format!("truncate -s '>1M' {name}"));
}

fn set_install_image(lab: &Sandbox, name: &str, script: &str) {
    write_image(lab, name, script);
    lab.run(&format!("gantry cluster modify --install-image $PWD/{name}"));
}

#[track_caller]
fn assert_nothing_is_left(lab: &Sandbox) {
    lab.run("gantry instance list -o name").assert_lacks("web1");
    lab.assert_fails("ls shared/web1/*", "No such file");
    lab.assert_fails("ls a/image-store/*", "No such file");
    lab.assert_fails("pgrep -f '/run/lab/[i]nitrd'", "");
}

#[test]
#[ignore = "needs the lab"]
fn a_failed_installation_says_why_and_leaves_nothing() {
    let lab = cluster();
    let add = format!("{ADD} -c yes");
    lab.assert_fails(&add, "instance-communication-network");
    lab.run("gantry cluster modify --instance-communication-network talk");
    lab.assert_fails(&add, "install-image");
    set_install_image(&lab, "silent", "echo no network here");
    lab.assert_fails(ADD, "communication yes");
    lab.assert_fails(&add, "helper: no network here");
    assert_nothing_is_left(&lab);

    set_install_image(&lab, "stuck", "connect && get read; sleep 9999");
    let job = lab.submit(&add);
    lab.wait_for("pgrep -f '/run/lab/[i]nitrd'", ".");
    lab.kill_daemon("a");
    lab.start_daemon("a");
    lab.assert_fails(&format!("gantry job watch {job}"), "interrupted");
    assert_nothing_is_left(&lab);
    lab.assert_fails(&format!("{add} --helper-shutdown-timeout 2"), "did not shut down within 2 s");
}

#[test]
#[ignore = "needs the lab"]
fn parameters_reach_only_the_helper_and_the_guest() {
    let lab = cluster();
    lab.run("gantry cluster modify --instance-communication-network talk");
    set_install_image(&lab, "installer", INSTALLER);
    lab.run("gantry os modify --os-parameters-private usual=default1 sealed");
    lab.run(&format!(
        "{ADD} -c yes -O open=1 --os-parameters-private own=private1 \
         --os-parameters-secret once=secret1"
    ));
    lab.run(READ_SECOND_DISK)
        .assert_matches(r#"^web1 1 default1 none first .*"once":\["secret1","secret"\]"#);
    let answer = concat!(
        r#"\{"open":\["1","public"\],"own":\["private1","private"\],"#,
        r#""usual":\["default1","private"\]\} #!/bin/sh # rename"#
    );
    lab.wait_for_console("web1", answer);

    let jobs = "job info --json $(gantry job list --no-headers -o id)";
    for query in [jobs, "instance info web1", "cluster info", "history --json"] {
        lab.run(&format!("gantry {query}")).assert_lacks("secret1|private1|default1");
    }
    let curl = "curl -sm 5 --noproxy '*' http://169.254.169.254/ganeti/latest/os/parameters.json";
    lab.assert_fails(curl, "");
    lab.assert_fails(&format!("{curl} --interface $(basename /sys/class/net/tap*)"), "");

    lab.kill_daemon("a");
    lab.start_daemon("a");
    let round = lab.wait_for_console("web1", answer).last_number(r"^(\d+) ");
    lab.wait_for_console("web1", &format!("^{} {answer}", round + 3));
    lab.run(
        "gantry instance shutdown --timeout 0 web1; gantry instance reinstall -f -O open=2 web1",
    );
    lab.run(READ_SECOND_DISK).assert_matches("^web1 2 default1 none 1 ");
}

#[test]
#[ignore = "needs the lab"]
fn each_instance_has_its_own_interface_which_is_not_routed() {
    let lab = cluster();
    lab.run("gantry cluster modify --instance-communication-network talk");
    lab.run(&format!("{ADD} -c yes --no-install"));
    let like = "gantry instance add --like web1 --no-install";
    lab.run(&format!("{like} with; {like} -c no without; gantry instance modify -c no web1"));
    lab.run("gantry instance list --no-headers -o nic.name/0 | xargs")
        .assert_is("- ganeti:communication:with -");

    write_image(&lab, "shared/web1/*disk0", "sleep 9999");
    lab.run("sysctl -w net.ipv4.ip_forward=1; gantry instance startup web1");
    lab.run("gantry instance modify -c yes web1");
    lab.run("cat /proc/sys/net/ipv4/conf/tap*/forwarding").assert_is("0");
}

#[test]
#[ignore = "needs the lab"]
fn a_helper_from_a_url_zeroes_free_space() {
    let lab = cluster();
    write_image(&lab, "zero", "dd if=/dev/zero of=/dev/vdc conv=fsync");
    lab.run("gantry cluster modify --zeroing-image http://127.0.0.1/zero");
    lab.run(&format!("{ADD} --no-install; echo unused 1<>shared/web1/*disk1"));
    write_image(&lab, "shared/web1/*disk0", "sleep 9999");
    lab.run("gantry instance startup web1");
    lab.run(READ_SECOND_DISK).assert_is("unused");
    lab.run(
        "gantry backup export -n a --raw --long-sleep --shutdown-timeout 0 --zero-free-space \
         --zeroing-timeout-fixed 200 --zeroing-timeout-per-mib 0.5 web1",
    );
    lab.run(READ_SECOND_DISK).assert_is("");
    lab.run("grep -q sleep shared/web1/*disk0; gantry instance list -o status")
        .assert_matches("running");
}
