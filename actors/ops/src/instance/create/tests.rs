//! Tests of OP_INSTANCE_CREATE.

use std::collections::BTreeMap;
use std::sync::Arc;

use gantry_model::config::{AdminState, DiskLocation, DiskTemplate};
use gantry_model::errors::FaultCode;
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::{InstanceCreate, NicRequest};
use gantry_model::params::{HypervisorKind, PrivateParams};
use gantry_model::rpc::calls::NodeCall;
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::GuestState;
use gantry_model::units::MiB;
use serde_json::json;

use super::sizes::{MEMORY_MAX, VCPUS_MAX};
use super::{DISK_SIZE_MAX, DISKS_MAX};
use crate::fixture::{Fixture, all_steps, node_id, node_name};
use crate::samples::create;

fn argument_error(change: impl FnOnce(&mut InstanceCreate)) -> String {
    let mut op = create();
    change(&mut op);
    let fault = crate::check_arguments(&op.into()).expect_err("accepted");
    assert_eq!(fault.code, FaultCode::WrongInput);
    fault.message
}

fn no_image(op: &mut InstanceCreate) {
    op.osparams = BTreeMap::new();
    op.no_install = true;
}

// covers: O31
#[test]
fn locks_are_the_new_name_and_the_node_with_its_resources() {
    assert_eq!(
        Fixture::new().locks(create()),
        [[
            "cluster/BGL Hold(Shared)",
            "instance/web1 Hold(Exclusive)",
            "node/node2 Hold(Exclusive)",
            "node-res/node2 Hold(Exclusive)",
        ]]
    );
}

#[test]
fn invalid_disk_nic_and_size_arguments_are_rejected() {
    assert_eq!(
        argument_error(|op| op.disk_template = DiskTemplate::Diskless),
        "a diskless instance takes no disks"
    );
    assert_eq!(argument_error(|op| op.disks.clear()), "template file needs a disk");
    assert_eq!(
        argument_error(|op| op.disks = vec![op.disks[0].clone(); DISKS_MAX + 1]),
        "17 disks, at most 16"
    );
    for size in [0, DISK_SIZE_MAX.0 + 1] {
        let text = argument_error(|op| op.disks[1].size = MiB(size));
        assert_eq!(text, format!("disk 1: size {size} MiB is not between 1 and 67108864 MiB"));
    }
    for name in ["", "a\nb", &"a".repeat(256)] {
        let text = argument_error(|op| op.disks[1].name = Some(name.into()));
        assert_eq!(
            text,
            "disk 1: its name is not a name of at most 255 bytes other than a number, or none"
        );
        let nic = NicRequest { name: Some(name.into()), ..NicRequest::default() };
        let text = argument_error(|op| op.nics = vec![nic]);
        assert_eq!(
            text,
            "interface 0: its name is not a name of at most 255 bytes other than a number, or none"
        );
    }
    for memory in [0, MEMORY_MAX + 1] {
        let text = argument_error(|op| op.beparams.maxmem = Some(memory));
        assert_eq!(text, format!("memory must be between 1 and 16777216 MiB, not {memory} MiB"));
    }
    let text = argument_error(|op| op.beparams.minmem = Some(0));
    assert_eq!(text, "memory must be between 1 and 16777216 MiB, not 0 MiB");
    for vcpus in [0, VCPUS_MAX + 1] {
        let text = argument_error(|op| op.beparams.vcpus = Some(vcpus));
        assert_eq!(
            text,
            format!("the number of virtual CPUs must be between 1 and 1024, not {vcpus}")
        );
    }
}

#[test]
fn invalid_os_arguments_are_rejected() {
    let set = |op: &mut InstanceCreate, name: &str, value: &str| {
        op.osparams.insert(name.into(), value.into());
    };
    let nameless = argument_error(|op| {
        op.os_type = None;
        set(op, "dhcp", "yes");
    });
    assert!(nameless.starts_with("unknown OS parameter \"dhcp\""), "{nameless}");
    assert_eq!(
        argument_error(|op| set(op, "os-image", "debian.raw")),
        "os-image must be an absolute path, or an http or https URL"
    );
    assert_eq!(
        argument_error(|op| op.no_install = true),
        "os-image and no-install cannot be used together"
    );
    assert_eq!(
        argument_error(|op| {
            op.disks.clear();
            op.disk_template = DiskTemplate::Diskless;
        }),
        "os-image needs a disk to copy it to"
    );
}

