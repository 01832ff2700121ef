//! Tests of the private parameter from which a guest's ssh host key is derived.

use gantry_model::config::cloud_init::HOST_KEY_SEED;
use gantry_model::jobs::steps::StepAction;
use gantry_model::opcodes::{InstanceCreate, OpCode};
use serde_json::json;

use crate::fixture::{Fixture, all_steps};
use crate::samples::backups::{backup_of, with_repository};
use crate::samples::disks::clone_op;
use crate::samples::exports::{export, import};
use crate::samples::images::{install, with_image};
use crate::samples::model::{modify, op};
use crate::samples::{create, remove, shutdown};
use crate::steps::guest;

const SEED: &str = "c2VlZA+/hunter2=";

/// Runs an opcode, and checks that neither its steps nor its changes show the seed.
fn run_discreetly(fixture: &mut Fixture, op: impl Into<OpCode>) {
    let op = op.into();
    fixture.seed += 1;
    let before = fixture.state.clone();
    let steps = all_steps(&op, &fixture.check(&op).unwrap());
    let result = fixture.run(op.clone());
    let actions = steps.iter().flat_map(|step| step.undo.iter().chain([&step.action]));
    let actions: Vec<_> = actions.map(StepAction::redacted).collect();
    let log: Vec<_> = steps.iter().map(|step| &step.log_message).collect();
    let shown = json!([actions, log, result, before.differences(&fixture.state).unwrap()]);
    assert!(!shown.to_string().contains(SEED), "{}", op.op_id());
}

/// Returns clusters in which the stopped `web1` has a seed: with a stored image, and with a file.
fn with_seed() -> [Fixture; 2] {
    let mut from_file = create();
    from_file.osparams.insert("ssh-keys".into(), "ssh-ed25519 AAAAC3 ann".into());
    [install(), from_file].map(|base| {
        let mut fixture = with_repository(with_image(Fixture::new()));
        let osparams_private = [(HOST_KEY_SEED.to_owned(), SEED.to_owned())].into_iter().collect();
        run_discreetly(&mut fixture, InstanceCreate { osparams_private, ..base });
        run_discreetly(&mut fixture, shutdown());
        fixture
    })
}

fn seed_of(fixture: &Fixture, name: &str) -> Option<String> {
    let instance = fixture.state.find_instance(name).unwrap();
    let spec = guest::spec(&fixture.state, instance, instance.run_epoch).unwrap();
    spec.host_key_seed.reveal(HOST_KEY_SEED).map(str::to_owned)
}

#[test]
fn the_seed_survives_a_change_a_backup_a_reinstall_and_a_clone() {
    for mut fixture in with_seed() {
        for change in [
            modify(json!({ "osparams": { "user": "ann" } })),
            op("BACKUP_CREATE", json!({ "instance_name": "web1" })),
            op("INSTANCE_REINSTALL", json!({ "instance_name": "web1" })),
            clone_op(json!({ "start": true })),
        ] {
            run_discreetly(&mut fixture, change);
        }
        assert_eq!(seed_of(&fixture, "web2").as_deref(), Some(SEED));
    }
}

#[test]
fn an_export_has_the_seed_only_on_request() {
    for include_private in [false, true] {
        for mut fixture in with_seed() {
            let fields = json!({ "remove_instance": true, "include_private": include_private });
            run_discreetly(&mut fixture, export(fields));
            run_discreetly(&mut fixture, import(json!({ "start": true })));
            assert_eq!(seed_of(&fixture, "web1").as_deref(), include_private.then_some(SEED));
        }
    }
}

#[test]
fn a_restore_brings_the_seed_back() {
    for mut fixture in with_seed() {
        fixture.backup = Some(backup_of(&fixture));
        fixture.run(remove());
        fixture.backup.as_mut().unwrap().is_signed = true;
        run_discreetly(&mut fixture, import(json!({ "mode": "restore", "start": true })));
        assert_eq!(seed_of(&fixture, "web1").as_deref(), Some(SEED));
    }
}
