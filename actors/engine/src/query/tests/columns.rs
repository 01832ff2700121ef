//! Tests of every column of every resource, and of unknown names.

use gantry_model::config::Node;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{JobId, MasterTerm, Revision};
use gantry_model::jobs::LogKind;
use gantry_model::jobs::locks::{LockMode, LockName, LockRow};
use gantry_model::levels::LevelStatus;
use gantry_model::messages::{ClusterInfo, Fields, MasterIpStatus, RaftMembers, Versions};
use gantry_model::opcodes::JobStatus;
use gantry_model::query::{Cell, FieldKind, Resource};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::Timestamp;
use serde_json::{Value, json};
use uuid::Uuid;

use super::super::field_definitions;
use super::fixture::{Fixture, guest};
use crate::state::JobFact;
use crate::state::tests::sample::{
    began, disk, group, instance, instance_id, new_job, node, node_id,
};

/// Whether a column exists once per disk, NIC or parameter.
fn is_per_item_column(name: &str) -> bool {
    name.contains('/')
}

/// Compares all columns of one row with `expected`. An unexpected column fails the test.
fn check(fixture: &Fixture, resource: Resource, name: &str, expected: &Value) {
    let table = fixture.table(resource, &[], &[name]);
    let values = table.fields.iter().zip(&table.rows[0]).map(|(field, cell)| {
        let value = match cell {
            Cell::Value(value) => value.clone(),
            Cell::Unavailable => json!("(unavail)"),
            Cell::NoData => json!("(nodata)"),
            other => panic!("{} is {other:?}", field.name),
        };
        (field.name.clone(), value)
    });
    let values = values.filter(|(name, _)| !is_per_item_column(name));
    assert_eq!(&Value::Object(values.collect()), expected);
    assert!(table.unknown_fields.is_empty());
}

/// Merges two JSON objects, because `json!` limits the size of a literal.
fn merge(mut first: Value, second: Value) -> Value {
    let (Value::Object(first_entries), Value::Object(second)) = (&mut first, second) else {
        panic!("objects");
    };
    first_entries.extend(second);
    first
}

fn with_instance() -> Fixture {
    let mut fixture = Fixture::new();
    let mut instance = instance(1);
    instance.os = "debian".into();
    instance.tags = vec!["web".into()];
    instance.beparams.maxmem = Some(512);
    fixture.log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(instance))]);
    fixture.report(node_id(1), vec![guest(1, GuestState::Running)]);
    fixture
}

// covers: C206
#[test]
fn columns_of_an_instance() {
    let mut expected = json!({
        "name": "web1",
        "hypervisor": "fake",
        "os": "debian",
        "pnode": "node1",
        "status": "ERROR_up",
        "status.fault": "(unavail)",
        "oper_ram": 256,
        "oper_vcpus": 2,
        "oper_state": true,
        "admin_state": "down",
        "snodes": [],
        "disk_template": "fake",
        "disk_usage": 1024,
        "disk.count": 1,
        "disk.sizes": [1024],
        "disk.names": [null],
        "disk.spindles": [null],
        "disk.uuids": [disk(1, 0).uuid],
        "disk.modes": ["rw"],
        "disk.logical_ids": [null],
        "nic.count": 0,
        "nic.macs": [],
        "nic.uuids": [],
        "beparams": {"always_failover": false, "auto_balance": true, "maxmem": 512, "minmem": 512,
                     "spindle_use": 1, "vcpus": 1},
        "custom_beparams": {"maxmem": 512},
        "hvparams": {},
        "custom_hvparams": {},
        "osparams": {},
        "custom_osparams": {},
        "admin_up": false,
        "pnode.group": "default",
        "pnode.group.uuid": group().uuid,
        "snodes.group": [],
        "snodes.group.uuid": [],
        "network_port": "(unavail)",
        "console": {"instance": "web1", "kind": "msg",
                    "message": "use `gnt-instance console web1`"},
        "tags": ["web"],
        "ctime": 1,
        "mtime": 1,
        "serial_no": 1,
        "uuid": instance_id(1).to_string(),
    });
    expected["local_action"] = json!("(unavail)");
    expected["guest_state"] = json!("running");
    expected["events"] = json!([]);
    expected["disk.options"] = json!([{}]);
    expected["live_migration"] = json!(false);
    // Only kvm uses the stored machine.
    for machine_field in [
        "machine.uuid",
        "machine.cloud_init_id",
        "machine.generation",
        "disk.serials",
        "disk.slots",
        "nic.slots",
    ] {
        expected[machine_field] = json!("(unavail)");
    }
    // This hypervisor does not tell what its guests run with.
    for field in ["needs_restart", "pending_changes", "pending_changes.details"] {
        expected[field] = json!("(unavail)");
    }
    // The instance has no NICs, so all lists of NIC values are empty.
    for nic_field in [
        "nic.ips",
        "nic.ip6s",
        "nic.names",
        "nic.modes",
        "nic.links",
        "nic.vlans",
        "nic.antispoof",
        "nic.firewalls",
        "nic.options",
        "nic.bridges",
        "nic.networks",
        "nic.networks.names",
        "custom_nicparams",
    ] {
        expected[nic_field] = json!([]);
    }
    let more = json!({
        "replica_node": "(unavail)",
        "replica_time": "(unavail)",
        "admin_state_source": "admin", "forthcoming": false,
        "disks_active": false, "disk.problems": [null], "disk_health": "ok",
        "snapshots": [], "snapshot.details": [],
        "pci_devices": [], "pci_demand": {},
        "keep_apart": [], "keep_together": "(unavail)",
        "settings": {}, "protected": false, "notes": "", "start_order": "(unavail)",
        "start_delay": 0, "snapshot_schedule": "(unavail)", "project": "(unavail)",
        "last_backup": "(unavail)", "last_drill": "(unavail)", "last_successes": [],
    });
    check(&with_instance(), Resource::Instance, "web1", &merge(expected, more));
}

