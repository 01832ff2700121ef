//! Tests of the text form of an instance's settings.

use std::collections::BTreeMap;

use super::InstanceSettings;

const EXAMPLES: [(&str, &str); 13] = [
    ("protected", "yes"),
    ("notes", "Owner: Zoë\n\n<b>50%</b>"),
    ("start_order", "0"),
    ("start_delay", "30"),
    ("snapshot_schedule", "@daily"),
    ("snapshot_keep", "last=2,weekly=4"),
    ("snapshot_time_zone", "Europe/Berlin"),
    ("limit_disk_read", "1G"),
    ("limit_disk_write", "1536K"),
    ("limit_disk_read_iops", "1"),
    ("limit_disk_write_iops", "500"),
    ("limit_net_in", "20M"),
    ("limit_net_out", "1000000"),
];

#[test]
fn each_setting_is_shown_as_it_was_set_and_can_be_reset() {
    for (name, text) in EXAMPLES {
        let mut settings = InstanceSettings::default();
        settings.set(name, text).expect(name);
        assert_eq!(settings.rows(), BTreeMap::from([(name, text.to_owned())]));
        settings.set(name, "default").expect(name);
        assert!(settings.is_default(), "{name}");
    }
}

#[test]
fn an_invalid_value_is_refused_with_the_name_of_its_setting() {
    let long = "x".repeat(2049);
    for (name, text) in [
        ("colour", "red"),
        ("protected", "maybe"),
        ("notes", "\u{1b}[2J"),
        ("notes", "\u{9b}2J"),
        ("notes", "a\rb"),
        ("notes", "a\u{202e}b"),
        ("notes", long.as_str()),
        ("start_order", "-1"),
        ("start_delay", "3601"),
        ("snapshot_schedule", "often"),
        ("snapshot_keep", "last=0"),
        ("snapshot_keep", "last=40,daily=9"),
        ("snapshot_time_zone", "Mars"),
        ("limit_disk_read", "100"),
        ("limit_net_in", "99999999999999G"),
        ("limit_disk_read_iops", "1K"),
    ] {
        let error = InstanceSettings::default().set(name, text).expect_err(name).to_string();
        assert!(error.contains(name) && !error.contains(char::is_control), "{error:?}");
    }
}

#[test]
fn only_a_real_name_puts_an_instance_into_a_project() {
    let project = |text: &str| super::SettingChanges::from_iter([("project", text)]).project();
    assert_eq!(project("shop"), "shop".parse().ok());
    for text in ["none", "default", "a b"] {
        assert_eq!(project(text), None, "{text}");
    }
}

#[test]
fn each_setting_is_described() {
    for (name, _) in InstanceSettings::default().all_rows() {
        assert_ne!(InstanceSettings::describe(name), "", "{name}");
    }
}
