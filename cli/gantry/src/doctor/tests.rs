//! Runs the checks against fake machines that consist of files and scripted commands.

use futures_util::FutureExt;
use gantry_host::ScriptedRunner;

use super::*;

const QEMU: &str = "/usr/bin/qemu-system-x86_64 --version";
const CLOCK: &str = "/usr/bin/timedatectl show --property=NTPSynchronized --value";

fn fake_host(root: &Path, script: ScriptedRunner) -> Host {
    let state_dir = StateDir::new(root.join("state"));
    let root = root.to_owned();
    let runner = Arc::new(script);
    let kvm_probe: KvmProbe = |_| std::future::ready(Ok(())).boxed();
    Host {
        root,
        runner,
        state_dir,
        node: None,
        clock: || Duration::from_secs(1_000_000),
        kvm_probe,
    }
}

fn create_file(root: &Path, file: &str) {
    let path = root.join(file);
    std::fs::create_dir_all(path.parent().expect("below the root")).expect("made");
    std::fs::write(path, "").expect("made");
}

async fn collect_findings(host: &Host) -> Vec<Finding> {
    let mut findings = Vec::new();
    run_checks(host, &mut |finding| findings.push(finding)).await;
    findings
}

fn finding_for<'a>(findings: &'a [Finding], check: &str) -> &'a Finding {
    findings.iter().find(|finding| finding.check == check).expect("it is checked")
}

#[tokio::test]
async fn a_machine_with_everything_passes() {
    let root = tempfile::tempdir().expect("a directory");
    for file in [
        "dev/kvm",
        "usr/bin/qemu-system-x86_64",
        "dev/net/tun",
        "dev/vhost-net",
        "sys/class/net/br0/bridge/bridge_id",
        "sys/class/net/eth0/address",
        "sys/fs/cgroup/cgroup.controllers",
        "run/systemd/system/x",
        "usr/bin/systemd-run",
        "usr/sbin/nft",
        "usr/sbin/conntrack",
        "sys/module/nf_conntrack_bridge/refcnt",
    ] {
        create_file(root.path(), file);
    }
    let script = ScriptedRunner::new()
        .expect_output(QEMU, "QEMU emulator version 7.2.15 (Debian 1:7.2+dfsg-7)\nCopyright\n")
        .expect_output(CLOCK, "yes\n");
    let findings = collect_findings(&fake_host(root.path(), script)).await;
    for check in ["qemu", "kvm", "tun", "vhost_net", "bridges", "firewall", "cgroup", "clock"] {
        let finding = finding_for(&findings, check);
        assert_eq!((finding.verdict, &finding.advice), (Verdict::Ok, &None), "{finding:?}");
    }
    assert_eq!(finding_for(&findings, "bridges").detail, "br0");
    assert!(finding_for(&findings, "qemu").detail.contains("7.2.15"));
    assert!(finding_for(&findings, "kvm").detail.contains("guest runs"));
}

#[tokio::test]
async fn kvm_gives_a_warning_if_the_test_guest_does_not_run() {
    let root = tempfile::tempdir().expect("a directory");
    create_file(root.path(), "dev/kvm");
    create_file(root.path(), "usr/bin/qemu-system-x86_64");
    let kvm_probe: KvmProbe = |_| std::future::ready(Err(ProbeError::TooSlow)).boxed();
    let host = Host { kvm_probe, ..fake_host(root.path(), ScriptedRunner::new()) };
    let finding = devices::check_kvm(&host).await;
    assert_eq!(finding.verdict, Verdict::Warning);
    assert!(finding.detail.contains(&ProbeError::TooSlow.to_string()), "{}", finding.detail);
}

#[test]
fn a_storage_directory_outside_the_allowed_paths_is_reported() {
    let root = tempfile::tempdir().expect("a directory");
    let mut host = fake_host(root.path(), ScriptedRunner::new());
    assert_eq!(disks::check_allowed_paths(&host).verdict, Verdict::Ok);
    host.state_dir.create().expect("made");
    let file = root.path().join("disks").display().to_string();
    host.node = Some(disks::node_with_files_in(&file));
    assert_eq!(disks::check_allowed_paths(&host).verdict, Verdict::Warning, "there is no list");
    let list = host.state_dir.storage_paths_file();
    std::fs::write(&list, "/srv/other\n").expect("written");
    let finding = disks::check_allowed_paths(&host);
    assert_eq!(finding.verdict, Verdict::Warning);
    assert!(finding.advice.expect("advice").contains(&file));
    std::fs::write(&list, format!("{file}\n")).expect("written");
    assert_eq!(disks::check_allowed_paths(&host).verdict, Verdict::Ok);
}