fn values(fixture: &Fixture, fields: &[&str]) -> Vec<Cell> {
    fixture.table(Resource::Instance, fields, &["web1"]).rows.remove(0)
}

// covers: X50
#[test]
fn single_disks_and_parameters_have_columns() {
    let fields = ["disk.size/0", "disk.name/0", "disk.size/1", "nic.mac/0", "be/maxmem", "hv/acpi"];
    let expected = [
        Cell::Value(json!(1024)),
        Cell::Unavailable,
        Cell::Unavailable,
        Cell::Unavailable,
        Cell::Value(json!(512)),
        Cell::Unavailable,
    ];
    assert_eq!(values(&with_instance(), &fields), expected);
}

// covers: X50
#[test]
fn an_alias_has_the_title_of_its_column() {
    let table = with_instance().table(Resource::Instance, &["be/memory", "sda_size"], &["web1"]);
    let defs = table.fields.iter().map(|def| (def.name.as_str(), def.title.as_str()));
    assert!(defs.eq([("be/memory", "ConfigMaxMem"), ("sda_size", "Disk/0")]));
    assert_eq!(table.rows[0], [Cell::Value(json!(512)), Cell::Value(json!(1024))]);
}

// covers: C68 C86 C112
#[test]
fn field_definitions_can_be_listed_without_rows() {
    let names = ["name", "nmae"].map(str::to_owned);
    let Fields { fields: defs, unknown_fields } =
        field_definitions(Resource::Instance, &names).expect("two");
    let docs: Vec<&str> = defs.iter().map(|def| def.doc.as_str()).collect();
    assert_eq!(docs, ["Instance name", "Unknown field 'nmae'"]);
    assert_eq!(unknown_fields, ["nmae"]);
    let all_defs = field_definitions(Resource::Instance, &[]).expect("all").fields;
    let index_of = |name: &str| all_defs.iter().position(|def| def.name == name).expect("a field");
    assert!(
        index_of("disk.size/2") < index_of("disk.size/10")
            && index_of("admin_state") < index_of("uuid")
    );
    assert!(index_of("be/maxmem") + 1 == index_of("be/memory"));
}

