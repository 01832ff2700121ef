//! Tests of `gantry instance`.

use gantry_model::config::{DiskMode, DiskTemplate};
use gantry_model::opcodes::{InstanceCreate, InstanceShutdown, OpCode};
use gantry_model::params::HypervisorKind;
use gantry_model::units::{MiB, Millis};
use serde_json::json;

use crate::harness::{NOW, Session};

// covers: C67 C206 C207 C200
#[tokio::test(start_paused = true)]
async fn list() {
    let lines = [
        "gnt-instance list",
        "gantry instance list web1",
        "gnt-instance list --no-headers --separator=:",
        "gnt-instance list -o name,oper_ram,disk_usage,serial_no --units m",
        "gnt-instance list -o name,oper_ram --units G",
        "gnt-instance list -o +tags,ctime,snodes",
        "gnt-instance list -v",
        "gnt-instance list -o name,colour,size web1 db1",
        "gnt-instance list web1 wbe2",
        "gnt-instance list --json -o name,oper_ram,tags,oper_state",
    ];
    Session::new().check("instance-list", &lines).await;
}

// covers: C209
#[tokio::test(start_paused = true)]
async fn defaults_from_the_environment() {
    let mut session = Session::new();
    session.env.insert("GNT_INSTANCE_LIST".into(), "-o name,os --separator=' | '".into());
    session.env.insert("GNT_NODE_LIST".into(), "--no-headers -o name".into());
    let lines = [
        "gnt-instance list web1",
        "gantry instance list -o name,status --no-headers",
        "gnt-instance info -s db1",
        "gnt-node list",
        "gnt-job list",
    ];
    session.check("list-environment", &lines).await;
}

// covers: C67 C111 C85 C211
#[tokio::test(start_paused = true)]
async fn list_filtered() {
    let lines = [
        "gnt-instance list 'status == \"running\"'",
        "gnt-instance list -o name --no-headers 'name =~ m/^WEB/i and not oper_state'",
        "gnt-instance list -o name,tags '\"a\" in tags'",
        "gnt-instance list -o name 'web?' 'd*'",
        "gnt-instance list -F -o name oper_state",
        "gnt-instance list -o name 'ctime > 1795327674 and serial_no < 4'",
        "gnt-instance list -o name 'name == \"nothing\" or name =* \"nothing*\"'",
        "gnt-node list -o name 'drained or mfree > 1000'",
        "gnt-node list -o name drained -F",
        "gnt-job list 'id >= 8 and status != \"error\"'",
        "gnt-job list --running --pending 'id != 14'",
        "gnt-job list 7 99",
        "gnt-job list --running 7 8 99",
    ];
    Session::new().check("list-filtered", &lines).await;
}

// covers: C68 C86 C112 C200
#[tokio::test(start_paused = true)]
async fn list_fields() {
    let lines = [
        "gnt-instance list-fields name oper_ram oper_state ctime tags serial_no",
        "gnt-instance list-fields --no-headers --separator=: name",
        "gnt-instance list-fields name colour",
        "gnt-job list-fields",
        "gnt-node list-fields --json name dfree",
    ];
    Session::new().check("list-fields", &lines).await;
}

// covers: C208
#[tokio::test(start_paused = true)]
async fn abbreviated_and_misspelled_names() {
    let lines = [
        "gnt-node list node1",
        "gnt-node list nodd1",
        "gnt-instance add -t file -s 64M -n nodd1 web3",
        "gnt-instance remove -f wbe1",
        "gnt-instance console wbe1",
        "gnt-debug actors -n nodd1",
        "gnt-instance list -o name,stauts,colour",
        "gnt-instance list 'stauts == \"running\"'",
        "gnt-node list-fields name drained_",
    ];
    Session::new().check("names", &lines).await;
}

// covers: C66 C218
#[tokio::test(start_paused = true)]
async fn info() {
    let lines = [
        "gnt-instance info web1",
        "gantry instance info db1",
        "gnt-instance info",
        "gnt-instance info --all web1",
        "gnt-instance show -s --roman web2",
        "gnt-instance info --json web2",
    ];
    let session = Session::new();
    session.check("instance-info", &lines).await;
}