fn with_os() -> InstanceCreate {
    InstanceCreate { os_type: Some("debian".into()), ..create() }
}

// covers: L42
#[test]
fn os_is_installed_after_the_image_without_node_locks() {
    let fixture = Fixture::new();
    let op = with_os().into();
    let steps = crate::fixture::all_steps(&op, &fixture.check(&op).expect("accepted"));
    let index = steps.iter().position(|step| step.name.contains("create script")).expect("runs");
    assert_eq!(steps[index - 1].name, "copy an image onto disk 0");
    assert_eq!(steps[index].keeps.as_ref().map(Vec::len), Some(2), "the cluster and the instance");
}

fn private_params(name: &str, value: &str) -> PrivateParams {
    [(name.to_owned(), value.to_owned())].into_iter().collect()
}

// covers: O31 C60 P14
#[test]
fn public_and_private_os_params_are_stored() {
    let mut fixture = Fixture::new();
    let mut op = InstanceCreate { osparams_private: private_params("key", "hunter2"), ..with_os() };
    op.osparams.insert("dhcp".into(), "yes".into());
    crate::check_arguments(&op.clone().into()).expect("accepted");
    fixture.run(op);
    let added = fixture.instance();
    assert_eq!(added.osparams_private.reveal("key"), Some("hunter2"));
    assert_eq!(added.osparams.get("dhcp").map(String::as_str), Some("yes"));
}

// covers: P14
#[test]
fn a_parameter_is_public_or_private_and_the_image_is_public() {
    let twice = argument_error(|op| {
        op.osparams.insert("key".into(), "x".into());
        op.osparams_private = private_params("key", "hunter2");
    });
    assert!(
        twice.starts_with("Cannot assign multiple values to OS parameters: \"key\""),
        "{twice}"
    );
    let image = argument_error(|op| {
        op.os_type = with_os().os_type;
        op.osparams.clear();
        op.osparams_private = private_params("os-image", "/a");
    });
    assert!(image.contains("os-image cannot be private"), "{image}");
    assert!(!twice.contains("hunter2"));
}

// covers: O31 C60
#[test]
fn an_os_or_an_image_must_be_named_unless_nothing_is_installed() {
    let text = argument_error(|op| {
        op.os_type = None;
        op.osparams = [("osimage".into(), "/srv/a".into())].into();
    });
    assert!(text.contains("-O os-image=PATH (not osimage), or --no-install"), "{text}");
    let empty = InstanceCreate { os_type: None, osparams: [].into(), no_install: true, ..create() };
    assert!(crate::check_arguments(&empty.into()).is_ok());
    let only_image = InstanceCreate { os_type: None, ..create() };
    assert!(crate::check_arguments(&only_image.into()).is_ok());
}

#[test]
fn fake_disks_accept_any_os() {
    let mut op = with_os();
    op.osparams.clear();
    op.disk_template = DiskTemplate::Fake;
    assert!(crate::check_arguments(&op.into()).is_ok());
}

#[test]
fn arguments_are_checked_again_with_the_state() {
    let op = InstanceCreate { no_install: true, ..create() };
    let (code, text) = Fixture::new().check_error(op);
    assert_eq!(code, FaultCode::WrongInput);
    assert_eq!(text, "os-image and no-install cannot be used together");
}

// covers: I1
#[test]
fn a_name_that_is_taken_is_refused() {
    let (code, text) = Fixture::with_instance().check_error(create());
    assert_eq!(code, FaultCode::AlreadyExists);
    assert_eq!(text, "Instance 'web1' is already in the cluster");
}

// covers: I1
#[test]
fn primary_node_must_exist_and_be_usable() {
    let fixture = Fixture::new();
    let create_on = |pnode| InstanceCreate { pnode, ..create() };
    assert_eq!(
        fixture.check_error(create_on(Some(node_name(8)))),
        (FaultCode::UnknownEntity, "Node 'node8' not known".into())
    );
    for (change, text) in [
        ((|node| node.offline = true) as fn(&mut gantry_model::config::Node), "offline"),
        (|node| node.drained = true, "drained"),
        (|node| node.vm_capable = false, "non-vm_capable"),
    ] {
        let mut fixture = Fixture::new();
        fixture.change_node(2, change);
        let text = format!("Cannot use {text} primary node 'node2'");
        assert_eq!(fixture.check_error(create()), (FaultCode::WrongState, text));
    }
}