// covers: C206
#[test]
fn columns_of_a_node() {
    let mut expected = json!({
        "name": "node1",
        "dtotal": 10_000,
        "dfree": 9_000,
        "mtotal": 4096,
        "mnode": 512,
        "mfree": 2048,
        "pinst_cnt": 1,
        "pci_devices": {},
        "sinst_cnt": 0,
        "pinst_list": ["web1"],
        "ctotal": 4,
        "role": "M",
        "master": true,
        "master_candidate": true,
        "offline": false,
        "displaced_list": [],
        "drained": false,
        "vm_capable": true,
        "master_capable": true,
        "sinst_list": [],
        "pip": "192.0.2.1",
        "sip": "192.0.2.1",
        "address": "192.0.2.1:1811",
        "group": "default",
        "group.uuid": group().uuid,
        "bootid": Uuid::from_u128(0xb007).to_string(),
        "cnos": 4,
        "csockets": 2,
        "cnodes": "(nodata)",
        "spfree": "(nodata)",
        "sptotal": "(nodata)",
        "powered": "(unavail)",
        "hv_state": "(unavail)",
        "disk_state": "(unavail)",
        "custom_ndparams": {},
        "tags": [],
        "ctime": 1,
        "mtime": 1,
        "serial_no": 1,
        "uuid": node_id(1).to_string(),
    });
    // More entries would exceed the recursion limit of `json!`.
    expected["witness"] = json!(false);
    expected["ndparams"] = json!({
        "cpu_speed": 1, "exclusive_storage": false, "fence_address": "", "fence_agent": "",
        "fence_options": "", "fence_plug": "", "fence_user": "", "oob_program": "", "ovs": false,
        "ovs_link": "", "ovs_name": "switch1", "reboot_timeout": 900, "shutdown_policy": "stop",
        "parallel_migrations": 4, "transfer_bandwidth": 0, "transfer_streams": 4,
        "spindle_count": 1, "ssh_port": 22, "watchdog": false, "watchdog_timeout": 30,
    });
    expected["fencing"] = json!("none");
    expected["in_maintenance"] = json!(false);
    expected["last_totals"] = json!({"ctotal": 4, "dtotal": 10_000, "mnode": 512, "mtotal": 4096});
    check(&with_instance(), Resource::Node, "node1", &expected);
}

fn with_job() -> (Fixture, JobId) {
    let mut fixture = Fixture::new();
    fixture.log.now = Timestamp(2_000);
    let job = fixture.log.submit(new_job(2));
    let at = Timestamp(9);
    let kind = LogKind::Message;
    let line = JobFact::log(0, at, kind, "said".into());
    let end = JobFact::OpEnded {
        op_idx: 0,
        status: JobStatus::Success,
        result: Some(json!(["node1"])),
        fault: None,
    };
    fixture.log.apply_facts(job, vec![began(0), line, end]);
    (fixture, job)
}

// covers: C206 Q22 Q23
#[test]
fn columns_of_a_job() {
    let (mut fixture, job) = with_job();
    let end = JobFact::OpEnded {
        op_idx: 1,
        status: JobStatus::Error,
        result: None,
        fault: Some(Fault::new(FaultCode::WrongState, "no")),
    };
    fixture.log.apply_facts(job, vec![end]);
    let input = |index: u32| {
        json!({
            "OP_ID": "OP_TEST_DELAY",
            "comment": null,
            "debug_level": 0,
            "depends": null,
            "dry_run": false,
            "priority": 0,
            "reason": [["gnt:opcode:test_delay", format!("job=1;index={index}"), 2_000_000]],
            "duration": 0.001,
            "interruptible": false,
            "on_master": true,
            "on_nodes": [],
            "repeat": 0,
            "no_locks": true,
        })
    };
    let expected = json!({
        "id": 1,
        "status": "error",
        "summary": ["TEST_DELAY(0.001)", "TEST_DELAY(0.001)"],
        "user": "(unavail)",
        "project": "(unavail)",
        "priority": 0,
        "received_ts": [0, 2_000],
        "start_ts": [0, 5],
        "end_ts": [0, 2_002],
        "archived": false,
        "ops": [input(0), input(1)],
        "opstatus": ["success", "error"],
        "opresult": [["node1"], ["OpPrereqError", ["no", "wrong_state"]]],
        "oplog": [[[1, [0, 9], "message", "said"]], []],
        "opstart": [[0, 5], null],
        "opexec": [[0, 6], null],
        "opend": [[0, 2_001], [0, 2_002]],
        "oppriority": [0, 0],
    });
    check(&fixture, Resource::Job, "1", &expected);
}

// covers: L23
#[test]
fn columns_of_a_lock() {
    let mut fixture = Fixture::new();
    fixture.locks = vec![LockRow {
        name: LockName::node(node_id(1)),
        mode: Some(LockMode::Shared),
        owners: vec![JobId(1), JobId(2)],
        pending: vec![
            (LockMode::Exclusive, vec![JobId(3), JobId(4)]),
            (LockMode::Shared, vec![JobId(5)]),
        ],
    }];
    let name = format!("node/{}", node(1).name);
    let expected = json!({
        "name": name,
        "mode": "shared",
        "owner": ["1", "2"],
        "pending": [["exclusive", ["3", "4"]], ["shared", ["5"]]],
    });
    check(&fixture, Resource::Lock, &name, &expected);
}

