//! Tests of the names, defaults and encodings of parameters.

use super::super::{FakeParams, HvOverrides, HypervisorKind, KvmOverrides, KvmParams};
use super::*;

// covers: H1 H65 H115
#[test]
fn there_are_all_parameters_with_defaults_that_they_accept() {
    assert_eq!(KvmParams::SPECS.len(), 73);
    for spec in KvmParams::SPECS.iter().chain(FakeParams::SPECS) {
        assert!(spec.kind.takes(spec.default), "{}", spec.name);
        let read = spec.kind.read(&spec.default.to_text());
        assert_eq!(read.as_ref().map(ParamValue::as_ref), Some(spec.default), "{}", spec.name);
    }
    let mut names: Vec<&str> = KvmParams::SPECS.iter().map(|spec| spec.name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), 73, "no name twice");
}

#[test]
fn only_what_differs_is_encoded() {
    let mut over = KvmOverrides::default();
    assert_eq!(serde_json::to_string(&over).expect("encodes"), "{}");
    assert_eq!(serde_json::to_string(&KvmParams::default()).expect("encodes"), "{}");
    over.set("acpi", "true").expect("accepted");
    assert_eq!(serde_json::to_string(&over).expect("encodes"), r#"{"acpi":true}"#);
    assert_eq!(serde_json::to_string(&over.over(&KvmParams::default())).expect("encodes"), "{}");
}

#[test]
fn encodings_come_back() {
    let mut over = KvmOverrides::default();
    for (name, text) in [("vga", "std"), ("acpi", "false"), ("cpu_cores", "2"), ("vga", "qxl")] {
        over.set(name, text).expect("accepted");
    }
    let back: KvmOverrides =
        gantry_wire::decode(&gantry_wire::encode(&over).expect("encodes")).expect("decodes");
    assert_eq!(back, over);
    assert_eq!(back.get("vga"), Some(ParamRef::Text("qxl")));
    let filled = over.over(&KvmParams::default());
    let again: KvmParams =
        gantry_wire::decode(&gantry_wire::encode(&filled).expect("encodes")).expect("decodes");
    assert_eq!(again, filled);
    assert_eq!((again.cpu_cores, again.acpi), (2, false));
}

#[test]
fn what_a_later_program_has_set_is_passed_over() {
    let later = r#"{"acpi":false,"not_yet":{"known":[1]},"vga":null}"#;
    let over: KvmOverrides = serde_json::from_str(later).expect("readable");
    assert_eq!(over.rows().into_iter().collect::<Vec<_>>(), [("acpi", "False".to_owned())]);
    assert!(serde_json::from_str::<KvmOverrides>(r#"{"acpi":"x"}"#).is_err());
}

#[test]
fn a_wrong_name_lists_the_right_ones_and_a_wrong_value_what_is_accepted() {
    let mut over = HvOverrides::none(HypervisorKind::Kvm);
    let error = over.set("acpy", "true").expect_err("unknown");
    assert!(error.to_string().contains("acpi"), "{error}");
    let error = over.set("boot_order", "tape").expect_err("unknown");
    let expected = "'boot_order' (value tape) is not one of cdrom, disk, floppy, network";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn overrides_are_small() {
    assert!(size_of::<HvOverrides>() <= 32);
    assert!(size_of::<(u8, ParamValue)>() <= 32);
}

#[test]
fn an_unknown_word_is_refused_when_it_is_decoded() {
    let encoded = r#"{"disk_type":"tape"}"#;
    let errors = [
        serde_json::from_str::<KvmOverrides>(encoded).expect_err("unknown"),
        serde_json::from_str::<KvmParams>(encoded).expect_err("unknown"),
    ];
    for error in errors {
        assert!(error.to_string().starts_with("'disk_type' (value tape) is not one of"), "{error}");
    }
}