// covers: I1
#[test]
fn hypervisor_and_template_must_be_enabled() {
    let kvm = Some(HypervisorKind::Kvm);
    assert_eq!(
        Fixture::new().check_error(InstanceCreate { hypervisor: kvm, ..create() }),
        (
            FaultCode::WrongState,
            "Selected hypervisor (kvm) not enabled in the cluster (fake)".into()
        )
    );
    let fake = InstanceCreate { disk_template: DiskTemplate::Fake, ..create() };
    assert_eq!(
        Fixture::new().check_error(fake),
        (
            FaultCode::WrongState,
            "Disk template 'fake' is not enabled in cluster. Enabled disk templates are: \
             file,fake-mirrored,diskless"
                .into()
        )
    );
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| cluster.enabled_hypervisors.clear());
    assert_eq!(fixture.check_error(create()).1, "no hypervisor is enabled");
}

// covers: I1
#[test]
fn disks_must_fit() {
    let mut fixture = Fixture::new();
    fixture.storage_free = MiB(1535);
    assert_eq!(
        fixture.check_error(create()),
        (
            FaultCode::InsufficientResources,
            "not enough space in /srv/disks on node node2: needed 1536 MiB, free 1535 MiB".into()
        )
    );
    fixture.storage_free = MiB(1536);
    assert!(fixture.check(&create().into()).is_ok());
}

#[test]
fn an_image_must_fit_onto_the_first_disk() {
    let mut fixture = Fixture::new();
    fixture.image_size = MiB(1025);
    let (code, text) = fixture.check_error(create());
    assert_eq!(code, FaultCode::WrongInput);
    assert_eq!(text, "image /images/debian.raw needs a disk of 1025 MiB; disk 0 has 1024 MiB");
    fixture.image_size = MiB(1024);
    assert!(fixture.check(&create().into()).is_ok());
}

// covers: I1
#[test]
fn memory_is_checked_only_when_starting_but_the_hypervisor_always() {
    let mut fixture = Fixture::new();
    fixture.info.memory_free = MiB(127);
    assert_eq!(
        fixture.check_error(create()),
        (
            FaultCode::InsufficientResources,
            "not enough memory on node node2 for instance web1: needed 128 MiB, free 127 MiB; \
             memory reserved for other instances does not count as free"
                .into()
        )
    );
    let stopped = || InstanceCreate { start: false, ..create() };
    assert!(fixture.check(&stopped().into()).is_ok());
    fixture.info.hypervisors.clear();
    for op in [create(), stopped()] {
        let text = "node node2 has no usable hypervisor fake".into();
        assert_eq!(fixture.check_error(op), (FaultCode::EnvironmentError, text));
    }
}

// covers: I1
#[test]
fn minmem_must_not_exceed_maxmem() {
    let fixture = Fixture::new();
    let mut op = create();
    op.beparams.minmem = Some(513);
    op.beparams.maxmem = Some(512);
    assert_eq!(
        fixture.check_error(op.clone()),
        (
            FaultCode::WrongInput,
            "beparams: minmem of 513 MiB exceeds maxmem of 512 MiB; -B memory=SIZE sets both"
                .into()
        )
    );
    op.beparams.minmem = Some(512);
    assert!(fixture.check(&op.clone().into()).is_ok());
    // Either value may come from the cluster defaults.
    op.beparams.maxmem = None;
    let default = fixture.state.cluster.as_ref().expect("there is one").beparams.maxmem;
    op.beparams.minmem = Some(default + 1);
    assert_eq!(fixture.check_error(op).0, FaultCode::WrongInput);
}