// covers: X61
#[test]
fn every_column_of_the_cluster() {
    let mut fixture = Fixture::new();
    let cluster = fixture.log.state.cluster.as_deref().expect("a cluster").clone();
    let name = cluster.name.to_string();
    let ctime = cluster.ctime.0;
    let mtime = cluster.mtime.0;
    fixture.cluster = Some(ClusterInfo {
        cluster,
        master: node(1),
        groups: Vec::new(),
        term: MasterTerm(1),
        revision: Revision(2),
        software_version: "1.2.3".into(),
        architecture: "x86_64".into(),
        versions: Versions { protocol: 3, configuration: 6, os_api: 0, export: 0, vcs: "".into() },
        level: LevelStatus::default(),
        master_ip: MasterIpStatus::default(),
        raft_members: RaftMembers::default(),
        unreported_nodes: Vec::new(),
        detached: Vec::new(),
    });
    let expected = json!({
        "architecture": ["64bit", "x86_64"],
        "cluster_name": name,
        "config_version": 6,
        "ctime": ctime,
        "drain_flag": false,
        "export_version": 0,
        "master_node": node(1).name.to_string(),
        "mtime": mtime,
        "name": name,
        "os_api_version": 0,
        "protocol_version": 3,
        "software_version": "1.2.3",
        "tags": [],
        "vcs_version": "(gantry) version v1.2.3",
        "volume_group_name": null,
        "watcher_pause": "(unavail)",
    });
    check(&fixture, Resource::Cluster, &name, &expected);
}

#[test]
fn a_lock_that_is_only_waited_for_has_no_owner() {
    let mut fixture = Fixture::new();
    let name = LockName::bgl();
    let mode = None;
    fixture.locks = vec![LockRow { name, mode, owners: Vec::new(), pending: Vec::new() }];
    let table = fixture.table(Resource::Lock, &["mode", "owner", "pending"], &[]);
    let cells = [json!(null), json!([]), json!([])].map(Cell::Value);
    assert_eq!(table.rows, [cells]);
}

// covers: C85
#[test]
fn a_job_that_does_not_exist_has_a_row_with_its_number() {
    let (fixture, job) = with_job();
    let table = fixture.table(Resource::Job, &["status", "id", "nope"], &["99", &job.to_string()]);
    assert_eq!(table.rows[0], [Cell::Unavailable, Cell::Value(json!(99)), Cell::Unknown]);
    assert_eq!(table.rows[1][1], Cell::Value(json!(job.0)));
}

#[test]
fn an_instance_without_os_has_none() {
    let mut fixture = Fixture::new();
    fixture.log.apply_config(vec![ConfigDelta::InstanceAdd(Box::new(instance(1)))]);
    assert_eq!(fixture.cell(Resource::Instance, "os", "web1"), Cell::Unavailable);
}

#[test]
fn a_job_shows_its_in_memory_status_until_it_ends() {
    let (mut fixture, job) = with_job();
    let status = |fixture: &Fixture| fixture.cell(Resource::Job, "status", "1");
    assert_eq!(status(&fixture), Cell::Value("queued".into()));
    assert_eq!(fixture.cell(Resource::Job, "end_ts", "1"), Cell::Unavailable);
    fixture.jobs.insert(job, JobStatus::Waiting);
    assert_eq!(status(&fixture), Cell::Value("waiting".into()));
    fixture.log.apply(fixture.log.cancel_command(job));
    let fault = Some(Fault::new(FaultCode::Canceled, "canceled"));
    let end = JobFact::OpEnded { op_idx: 1, status: JobStatus::Canceled, result: None, fault };
    fixture.log.apply_facts(job, vec![end]);
    assert_eq!(status(&fixture), Cell::Value("canceled".into()), "the in-memory status is stale");
}

#[test]
fn roles_of_nodes_are_ganetis_letters() {
    let mut fixture = Fixture::new();
    let add = |node| ConfigDelta::NodeAdd(Box::new(node));
    fixture.log.apply_config(vec![
        add(Node { master_candidate: true, drained: true, ..node(4) }),
        add(Node { drained: true, offline: true, ..node(5) }),
        add(Node { offline: true, ..node(6) }),
    ]);
    let table = fixture.table(Resource::Node, &["role"], &[]);
    let roles: Vec<Cell> = table.rows.into_iter().flatten().collect();
    let expected = ["M", "R", "R", "C", "D", "O"].map(|role| Cell::Value(role.into()));
    assert_eq!(roles, expected);
}