fn last_create_op(session: &Session) -> InstanceCreate {
    match session.cluster.submitted().pop().map(|request| request.op) {
        Some(OpCode::InstanceCreate(op)) => *op,
        other => panic!("{other:?}"),
    }
}

// covers: C60 C215 O31
#[tokio::test(start_paused = true)]
async fn add() {
    let lines = [
        "gnt-instance add -t file -s 64M -n node1.example -o debian web1",
        "gnt-instance add -t diskless --no-nics --no-start --no-ip-check --no-name-check web3",
        "gnt-instance add -t file -s 64M --json web4",
        "gnt-instance add -t file -s 64M -n node1.example:node2.example web5",
    ];
    Session::new().check("instance-add", &lines).await;
}

// covers: C60 C201 C203 C220 O31
#[tokio::test(start_paused = true)]
async fn add_passes_its_options_to_the_opcode() {
    let session = Session::new();
    let line = "gnt-instance add -t file --disk 0:size=1.5G --disk 1:size=64,mode=ro,name=logs \
                -n node1.example -o debian -O os-image=/srv/a\\,b.raw -H kvm:acpi=false \
                -B memory=1G,vcpus=2 --no-install --no-start --priority high --dry-run \
                --reason why web3";
    let output = session.run(line).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    let op = last_create_op(&session);
    assert_eq!(op.instance_name.as_str(), "web3");
    assert_eq!(op.pnode.as_ref().map(|node| node.as_str()), Some("node1.example"));
    let disks: Vec<_> =
        op.disks.iter().map(|disk| (disk.size, disk.mode, disk.name.as_deref())).collect();
    assert_eq!(disks, [(MiB(1536), DiskMode::Rw, None), (MiB(64), DiskMode::Ro, Some("logs"))]);
    assert_eq!(op.osparams.get("os-image").map(String::as_str), Some("/srv/a,b.raw"));
    assert_eq!(op.hypervisor, Some(HypervisorKind::Kvm));
    assert_eq!(serde_json::to_value(&op.hvparams).expect("encodes"), json!({ "acpi": false }));
    assert_eq!((op.beparams.maxmem, op.beparams.vcpus), (Some(1024), Some(2)));
    assert!(op.no_install && !op.start);
    let request = session.cluster.submitted().pop().expect("submitted");
    assert_eq!((request.common.priority, request.common.dry_run), (-10, true));
    let reasons: Vec<_> = request
        .common
        .reason
        .iter()
        .map(|reason| (reason.source.as_str(), reason.text.as_str(), reason.at_ns))
        .collect();
    let at_ns = NOW.0 * 1000;
    assert_eq!(reasons, [("gnt:user", "why", at_ns), ("gnt:client:gnt-instance", "add", at_ns)]);
}