#[test]
fn failed_or_missing_node_answer_rejects_the_opcode() {
    let mut fixture = Fixture::new();
    fixture.fact_override = Some(Fact::No { reason: "no such directory".into() });
    assert_eq!(
        fixture.check_error(create()),
        (FaultCode::EnvironmentError, "node node2: no such directory".into())
    );
    fixture.fact_override = Some(Fact::Unreachable { reason: "not connected".into() });
    let fault = fixture.check(&create().into()).expect_err("silent");
    assert_eq!(fault.message, "node node2 does not answer: not connected");
    assert!(fault.retryable);
    fixture.fact_override = Some(Fact::Guest(None));
    assert_eq!(fixture.check_error(create()).0, FaultCode::InternalError);
}

// covers: O31 I1
#[test]
fn step_order_is_disks_image_config_start() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.step_names(create()),
        [
            "create disk 0",
            "create disk 1",
            "copy an image onto disk 0",
            "add instance web1",
            "begin the first run of the instance",
            "start instance web1",
        ]
    );
    let mut stopped = InstanceCreate { start: false, ..create() };
    no_image(&mut stopped);
    assert_eq!(
        fixture.step_names(stopped),
        ["create disk 0", "create disk 1", "add instance web1"]
    );
}

// covers: O31
#[test]
fn created_instance_matches_the_request() {
    let mut fixture = Fixture::new();
    let mut op = create();
    op.beparams.maxmem = Some(512);
    assert_eq!(fixture.run(op), json!(["node2"]));
    let instance = fixture.instance().clone();
    assert_eq!(instance.primary, node_id(2));
    assert_eq!(instance.admin_state, AdminState::Up);
    assert_eq!(instance.hypervisor(), HypervisorKind::Fake);
    assert_eq!(instance.disks.iter().map(|disk| disk.size.0).collect::<Vec<_>>(), [1024, 512]);
    assert_eq!(fixture.nodes.imaged_disks, [instance.disks[0].uuid].into());
    let guest = &fixture.nodes.guests[&instance.uuid];
    assert_eq!((guest.state, guest.memory), (GuestState::Running, MiB(512)));
    assert_eq!(guest.epoch, instance.run_epoch);
}

#[test]
fn unstarted_instance_is_marked_down() {
    let mut fixture = Fixture::new();
    fixture.run(InstanceCreate { start: false, ..create() });
    assert_eq!(fixture.instance().admin_state, AdminState::Down);
    assert!(fixture.nodes.guests.is_empty());
}

// covers: O31 C60
#[test]
fn no_install_overrides_start() {
    let mut fixture = Fixture::new();
    // The lack of memory does not matter, because the instance is not started.
    fixture.info.memory_free = MiB(1);
    let mut op = create();
    no_image(&mut op);
    assert!(op.start);
    fixture.run(op);
    assert_eq!(fixture.instance().admin_state, AdminState::Down);
    assert!(fixture.nodes.guests.is_empty());
}

fn log_lines(fixture: &Fixture, op: InstanceCreate) -> Vec<String> {
    let op = op.into();
    let plan = fixture.check(&op).expect("not refused");
    let steps = all_steps(&op, &plan).into_iter();
    let texts = steps.filter_map(|step| step.log_message);
    texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>()).collect()
}

// covers: C215
#[test]
fn job_log_matches_ganeti() {
    let fixture = Fixture::new();
    let expected = [
        "* disk 0, size 1024M",
        "* disk 1, size 512M",
        "* creating instance disks...",
        "* imaging instance disks...",
        " - INFO: Imaging disk '0' for instance 'web1' on node 'node2'",
        "adding instance web1 to cluster config",
        "adding disks to cluster config",
        "* starting instance...",
    ];
    assert_eq!(log_lines(&fixture, create()), expected);
    let mut op = create();
    no_image(&mut op);
    op.disk_template = DiskTemplate::Diskless;
    op.disks = Vec::new();
    let expected = [
        " - INFO: No-installation mode selected, disabling startup",
        "* creating instance disks...",
        "adding instance web1 to cluster config",
        "adding disks to cluster config",
    ];
    assert_eq!(log_lines(&fixture, op.clone()), expected);
    op.start = false;
    assert_eq!(log_lines(&fixture, op), expected[1..]);
}

