//! Tests of races between image jobs, and of the cloud-init seed that an instance gets.

use gantry_model::opcodes::OpCode;
use serde_json::json;

use crate::fixture::{Fixture, all_steps, web1};
use crate::samples::images::{add, install, with_image};
use crate::samples::model::op;
use crate::steps::guest;

/// Plans `first`, runs `second` before its steps, and returns the error with which `first` fails.
fn lose_race(mut fixture: Fixture, first: OpCode, second: OpCode) -> String {
    let steps = all_steps(&first, &fixture.check(&first).expect("accepted"));
    fixture.seed += 1;
    fixture.run(second);
    steps.iter().find_map(|step| fixture.execute(&step.action).err()).expect("it fails").message
}

fn remove() -> OpCode {
    op("IMAGE_REMOVE", json!({ "image_name": "debian" }))
}

#[test]
fn an_image_is_not_removed_during_a_reinstallation_from_it() {
    let fixture = Fixture::with_instance();
    let fields = json!({ "instance_name": "web1", "os_type": "image:debian" });
    for (op, mode) in [(op("INSTANCE_REINSTALL", fields), "Shared"), (remove(), "Exclusive")] {
        let locks = fixture.locks(op).concat();
        assert!(locks.iter().any(|lock| lock.contains("image:debian") && lock.contains(mode)));
    }
}

#[test]
fn concurrent_adds_of_the_same_name_add_only_one_image() {
    assert!(lose_race(Fixture::new(), add(), add()).contains("image debian already exists"));
}

#[test]
fn a_creation_fails_if_its_image_is_removed_meanwhile() {
    let reason = lose_race(with_image(Fixture::new()), install().into(), remove());
    assert_eq!(reason, "the image was removed meanwhile");
}

#[test]
fn a_change_of_the_cluster_keeps_an_image_that_was_added_meanwhile() {
    let mut fixture = Fixture::new();
    let change = op("CLUSTER_SET_PARAMS", json!({ "max_running_jobs": 3 }));
    let steps = all_steps(&change, &fixture.check(&change).expect("accepted"));
    fixture.run(add());
    for step in &steps {
        fixture.execute(&step.action).expect("done");
    }
    assert_eq!(fixture.state.images().len(), 1);
}

#[test]
fn a_guest_keeps_its_seed_without_its_image_and_prefers_its_own_parameters() {
    let mut fixture = with_image(Fixture::new());
    let mut create = install();
    let defaults = json!({ "image:": { "user": "all", "dns": "192.0.2.53" } });
    fixture.run(op("CLUSTER_SET_PARAMS", json!({ "osparams": defaults })));
    create.osparams.insert("user".into(), "own".into());
    fixture.run(create);
    fixture.run(remove());
    let instance = guest::find(&fixture.state, &web1()).expect("there");
    let spec = guest::spec(&fixture.state, instance, instance.run_epoch).expect("it can start");
    let seed = spec.cloud_init.expect("it has one");
    assert_eq!((seed.user.as_deref(), seed.dns.len()), (Some("own"), 1));
}

#[test]
fn a_plain_image_has_a_seed_only_if_a_parameter_asks_for_one() {
    let seed_with = |parameters: serde_json::Value| {
        let mut fixture = Fixture::new();
        let mut create = install();
        create.os_type = None;
        create.osparams = serde_json::from_value(parameters).expect("texts");
        fixture.run(create);
        let instance = guest::find(&fixture.state, &web1()).expect("there");
        guest::spec(&fixture.state, instance, instance.run_epoch).expect("it can start").cloud_init
    };
    let key = "ssh-ed25519 AAAAC3 ann";
    assert_eq!(seed_with(json!({ "os-image": "/srv/a.img" })), None);
    let seed = seed_with(json!({ "os-image": "/srv/a.img", "ssh-keys": key }));
    assert_eq!(seed.expect("it has one").ssh_keys, [key]);
}