#[tokio::test]
async fn every_problem_of_a_bare_machine_comes_with_advice() {
    let root = tempfile::tempdir().expect("a directory");
    let missing = gantry_host::CommandError::NotFound { program: "/usr/bin/qemu".into() };
    let script = ScriptedRunner::new().expect_run(QEMU, Err(missing)).expect_output(CLOCK, "no\n");
    let findings = collect_findings(&fake_host(root.path(), script)).await;
    assert_eq!(finding_for(&findings, "qemu").verdict, Verdict::Failed);
    // Guests need no bridge of the operator's, because they can use private networks.
    assert_eq!(finding_for(&findings, "bridges").verdict, Verdict::Ok);
    for check in [
        "kvm",
        "tun",
        "vhost_net",
        "private networks",
        "firewall",
        "cgroup",
        "clock",
        "node",
        "daemon",
    ] {
        assert_eq!(finding_for(&findings, check).verdict, Verdict::Warning, "{check}");
    }
    for finding in findings.iter().filter(|finding| finding.verdict != Verdict::Ok) {
        assert!(finding.advice.is_some(), "{finding:?}");
    }
}

#[test]
fn the_program_for_secure_boot_certificates_is_looked_for() {
    let root = tempfile::tempdir().expect("a directory");
    let host = fake_host(root.path(), ScriptedRunner::new());
    assert_eq!(programs::check_secure_boot(&host).verdict, Verdict::Warning);
    create_file(root.path(), "usr/local/bin/virt-fw-vars");
    assert_eq!(programs::check_secure_boot(&host).verdict, Verdict::Ok);
}

#[tokio::test]
async fn the_firewall_needs_the_bridge_module_of_the_running_kernel() {
    let root = tempfile::tempdir().expect("a directory");
    let host = fake_host(root.path(), ScriptedRunner::new());
    let write = |file: &str, text: &str| {
        create_file(root.path(), file);
        std::fs::write(root.path().join(file), text).expect("written");
    };
    let index = "kernel/net/bridge/netfilter/nf_conntrack_bridge.ko.xz:\n";
    write("usr/sbin/nft", "");
    write("usr/sbin/conntrack", "");
    write("proc/sys/kernel/osrelease", "6.12\n");
    write("lib/modules/6.1/modules.dep", index);
    let finding = programs::check_firewall(&host).await;
    assert_eq!(finding.verdict, Verdict::Warning);
    assert!(finding.detail.contains("nf_conntrack_bridge"), "{}", finding.detail);
    write("lib/modules/6.12/modules.dep", index);
    assert_eq!(programs::check_firewall(&host).await.verdict, Verdict::Ok);
}

#[tokio::test]
async fn rate_limits_name_only_the_modules_that_are_not_built_in() {
    let root = tempfile::tempdir().expect("a directory");
    create_file(root.path(), "proc/config.gz");
    let config = "CONFIG_NET_SCH_TBF=y\nCONFIG_NET_SCH_INGRESS=y\nCONFIG_NET_CLS_U32=y\n\
                  # CONFIG_NET_ACT_POLICE is not set\n";
    let script = ScriptedRunner::new().expect_output("/bin/gzip -dc /proc/config.gz", config);
    let finding = modules::check_rate_limits(&fake_host(root.path(), script)).await;
    assert_eq!(finding.verdict, Verdict::Warning);
    let expected = "act_police not found, so guests cannot have outgoing network limits";
    assert_eq!(finding.detail, expected);
}

#[tokio::test]
async fn an_old_qemu_version_fails() {
    let root = tempfile::tempdir().expect("a directory");
    let script =
        ScriptedRunner::new().expect_output(QEMU, "QEMU emulator version 2.11.1(Debian)\n");
    let finding = programs::check_qemu(&fake_host(root.path(), script)).await;
    assert_eq!(finding.verdict, Verdict::Failed);
    assert!(finding.advice.expect("advice").contains("version 5"));
}

#[tokio::test]
async fn a_state_directory_that_is_open_to_others_fails() {
    use std::os::unix::fs::PermissionsExt;
    let root = tempfile::tempdir().expect("a directory");
    let host = fake_host(root.path(), ScriptedRunner::new());
    host.state_dir.create().expect("made");
    assert_eq!(disks::check_state_dir(&host).verdict, Verdict::Ok);
    let open = PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(host.state_dir.path(), open).expect("set");
    assert_eq!(disks::check_state_dir(&host).verdict, Verdict::Failed);
}
