//! Tests with the configurations of a real Ganeti 3.0.2 and 3.1, whose secrets were replaced.

use gantry_model::config::Instance;
use gantry_model::config::machine::PciAddress;
use gantry_model::params::SecurityModel;
use gantry_model::units::Timestamp;
use serde_json::{Value, json};

use super::export::export;
use super::format::Config;
use super::import::{Import, RunningGuests, import};
use crate::report::Report;

const CONFIG_3_0: &str = include_str!("../../samples/config-3.0.2.data");
const CONFIG_3_1: &str = include_str!("../../samples/config-3.1.data");

const DB1: &str = "/instances/068e388a-1899-4b65-8893-8a0ab20338f0";
const DB1_DISK: &str = "/disks/9f927d65-7d02-4497-8150-4700b75ac679";
const LV1_DISK: &str = "/disks/6861ab49-2cb9-47fd-b2ca-10e02ac8a835";

/// Returns the sample of 3.1 with these values, each at a JSON pointer.
fn changed(changes: &[(String, Value)]) -> String {
    let mut config: Value = serde_json::from_str(CONFIG_3_1).expect("JSON");
    for (pointer, value) in changes {
        let (parent, key) = pointer.rsplit_once('/').expect("a pointer");
        match config.pointer_mut(parent).expect("it exists") {
            Value::Array(items) => items[key.parse::<usize>().expect("an index")] = value.clone(),
            object => object[key] = value.clone(),
        }
    }
    config.to_string()
}

fn convert(text: &str) -> Result<(Config, Import), String> {
    let config = Config::parse(text.as_bytes()).map_err(|finding| finding.to_string())?;
    let mut report = Report::default();
    let import = import(&config, &RunningGuests::new(), &mut report);
    let import =
        import.filter(|_| report.obstacles.is_empty()).ok_or_else(|| report.to_string())?;
    Ok((config, import))
}

fn find<'a>(import: &'a Import, name: &str) -> &'a Instance {
    import.state.find_instance(name).expect("it is imported")
}

fn hand_back(text: &str) -> (Config, Config) {
    let (config, import) = convert(text).expect("no obstacles");
    let mut inventory = gantry_ops::merge::collect_inventory(&import.state).expect("a cluster");
    inventory.filters = import.filters;
    for node in &mut inventory.nodes {
        node.offline = false;
    }
    let exported = export(&inventory, &config, config.cluster.master_node, Timestamp(1));
    (config, exported.expect("Ganeti can express it"))
}

/// Removes what may differ: times, the order of two replicas, and what is only reserved.
fn normalize(value: &mut Value) {
    match value {
        Value::Number(number) => *value = json!(number.as_f64()),
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(fields) => {
            let volatile = ["ctime", "mtime", "serial_no", "iv_name", "tcpudp_port_pool"];
            fields.retain(|key, field| {
                !volatile.contains(&key.as_str()) && field.get("forthcoming").is_none()
            });
            if let Some(Value::Array(nodes)) = fields.get_mut("nodes") {
                nodes.sort_by_key(Value::to_string);
            }
            if let Some(Value::Array(id)) = fields.get_mut("logical_id")
                && id.len() == 6
                && id[0].as_str() > id[1].as_str()
            {
                id.swap(0, 1);
                id.swap(3, 4);
            }
            fields.values_mut().for_each(normalize);
        }
        _ => {}
    }
}

#[track_caller]
fn assert_round_trip(text: &str) {
    let mut before: Value = serde_json::from_str(text).expect("JSON");
    let mut after = json!(hand_back(text).1);
    normalize(&mut before);
    normalize(&mut after);
    for (section, objects) in before.as_object().expect("an object") {
        for (key, object) in objects.as_object().into_iter().flatten() {
            assert_eq!(&after[section][key], object, "{section}.{key}");
        }
    }
    assert_eq!(after, before);
}

#[test]
fn an_unchanged_cluster_goes_back_as_it_came() {
    assert_round_trip(CONFIG_3_0);
    assert_round_trip(CONFIG_3_1);
}

#[test]
fn shared_disks_go_back_as_they_came() {
    let disks = [
        ("rbd", json!(["rbd", "a.rbd.disk0"]), json!({ "access": "userspace" })),
        ("ext", json!(["san", "a.ext.disk0"]), json!({ "provider": "san", "lun": "4" })),
        ("gluster", json!(["loop", "ganeti/a.0"]), json!({})),
        ("blockdev", json!(["manual", "/dev/disk/by-id/a"]), json!({})),
    ];
    for (template, id, params) in disks {
        let fields = [
            ("dev_type", json!(template)),
            ("logical_id", id),
            ("params", params),
            ("nodes", json!([])),
        ];
        assert_round_trip(&changed(
            &fields.map(|(key, value)| (format!("{LV1_DISK}/{key}"), value)),
        ));
    }
}

