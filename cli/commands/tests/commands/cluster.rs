//! Tests of `gantry cluster`.

use gantry_framework::machine::MachineErrorKind;
use gantry_model::config::MasterIpChoice;
use gantry_model::opcodes::{OpCode, OpRequest};

use crate::harness::{Session, check_snapshot};

// covers: C14 C15 C16 C19 C218
#[tokio::test(start_paused = true)]
async fn info() {
    let lines = [
        "gnt-cluster info",
        "gnt-cluster getmaster",
        "gnt-cluster getmaster --json",
        "gnt-cluster master-ping",
        "gnt-cluster master-ping --json",
        "gnt-cluster version",
    ];
    Session::new().check("cluster-info", &lines).await;
}

// covers: C7
#[tokio::test(start_paused = true)]
async fn destroy() {
    let session = Session::new();
    let lines = ["gnt-cluster destroy", "gnt-cluster destroy --yes-do-it"];
    session.check("cluster-destroy", &lines).await;
    assert_eq!(session.cluster.submitted().len(), 1, "only --yes-do-it submits a job");
}

// covers: C27 S187
#[tokio::test(start_paused = true)]
async fn renew_crypto() {
    let session = Session::new();
    let lines = [
        "gnt-cluster renew-crypto",
        "gnt-cluster renew-crypto --new-cluster-certificate",
        "gnt-cluster renew-crypto --new-cluster-certificate --new-ssh-keys -f",
        "gnt-cluster renew-crypto --rapi-certificate=x --new-rapi-certificate -f",
        "gnt-cluster renew-crypto --new-confd-hmac-key",
        "gnt-cluster renew-crypto --new-confd-hmac-key --dry-run",
        "gnt-cluster renew-crypto --new-confd-hmac-key --endpoint node2.example:1811",
        "gnt-cluster renew-crypto --new-confd-hmac-key --new-rapi-certificate -f",
        "gnt-cluster renew-crypto --new-cluster-certificate --new-node-certificates -f -v",
    ];
    session.check("cluster-renew-crypto", &lines).await;
    let [job] = session.cluster.submitted().try_into().expect("only the last line submits a job");
    let OpCode::ClusterRenewCrypto(op) = &job.op else { panic!("{job:?}") };
    assert!(op.cluster_certificate && op.node_certificates && op.verbose);
}

// covers: C25 S175
#[tokio::test(start_paused = true)]
async fn watcher() {
    let session = Session::new();
    let lines = [
        "gnt-cluster watcher info",
        "gnt-cluster watcher pause 2h",
        "gnt-cluster watcher --json pause 90",
        "gnt-cluster watcher continue",
        "gnt-cluster watcher pause",
        "gnt-cluster watcher info 5",
    ];
    session.check("cluster-watcher", &lines).await;
}

// covers: C6
#[tokio::test(start_paused = true)]
async fn init() {
    let session = Session::new();
    let lines =
        ["gnt-cluster init cluster.example", "gnt-cluster init --no-ssh-init cluster.example"];
    session.check("cluster-init", &lines).await;
    let line = "gantry cluster init --state-dir /srv/state --node-name n1 --address n1:5000 \
                --enabled-hypervisors fake,kvm,fake --enabled-disk-templates fake \
                --file-storage-dir /srv/disks --shared-file-storage-dir /srv/shared \
                -m 02:00:00 -C 3 -H kvm:acpi=false \
                -B memory=2G,vcpus=2 c1";
    let output = session.run(line).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    check_snapshot("cluster-init-args", &non_default_values(&session.machine.last_call()).await);
}

/// Returns the values in the debug-printed `InitArgs` that differ from the defaults, one per line.
async fn non_default_values(printed_args: &str) -> String {
    let session = Session::new();
    let output = session.run("gnt-cluster init cluster.example").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    let mut defaults = flatten_debug_output(&session.machine.last_call());
    let mut text = String::new();
    for value in flatten_debug_output(printed_args) {
        match defaults.iter().position(|other| *other == value) {
            Some(index) => drop(defaults.remove(index)),
            None => text += &format!("{value}\n"),
        }
    }
    text
}

