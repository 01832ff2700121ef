//! Tests of how a description is stored and signed.

use serde_json::json;

use super::*;
use crate::config::repository_key::RepositoryKey;

fn description() -> InstanceDescription {
    let attachment = json!({ "position": 0, "pci": { "slot": 12 } });
    let fields = json!({
        "version": DESCRIPTION_VERSION, "name": "web1", "tags": ["a"], "os": "debian",
        "settings": InstanceSettings { protected: true, ..InstanceSettings::default() },
        "osparams": { "mirror": "None" }, "hypervisor": "kvm", "beparams": { "vcpus": 2 },
        "hvparams": { "acpi": false, "cpu_cores": 2 }, "default_hvparams": { "kvm_extra": "" },
        "disks": [{
            "request": { "size": 1024, "name": "root" },
            "dump": "a",
            "device": { "attachment": attachment, "serial": "S1" },
        }],
        "nics": [{ "request": { "mac": "aa:00:00:00:00:01", "ip6": "2001:db8::1" } }],
        "board": { "controllers": { "scsi": { "slot": 11 } } },
    });
    InstanceDescription {
        osparams_private: private("hunter2"),
        ..serde_json::from_value(fields).expect("a description")
    }
}

fn private(password: &str) -> PrivateParams {
    [("password".to_owned(), password.to_owned())].into_iter().collect()
}

fn stored() -> StoredDescription {
    StoredDescription::new(description()).expect("encodes")
}

#[test]
fn a_description_survives_a_round_trip() {
    assert_eq!(stored().read().expect("its own text"), description());
}

#[test]
fn private_values_are_not_in_the_json() {
    assert!(!stored().json.contains("hunter2"));
}

#[test]
fn a_newer_version_is_refused_whatever_its_fields_are() {
    let newer = StoredDescription { json: r#"{"version":2,"disks":7}"#.into(), ..stored() };
    let text = newer.read().expect_err("it is newer").to_string();
    assert!(text.contains("has version 2") && text.ends_with("upgrade Gantry"), "{text}");
}

#[test]
fn any_change_of_the_stored_bytes_or_a_private_value_fails_the_signature() {
    let key: RepositoryKey = "5e".repeat(32).parse().expect("a key");
    let name = description().name;
    let mut signed = stored();
    key.sign(&mut signed, &name, BackupId(1));
    assert!(key.has_signed(&signed, &name, BackupId(1)));
    for tampered in [
        StoredDescription { json: signed.json.replace("1024", "2048"), ..signed.clone() },
        StoredDescription { json: format!("{} ", signed.json), ..signed.clone() },
        StoredDescription { private: private("hunter3"), ..signed.clone() },
        StoredDescription { private: PrivateParams::default(), ..signed.clone() },
        StoredDescription { signature: String::new(), ..signed.clone() },
    ] {
        assert!(!key.has_signed(&tampered, &name, BackupId(1)), "{tampered:?}");
    }
}