#[tokio::test(start_paused = true)]
async fn add_sends_the_secondary_node_only_for_mirrored_templates() {
    let session = Session::new();
    for (template, expected) in [("fake-mirrored", Some("node2.example")), ("file", None)] {
        let nodes = "node1.example:node2.example";
        let output =
            session.run(&format!("gnt-instance add -t {template} -s 1G -n {nodes} w3")).await;
        assert_eq!(output.code.0, 0, "{}", output.stderr);
        let op = last_create_op(&session);
        assert_eq!(op.snode.as_ref().map(|node| node.as_str()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn add_defaults_to_the_clusters_first_template() {
    let session = Session::new();
    let output = session.run("gnt-instance add -s 1G web3").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    assert_eq!(last_create_op(&session).disk_template, DiskTemplate::File);
}

// covers: C74 C75 C76 C214 C213
#[tokio::test(start_paused = true)]
async fn startup_shutdown_reboot() {
    let lines = [
        "gnt-instance startup web1",
        "gnt-instance start --force-multiple web1 db1 web2",
        "gnt-instance start --force-multiple web1 web9 web2",
        "gnt-instance startup web9",
        "gnt-instance stop --timeout 30 web1",
        "gnt-instance shutdown db1",
        "gnt-instance reboot --type full web1",
        "gnt-instance startup --submit --print-jobid web1",
        "gnt-instance startup --json web1",
    ];
    Session::new().check("instance-power", &lines).await;
}

// covers: C74 O37
#[tokio::test(start_paused = true)]
async fn shutdown_passes_its_options_to_the_opcode() {
    let session = Session::new();
    let output = session.run("gnt-instance shutdown --timeout 2m --no-remember -f web1").await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    let Some(OpCode::InstanceShutdown(op)) =
        session.cluster.submitted().pop().map(|request| request.op)
    else {
        panic!("no shutdown");
    };
    let InstanceShutdown { timeout, no_remember, force, .. } = op;
    assert_eq!((timeout.0, no_remember, force), (Millis(120_000), true, true));
}

// covers: C69 C74 C75 C76 C216
#[tokio::test(start_paused = true)]
async fn instances_by_node_or_tag() {
    let lines = [
        "gnt-instance startup --force-multiple --all",
        "gnt-instance startup --force-multiple --node node1.example",
        "gnt-instance startup --force-multiple --primary node2.example",
        "gnt-instance startup --force-multiple --secondary node1.example",
        "gnt-instance startup --force-multiple --tags a no:such:tag",
        "gnt-instance startup --force-multiple --node-tags no:such:tag",
        "gnt-instance startup --all --instance web1",
        "gnt-instance startup --all web1",
        "gnt-instance startup",
        "gnt-instance shutdown --tags",
        "gnt-instance reboot --node",
        "gnt-instance reboot --pri-node-tags",
        "gnt-instance startup --node nodd1",
        "gnt-instance shutdown --all",
    ];
    Session::new().check("instance-selection", &lines).await;
}

// covers: C75 O36
#[tokio::test(start_paused = true)]
async fn startup_passes_its_options_to_the_opcode() {
    let session = Session::new();
    let line = "gnt-instance startup -f --ignore-offline --paused -H acpi=false \
                -B memory=1G,vcpus=2 web1";
    let output = session.run(line).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    let Some(OpCode::InstanceStartup(op)) =
        session.cluster.submitted().pop().map(|request| request.op)
    else {
        panic!("no startup");
    };
    assert!(op.force && op.ignore_offline_nodes && op.startup_paused && !op.no_remember);
    assert_eq!(serde_json::to_value(&op.hvparams).expect("encodes"), json!({ "acpi": false }));
    let beparams = op.beparams.rows();
    assert_eq!(beparams.get("maxmem").map(String::as_str), Some("1024"));
    assert_eq!(beparams.get("vcpus").map(String::as_str), Some("2"));
}

// covers: C80 C203
#[tokio::test(start_paused = true)]
async fn grow_disk_passes_its_options_to_the_opcode() {
    let session = Session::new();
    let submit = async |line: &str| {
        let output = session.run(line).await;
        assert_eq!(output.code.0, 0, "{}", output.stderr);
        let Some(OpCode::InstanceGrowDisk(op)) =
            session.cluster.submitted().pop().map(|request| request.op)
        else {
            panic!("no grow-disk opcode");
        };
        op
    };
    let op = submit("gnt-instance grow-disk web1 1 10g").await;
    assert_eq!((op.disk, op.amount), (1, MiB(10_240)));
    assert!(!op.absolute && op.wait_for_sync && !op.ignore_ipolicy);
    let options = "--absolute --no-wait-for-sync --ignore-ipolicy --submit";
    let op = submit(&format!("gantry instance grow-disk {options} web1 0 512m")).await;
    assert_eq!((op.disk, op.amount), (0, MiB(512)));
    assert!(op.absolute && !op.wait_for_sync && op.ignore_ipolicy);
    for amount in ["0", "10x", "-5g"] {
        let output = session.run(&format!("gnt-instance grow-disk web1 0 {amount}")).await;
        assert_ne!(output.code.0, 0, "{amount}");
    }
    assert_eq!(session.cluster.submitted().len(), 2);
}

// covers: C69 O33
#[tokio::test(start_paused = true)]
async fn reinstall() {
    let lines = [
        "gnt-instance reinstall web1",
        "gnt-instance reinstall -f -o debian -O os-image=/srv/new.raw web1",
        "gnt-instance reinstall -f web1 web2",
        "gnt-instance reinstall --force-multiple web1 web2",
        "gnt-instance reinstall --select-os web1",
        "gnt-instance reinstall -f --os-parameters-secret a=b web1",
    ];
    let session = Session::new();
    session.check("instance-reinstall", &lines).await;
    let submitted = session.cluster.submitted();
    assert_eq!(submitted.len(), 4);
    let OpCode::InstanceReinstall(op) = &submitted[0].op else { panic!("no reinstall") };
    assert_eq!(op.os_type.as_deref(), Some("debian"));
    assert_eq!(op.osparams.get("os-image").map(String::as_str), Some("/srv/new.raw"));
    let OpCode::InstanceReinstall(op) = &submitted[3].op else { panic!("no reinstall") };
    assert_eq!(op.osparams_secret.names().collect::<Vec<_>>(), ["a"]);
    let interactive = Session::with_terminal_input("?\nn\n");
    interactive.check("instance-reinstall-asked", &["gnt-instance reinstall -o debian web1"]).await;
}

// covers: C69
#[tokio::test(start_paused = true)]
async fn reinstall_selects_the_os_by_number() {
    for (typed, os) in [("7\n1\n", Some("debian+13")), ("x\n", None)] {
        let session = Session::with_terminal_input(typed);
        let output = session.run("gnt-instance reinstall -f --select-os web1").await;
        assert_eq!(output.code.0, u8::from(os.is_none()), "{}", output.stderr);
        let selected =
            session.cluster.submitted().into_iter().find_map(|request| match request.op {
                OpCode::InstanceReinstall(op) => Some(op.os_type),
                _ => None,
            });
        assert_eq!(selected, os.map(|os| Some(os.to_owned())));
    }
}

#[tokio::test(start_paused = true)]
async fn a_private_key_is_never_submitted_or_printed() {
    let session = Session::new();
    let file = tempfile::NamedTempFile::new().expect("made");
    std::fs::write(&file, "the first line of a private key\nb3BlbnNzaA\n").expect("written");
    let line = format!("gnt-instance add -o image:a --ssh-key {} web3", file.path().display());
    let stderr = session.run(&line).await.stderr;
    assert!(stderr.contains("must be public keys") && !stderr.contains("b3Bl"), "{stderr}");
    assert_eq!(session.cluster.submitted(), []);
}

/// Files and stdin are offered because every user of a machine can see command-line arguments.
#[tokio::test(start_paused = true)]
async fn private_and_secret_parameters_are_read_from_a_file_or_stdin() {
    let dir = tempfile::tempdir().expect("tempdir");
    let file = dir.path().join("private");
    std::fs::write(&file, "color=red\n\nshape = round=ish\n").expect("written");
    let line = format!(
        "gnt-instance reinstall -f --os-parameters-private a=b --os-parameters-private-from {} \
         --os-parameters-secret-from - web1",
        file.display()
    );
    let session = Session { stdin: b"password=a,b\n".to_vec(), ..Session::new() };
    let output = session.run(&line).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    let submitted = session.cluster.submitted();
    let OpCode::InstanceReinstall(op) = &submitted[0].op else { panic!("no reinstall") };
    assert_eq!(op.osparams_private.names().collect::<Vec<_>>(), ["a", "color", "shape"]);
    assert_eq!(op.osparams_secret.names().collect::<Vec<_>>(), ["password"]);

    let session = Session { stdin: b"hunter2\n".to_vec(), ..Session::new() };
    let output = session.run("gnt-instance reinstall -f --os-parameters-secret-from - web1").await;
    assert_eq!(output.code.0, 1);
    assert!(output.stderr.contains("line 1 of - is not KEY=VALUE"), "{}", output.stderr);
    assert!(!output.stderr.contains("hunter2"), "it may be a secret");
    assert_eq!(session.cluster.submitted(), []);
}

#[tokio::test(start_paused = true)]
async fn an_oversized_file_with_secrets_is_refused() {
    let dir = tempfile::tempdir().expect("tempdir");
    let file = dir.path().join("secrets");
    // The beginning alone would be valid for each of the options.
    std::fs::write(&file, format!("a=b:c{}d=e\n", "\n".repeat(1 << 20))).expect("written");
    let file = file.display();
    for line in [
        format!("gnt-instance reinstall -f --os-parameters-secret-from {file} web1"),
        format!("gantry repository modify --s3-credentials {file} main"),
        format!("gantry repository modify --new-key-file {file} main"),
    ] {
        let session = Session::new();
        let stderr = session.run(&line).await.stderr;
        assert!(stderr.contains("is longer than"), "{line}: {stderr}");
        assert_eq!(session.cluster.submitted(), []);
    }
}

// covers: C216
#[tokio::test(start_paused = true)]
async fn starting_several_instances_asks_for_confirmation() {
    for (answer, n_submitted, code) in
        [("y\n", 2, 0), ("n\n", 0, 1), ("\n", 0, 1), ("?\ny\n", 2, 0), ("what\nn\n", 0, 1)]
    {
        let session = Session::with_terminal_input(answer);
        let output = session.run("gnt-instance startup web1 web2").await;
        assert_eq!(output.code.0, code, "{answer:?}: {}", output.stderr);
        assert_eq!(session.cluster.submitted().len(), n_submitted, "{answer:?}");
    }
}

// covers: C70 C216
#[tokio::test(start_paused = true)]
async fn remove() {
    let lines = ["gnt-instance remove web1", "gnt-instance remove -f web1"];
    Session::new().check("instance-remove", &lines).await;
    let interactive = Session::with_terminal_input("?\nn\n");
    interactive.check("instance-remove-asked", &["gnt-instance remove web1"]).await;
    assert_eq!(interactive.cluster.submitted(), []);
}

// covers: C63 C64 C216 C222
#[tokio::test(start_paused = true)]
async fn failover_and_migrate() {
    let lines = [
        "gnt-instance failover web1",
        "gnt-instance failover -f web1",
        "gnt-instance failover -f -I hail web1",
        "gnt-instance failover -f -I hail -n node2.example web1",
        "gnt-instance failover -f --cleanup web1",
        "gnt-instance failover -f web9",
        "gnt-instance migrate web1",
        "gnt-instance migrate --cleanup web1",
        "gnt-instance migrate -f web1",
        "gnt-instance migrate -f --non-live --migration-mode live web1",
    ];
    Session::new().check("instance-moves", &lines).await;
    let interactive = Session::with_terminal_input("y\nn\n");
    let line = ["gnt-instance failover --ignore-consistency web1"];
    interactive.check("instance-failover-asked", &line).await;
    assert_eq!(interactive.cluster.submitted(), []);
}

// covers: C64 C222 O41
#[tokio::test(start_paused = true)]
async fn migrate_passes_its_options_to_the_opcode() {
    let session = Session::new();
    let line = "gnt-instance migrate -f --non-live --allow-failover --ignore-ipolicy \
                --ignore-hvversions --no-runtime-changes -n node2.example web1";
    let output = session.run(line).await;
    assert_eq!(output.code.0, 0, "{}", output.stderr);
    let request = session.cluster.submitted().pop().expect("submitted");
    let fields = request.input_fields();
    for (field, value) in [
        ("mode", json!("non-live")),
        ("allow_failover", json!(true)),
        ("ignore_ipolicy", json!(true)),
        ("ignore_hvversions", json!(true)),
        ("cleanup", json!(false)),
        ("target_node", json!("node2.example")),
    ] {
        assert_eq!(fields[field], value, "{field}");
    }
}

// covers: C213
#[tokio::test(start_paused = true)]
async fn a_full_queue_is_reported() {
    let session = Session::new();
    session.cluster.fill_queue();
    let lines = [
        "gnt-instance remove -f web1",
        "gnt-instance startup --force-multiple web1 web2",
        "gnt-instance startup --submit web1",
    ];
    session.check("queue-full", &lines).await;
}

#[tokio::test(start_paused = true)]
async fn plan_is_printed_without_submitting_or_prompting() {
    let session = Session::new();
    let lines = [
        "gnt-instance startup --plan web1",
        "gnt-instance startup --plan --json web1",
        "gnt-instance shutdown --plan web1 web2",
        "gnt-instance remove --plan web1",
        "gnt-instance startup --plan --submit web1",
        "gnt-cluster destroy --plan",
        "gnt-node remove --plan node2.example",
        "gnt-cluster add-tags --plan a",
    ];
    session.check("plan", &lines).await;
    assert_eq!(session.cluster.submitted(), []);
}