/// Flattens pretty-printed `Debug` output into `outer.inner.field: value` entries.
fn flatten_debug_output(printed: &str) -> Vec<String> {
    let mut names: Vec<&str> = Vec::new();
    let mut values = Vec::new();
    for line in printed.lines() {
        let text = line.trim_start();
        names.truncate((line.len() - text.len()) / 4);
        if text.ends_with(['{', '(', '[']) {
            names.push(text.split_once(':').map_or("", |(name, _)| name));
        } else if !text.starts_with(['}', ')', ']']) {
            let path = names.iter().filter(|name| !name.is_empty()).copied();
            values.push(path.chain([text.trim_end_matches(',')]).collect::<Vec<_>>().join("."));
        }
    }
    values
}

// covers: C6 P1 P8 P12 P15 P16 P50 P53 P54 P56 P57
#[tokio::test(start_paused = true)]
async fn init_accepts_all_of_ganetis_options() {
    let session = Session::new();
    let line = "gnt-cluster init --node-name n1 --master-netdev eth0 --master-netmask 24 \
                --use-external-mip-script yes -s 192.0.2.7 --primary-ip-version 4 --vg-name vg0 \
                --drbd-usermode-helper /bin/true --gluster-storage-dir /mnt/gluster \
                --maintain-node-health yes --uid-pool 2000,1000-1005 -I hail \
                --default-iallocator-params dynu=no --prealloc-wipe-disks yes \
                --user-shutdown yes --node-parameters ovs=yes,ssh_port=22,cpu_speed=1.5 \
                -D drbd:resync-rate=1024 -D plain:stripes=2 \
                --hypervisor-state kvm:mem_node=1024 --disk-state plain/vg0:disk_reserved=10 \
                --install-image /srv/install.img --zeroing-image https://x.example/zero.img \
                --compression-tools gzip,lzop --no-etc-hosts --no-ssh-init --ssh-key-bits 4096 \
                --ssh-key-type ecdsa --ipolicy-disk-templates file --ipolicy-vcpu-ratio 2.5 \
                --ipolicy-spindle-ratio 16 \
                --ipolicy-bounds-specs min:cpu-count=1,disk-count=1,disk-size=1G,memory-size=128,\
nic-count=1,spindle-use=1/max:cpu-count=4,disk-count=4,disk-size=1T,memory-size=8G,nic-count=2,\
spindle-use=4//min:cpu-count=4,disk-count=1,disk-size=1G,memory-size=8G,nic-count=1,\
spindle-use=1/max:cpu-count=32,disk-count=16,disk-size=4T,memory-size=64G,nic-count=8,\
spindle-use=8 --ipolicy-std-specs cpu-count=2,memory-size=512 c1";
    let output = session.run(line).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    let values = non_default_values(&session.machine.last_call()).await;
    check_snapshot("cluster-init-settings", &format!("{}{values}", output.stderr));
    // The instance policy can also be set with one --specs-* option per limit.
    let line = "gnt-cluster init --node-name n1 --specs-cpu-count min=1,max=4,std=2 \
                --specs-mem-size min=256,max=8G,std=512 --specs-disk-size max=2T \
                --specs-disk-count min=0 --specs-nic-count min=0,std=0 c1";
    let output = session.run(line).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    check_snapshot("cluster-init-specs", &non_default_values(&session.machine.last_call()).await);
}

// covers: C200
#[tokio::test(start_paused = true)]
async fn each_machine_error_kind_has_its_exit_code() {
    for (kind, code) in [
        (MachineErrorKind::Failed, 1),
        (MachineErrorKind::WrongInput, 1),
        (MachineErrorKind::CorruptConfiguration, 2),
        (MachineErrorKind::NotACluster, 5),
        (MachineErrorKind::NodeSetup, 12),
    ] {
        let session = Session::new();
        *session.machine.fail.lock() = Some(kind);
        let output = session.run("gantry daemon").await;
        assert_eq!(output.code.0, code, "{kind:?}");
        for part in ["use /srv/state", "it is full of eels", "Hint: empty it"] {
            assert!(output.stderr.contains(part), "{}", output.stderr);
        }
    }
}