// covers: C207
#[test]
fn live_fields_of_offline_or_disconnected_nodes_have_no_value() {
    let mut fixture = Fixture::new();
    let offline = Node { offline: true, ..node(4) };
    fixture.log.apply_config(vec![ConfigDelta::NodeAdd(Box::new(offline))]);
    let live = ["dtotal", "dfree", "mtotal", "mnode", "mfree", "ctotal", "bootid"];
    for node in [2, 3, 4] {
        fixture.report(node_id(node), Vec::new());
    }
    fixture.observed.mark_disconnected(node_id(3));
    let table = fixture.table(Resource::Node, &live, &["node1", "node3", "node4"]);
    assert_eq!(table.rows[0], vec![Cell::NoData; live.len()], "never reported");
    assert_eq!(table.rows[1], vec![Cell::NoData; live.len()], "disconnected");
    assert_eq!(table.rows[2], vec![Cell::Offline; live.len()]);
    let known = fixture.table(Resource::Node, &live, &["node2"]);
    assert!(known.rows[0].iter().all(|cell| matches!(cell, Cell::Value(_))));
}

// covers: C207
#[test]
fn an_unknown_field_is_reported_and_has_unknown_cells() {
    let fixture = with_instance();
    let table = fixture.table(Resource::Instance, &["name", "nmae", "uuid"], &[]);
    assert_eq!(table.unknown_fields, ["nmae"]);
    assert_eq!(table.fields[1].name, "nmae");
    assert_eq!(table.fields[1].kind, FieldKind::Other);
    assert_eq!(table.rows[0][0], Cell::Value("web1".into()));
    assert_eq!(table.rows[0][1], Cell::Unknown);
}

#[test]
fn columns_come_in_the_order_asked_for() {
    let fixture = with_instance();
    let table = fixture.table(Resource::Instance, &["uuid", "name", "name"], &[]);
    let names: Vec<&str> = table.fields.iter().map(|field| field.name.as_str()).collect();
    assert_eq!(names, ["uuid", "name", "name"]);
    assert_eq!(table.rows[0][1], table.rows[0][2]);
}

#[test]
fn a_name_that_does_not_exist_is_refused() {
    let fixture = with_instance();
    for (resource, text) in [
        (Resource::Instance, "Instance name nope not found"),
        (Resource::Node, "Node name nope not found"),
        (Resource::Job, "job nope does not exist"),
        (Resource::Lock, "lock nope does not exist"),
        (Resource::Cluster, "cluster nope does not exist"),
    ] {
        let fault = fixture.try_table(resource, &[], &["nope"]).expect_err("there is none");
        assert_eq!((fault.code, fault.message.as_str()), (FaultCode::UnknownEntity, text));
    }
}

#[test]
fn objects_are_found_by_name_in_any_case_and_by_id() {
    let fixture = with_instance();
    let name = Cell::Value("web1".into());
    assert_eq!(fixture.cell(Resource::Instance, "name", "WEB1"), name);
    assert_eq!(fixture.cell(Resource::Instance, "name", &instance_id(1).to_string()), name);
    let name = Cell::Value("node2".into());
    assert_eq!(fixture.cell(Resource::Node, "name", &node_id(2).to_string()), name);
}

#[test]
fn rows_are_in_natural_order_or_in_the_requested_order() {
    let mut fixture = Fixture::new();
    let add = |number| ConfigDelta::InstanceAdd(Box::new(instance(number)));
    fixture.log.apply_config([10, 2, 1].map(add).to_vec());
    let names = |requested: &[&str]| {
        let table = fixture.table(Resource::Instance, &["name"], requested);
        table.rows.into_iter().flatten().collect::<Vec<_>>()
    };
    let cells = |names: [&str; 3]| names.map(|name| Cell::Value(name.into()));
    assert_eq!(names(&[]), cells(["web1", "web2", "web10"]));
    assert_eq!(names(&["web2", "web10", "web1"]), cells(["web2", "web10", "web1"]));
    let nodes = fixture.table(Resource::Node, &["pinst_list"], &["node1"]);
    assert_eq!(nodes.rows[0][0], Cell::Value(json!(["web1", "web2", "web10"])));
}

#[test]
fn every_column_has_a_unique_name_a_title_and_a_description() {
    for resource in Resource::ALL {
        let Fields { fields: defs, unknown_fields } =
            field_definitions(resource, &[]).expect("all");
        assert!(unknown_fields.is_empty());
        for (idx, def) in defs.iter().enumerate() {
            assert!(!def.title.is_empty() && !def.doc.is_empty(), "{}", def.name);
            assert!(!def.title.contains(' '), "{}: Ganeti's titles have no spaces", def.name);
            assert!(!defs[..idx].iter().any(|other| other.name == def.name), "{}", def.name);
        }
    }
}