#[test]
fn each_disk_gets_its_own_file() {
    let fixture = Fixture::new();
    let paths = |op: InstanceCreate| {
        let op = op.into();
        let plan = fixture.check(&op).expect("not refused");
        let steps = all_steps(&op, &plan).into_iter();
        let calls = steps.filter_map(|step| match step.action {
            StepAction::Call { call, .. } => Some(*call),
            _ => None,
        });
        let paths = calls.filter_map(|call| match call {
            NodeCall::DiskCreate(call) => Some(format!("{:?}", call.disk.location)),
            _ => None,
        });
        paths.collect::<Vec<_>>()
    };
    let paths = paths(create());
    assert_eq!(paths.len(), 2);
    assert_ne!(paths[0], paths[1]);
    assert!(paths.iter().all(|path| path.contains("/srv/disks/web1/")), "{paths:?}");
}

// covers: D5 S26
#[test]
fn sharedfile_disks_use_the_shared_file_storage_dir() {
    let mut fixture = Fixture::new();
    let op = InstanceCreate { disk_template: DiskTemplate::SharedFile, ..create() };
    let (code, text) = fixture.check_error(op.clone());
    assert_eq!(code, FaultCode::WrongState);
    assert!(text.starts_with("Disk template 'sharedfile' is not enabled in cluster."), "{text}");
    let cluster = Arc::make_mut(fixture.state.cluster.as_mut().expect("there is one"));
    cluster.enabled_disk_templates.push(DiskTemplate::SharedFile);
    let text = "the cluster has no directory for template sharedfile".to_owned();
    assert_eq!(fixture.check_error(op.clone()), (FaultCode::WrongState, text));
    let cluster = Arc::make_mut(fixture.state.cluster.as_mut().expect("there is one"));
    cluster.shared_file_storage_dir = "/srv/shared".into();
    let op = op.into();
    let steps = all_steps(&op, &fixture.check(&op).expect("not refused"));
    let create = steps.into_iter().find_map(|step| match step.action {
        StepAction::Call { call, .. } => match *call {
            NodeCall::DiskCreate(call) => Some(call),
            _ => None,
        },
        _ => None,
    });
    let call = create.expect("a disk is made");
    let DiskLocation::SharedFile { path } = &call.disk.location else { panic!("{call:?}") };
    assert!(path.starts_with("/srv/shared/web1/"), "{path}");
}

// covers: L40 L41 L42
#[test]
fn node_locks_are_released_early() {
    let fixture = Fixture::new();
    let kept = |op: InstanceCreate| {
        let op = op.into();
        let plan = fixture.check(&op).expect("not refused");
        let steps = all_steps(&op, &plan).into_iter();
        let kept = steps.filter_map(|step| {
            let keeps = step.keeps?.into_iter().map(|(name, _)| name.level.as_str());
            Some((step.name, keeps.collect::<Vec<_>>().join(" ")))
        });
        kept.collect::<Vec<_>>()
    };
    let added = ("add instance web1".to_owned(), "cluster instance".to_owned());
    let image = ("copy an image onto disk 0".to_owned(), "cluster instance node-res".to_owned());
    assert_eq!(kept(create()), [image, added.clone()]);
    let mut empty = create();
    no_image(&mut empty);
    assert_eq!(kept(empty), [added]);
}

#[test]
fn a_guest_that_its_node_cannot_run_gets_no_disks() {
    let mut fixture = Fixture::new();
    fixture.can_run = Fact::No { reason: "there is no bridge br7".to_owned() };
    let text = fixture.check_error(create()).1;
    assert!(text.contains("node node2: there is no bridge br7"), "{text}");
    fixture.run(InstanceCreate { start: false, ..create() });
}

#[test]
fn concurrent_diskless_creations_cannot_overcommit_memory() {
    let mut fixture = Fixture::new();
    let large = |name: &str| -> gantry_model::opcodes::OpCode {
        let mut op = InstanceCreate { start: true, ..crate::samples::diskless() };
        op.instance_name = name.parse().expect("valid");
        op.beparams.maxmem = Some(1500);
        op.into()
    };
    assert!(fixture.locks(large("a")).concat().contains(&"node-res/node2 Hold(Shared)".to_owned()));
    let late = crate::fixture::all_steps(&large("b"), &fixture.check(&large("b")).expect("fits"));
    fixture.run(large("a"));
    let fault = fixture.execute(&late[0].action).expect_err("the memory is taken");
    assert_eq!(fault.code, FaultCode::InsufficientResources, "{fault}");
}