// covers: C26 O12
#[tokio::test(start_paused = true)]
async fn modify_changes_the_job_limits() {
    let session = Session::new();
    let output =
        session.run("gnt-cluster modify --max-running-jobs 50 --max-tracked-jobs=60").await;
    assert_eq!((output.code.0, output.stdout.as_str()), (0, ""), "{}", output.stderr);
    let submitted = session.cluster.submitted();
    let [OpRequest { op: OpCode::ClusterSetParams(op), .. }] = &submitted[..] else {
        panic!("{submitted:?}")
    };
    assert_eq!((op.max_running_jobs, op.max_tracked_jobs), (Some(50), Some(60)));
}

// covers: C26 O12
#[tokio::test(start_paused = true)]
async fn modify_changes_the_size_of_the_candidate_pool() {
    let session = Session::new();
    let lines = [
        "gnt-cluster modify -C 3",
        "gnt-cluster modify --candidate-pool-size=3 --submit",
        "gnt-cluster modify --auto-failover yes",
        "gnt-cluster modify --job-placement spread",
        "gnt-cluster modify -I ours --default-iallocator-params rack=7,fast",
        "gnt-cluster modify -I ''",
    ];
    for line in lines {
        let output = session.run(line).await;
        assert_eq!((output.code.0, output.stdout.as_str()), (0, ""), "{line}: {}", output.stderr);
    }
    let submitted = session.cluster.submitted();
    let sizes = submitted.iter().map(|request| match &request.op {
        OpCode::ClusterSetParams(op) => (op.candidate_pool_size, op.auto_failover),
        other => panic!("{other:?}"),
    });
    let pool = (Some(3), None);
    let none = (None, None);
    assert_eq!(sizes.collect::<Vec<_>>(), [pool, pool, (None, Some(true)), none, none, none]);
}

// covers: C26 C29 C30 O12 O14 O15 P63
#[tokio::test(start_paused = true)]
async fn master_ip_can_be_changed_activated_and_deactivated() {
    let lines = [
        "gnt-cluster modify --master-ip 192.0.2.9 --master-netdev br1 --master-netmask 24",
        "gnt-cluster modify --use-external-mip-script no --master-ip none",
        "gnt-cluster activate-master-ip",
        "gnt-cluster deactivate-master-ip",
        "gnt-cluster deactivate-master-ip --yes",
    ];
    let session = Session::new();
    session.check("cluster-master-ip", &lines).await;
    let submitted = session.cluster.submitted();
    let ops: Vec<&OpCode> = submitted.iter().map(|request| &request.op).collect();
    let [OpCode::ClusterSetParams(set), OpCode::ClusterSetParams(unset), _, _] = &ops[..] else {
        panic!("{ops:?}")
    };
    let ip = set.master_ip.and_then(|choice| choice.ip()).map(|ip| ip.to_string());
    assert_eq!(ip.as_deref(), Some("192.0.2.9"));
    assert_eq!((set.master_netdev.as_deref(), set.master_netmask), (Some("br1"), Some(24)));
    assert_eq!(unset.use_external_mip_script, Some(false));
    assert_eq!(unset.master_ip, Some(MasterIpChoice::Disabled));
}

// covers: C13 P81
#[tokio::test(start_paused = true)]
async fn master_failover_targets_this_node_or_a_named_node() {
    let lines = [
        "gnt-cluster master-failover",
        "gnt-cluster master-failover --to node2 --json",
        "gnt-cluster master-failover --endpoint node2.example:1811",
        "gnt-cluster master-failover --to node1.example",
        "gnt-cluster master-failover --to node7.example",
        "gnt-cluster master-failover --no-voting --yes-do-it",
        "gnt-cluster master-failover node2",
    ];
    Session::new().check("master-failover", &lines).await;
}