#[test]
fn a_filter_keeps_its_watermark() {
    let uuid = "11111111-2222-4333-8444-555555555555";
    let filter = json!({
        "uuid": uuid, "watermark": 41, "priority": 2, "action": ["RATE_LIMIT", 3],
        "predicates": [["jobid", [">", "id", "watermark"]]], "reason_trail": [["a", "b", 7]],
    });
    assert_round_trip(&changed(&[(format!("/filters/{uuid}"), filter)]));
}

#[test]
fn a_forthcoming_instance_goes_back_with_a_free_port_and_free_minors() {
    let (_, exported) = hand_back(CONFIG_3_1);
    let mut text = json!(exported).to_string();
    assert!(text.contains(r#""forthcoming":true"#));
    text = text.replace(r#""forthcoming":true"#, r#""forthcoming":false"#);
    let (_, import) = convert(&text).unwrap();
    assert_eq!(find(&import, "later1").disks.len(), 1);
}

#[test]
fn the_minors_of_an_instance_that_has_failed_over_follow_their_nodes() {
    let (_, import) = convert(CONFIG_3_1).unwrap();
    let link = find(&import, "db2").disks[0].location.link().unwrap();
    assert_eq!(link.minors(), [0, 1]);
    assert_eq!(link.addresses, ["203.0.113.13", "203.0.113.12"]);
}

#[test]
fn a_nic_gets_the_slot_after_the_disks() {
    let (_, import) = convert(CONFIG_3_1).unwrap();
    let slot =
        |name| find(&import, name).machine.devices.nics.values().next().unwrap().attachment.pci;
    assert_eq!([slot("web1"), slot("new1")], [13, 14].map(|slot| Some(PciAddress::Slot(slot))));
}

#[test]
fn none_of_our_defaults_reach_an_instance() {
    let (_, import) = convert(CONFIG_3_1).unwrap();
    let kvm = &import.first_entry.cluster.hvparams.kvm;
    assert_eq!((kvm.security_model, kvm.vhost_net), (SecurityModel::None, false));
    let web1 = find(&import, "web1");
    assert_eq!(web1.nics[0].firewall.antispoof, None);
    assert!(web1.machine.devices.disks.values().all(|disk| disk.serial.is_none()));
}

#[test]
fn damage_is_reported_with_its_place() {
    let nobody = json!("00000000-0000-4000-8000-000000000000");
    let cases = [
        ("/version".to_owned(), json!(2_160_000), "version: 2160000 is neither"),
        ("/cluster/new_key".to_owned(), json!(1), "cluster.new_key: unknown field"),
        ("/cluster/master_node".to_owned(), nobody.clone(), "cluster.master_node: there is no"),
        ("/cluster/hvparams/kvm/acpi".to_owned(), json!("maybe"), "cluster, hvparams of kvm"),
        (format!("{DB1}/admin_state"), json!("lost"), "8a0ab20338f0.admin_state: unknown"),
        (format!("{DB1}/uuid"), nobody.clone(), "8a0ab20338f0.uuid"),
        (format!("{DB1}/primary_node"), nobody.clone(), "8a0ab20338f0.primary_node"),
        (format!("{DB1}/disks/0"), nobody, "8a0ab20338f0.disks: there is no disk"),
        (format!("{DB1}/nics/0/mac"), json!("aa:00:00:6b:a7:c8"), "already in use"),
        (format!("{DB1_DISK}/children"), json!([]), "4700b75ac679: children must be"),
        (format!("{DB1_DISK}/logical_id/4"), json!(1), "minor 1 on node2.gnt.example is used"),
        (format!("{DB1_DISK}/logical_id/2"), json!(11_004), "port 11004"),
    ];
    for (pointer, value, expected) in cases {
        let error = convert(&changed(&[(pointer, value)])).err().expect(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_truncated_file_is_reported_with_its_column() {
    let error = convert(&changed(&[])[..9000]).err().unwrap();
    assert!(error.contains("column 9000"), "{error}");
}

#[test]
fn all_obstacles_are_reported_together() {
    let changes = [
        ("/cluster/hvparams/kvm/kvm_pci_reservations".to_owned(), json!(4)),
        (format!("{DB1}/beparams/colour"), json!("red")),
    ];
    let error = convert(&changed(&changes)).err().unwrap();
    assert!(error.contains("kvm_pci_reservations") && error.contains("colour"), "{error}");
}

mod fuzz {
    use super::{CONFIG_3_1, convert};

    #[test]
    fn any_changed_byte_is_converted_or_refused() {
        bolero::check!().with_type().for_each(|&(at, byte): &(usize, u8)| {
            let mut bytes = CONFIG_3_1.as_bytes().to_vec();
            bytes[at % CONFIG_3_1.len()] = b"0189af\",/"[usize::from(byte) % 9];
            let _either = convert(&String::from_utf8_lossy(&bytes));
        });
    }
}
