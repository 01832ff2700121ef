//! Tests of OP_INSTANCE_STARTUP.

use gantry_model::config::AdminState;
use gantry_model::errors::FaultCode;
use gantry_model::ids::RunEpoch;
use gantry_model::opcodes::InstanceStartup;
use gantry_model::params::{BackendOverrides, ParamRef, RawHvParams};
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::GuestState;
use gantry_model::units::MiB;

use crate::fixture::{Fixture, all_steps, instance, instance_id};
use crate::samples::{startup, with_former_node, with_offline_node, with_user_down};

// covers: O36 L28
#[test]
fn locks_are_the_instance_and_then_the_resources_of_its_node() {
    let locks = Fixture::with_instance().locks(startup());
    assert_eq!(locks[0], ["cluster/BGL Hold(Shared)", "instance/web1 Hold(Exclusive)"]);
    assert_eq!(locks[1..], [["node-res/node2 Hold(Shared)"]]);
}

// covers: I5
#[test]
fn unknown_or_offline_instance_and_offline_node_are_rejected() {
    assert_eq!(
        Fixture::new().check_error(startup()),
        (FaultCode::UnknownEntity, "Instance 'web1' not known".into())
    );
    let mut fixture = Fixture::with_instance();
    fixture.set_admin_state(AdminState::Offline);
    assert_eq!(
        fixture.check_error(startup()),
        (FaultCode::WrongState, "instance web1 is marked offline".into())
    );
    let mut fixture = Fixture::with_instance();
    fixture.change_node(2, |node| node.offline = true);
    assert_eq!(fixture.check_error(startup()).1, "node node2 of instance web1 is offline");
}

// covers: I5
#[test]
fn free_memory_is_needed_unless_already_running() {
    let text = "not enough memory on node node2 for instance web1: needed 128 MiB, free 127 MiB; \
                memory reserved for other instances does not count as free";
    let mut fixture = Fixture::with_instance();
    fixture.info.memory_free = MiB(127);
    assert_eq!(fixture.check_error(startup()), (FaultCode::InsufficientResources, text.into()));
    let mut fixture = Fixture::with_running();
    fixture.info.memory_free = MiB(0);
    assert!(fixture.check(&startup().into()).is_ok());
}

#[test]
fn error_includes_the_reason_from_the_node() {
    let mut fixture = Fixture::with_instance();
    fixture.can_run = Fact::No { reason: "disk 1 is not there".into() };
    assert_eq!(
        fixture.check_error(startup()),
        (FaultCode::EnvironmentError, "node node2: disk 1 is not there".into())
    );
    fixture.fact_override = Some(Fact::Unreachable { reason: "not connected".into() });
    assert_eq!(fixture.check_error(startup()).1, "node node2 does not answer: not connected");
    fixture.fact_override = Some(Fact::FreeSpace { free: MiB(1) });
    assert_eq!(fixture.check_error(startup()).0, FaultCode::InternalError);
}

#[test]
fn start_is_rejected_while_a_guest_of_another_epoch_exists() {
    for state in [GuestState::Running, GuestState::Paused] {
        let mut fixture = Fixture::with_instance();
        fixture.set_guest(state, RunEpoch(2));
        assert_eq!(
            fixture.check_error(startup()),
            (
                FaultCode::WrongState,
                "node node2 runs a guest of instance web1 from another start (epoch 2, the last \
                 one is 3); stop it first"
                    .into()
            )
        );
    }
}

// covers: O36 I5
#[test]
fn start_begins_a_new_epoch() {
    let mut fixture = Fixture::with_instance();
    assert_eq!(
        fixture.step_names(startup()),
        ["begin a new run of the instance", "start instance web1"]
    );
    fixture.run(startup());
    assert_eq!(fixture.instance().run_epoch, instance().run_epoch.next());
    assert_eq!(fixture.instance().admin_state, AdminState::Up);
    assert_eq!(fixture.nodes.guests[&instance_id()].state, GuestState::Running);
}

// covers: I5
#[test]
fn guest_that_shut_itself_down_is_cleaned_up_first() {
    let mut fixture = with_user_down();
    assert_eq!(
        fixture.step_names(startup()),
        ["clean up after instance web1", "begin a new run of the instance", "start instance web1",]
    );
    fixture.run(startup());
    let guest = &fixture.nodes.guests[&instance_id()];
    assert_eq!((guest.state, guest.epoch), (GuestState::Running, instance().run_epoch.next()));
}

// covers: O36
#[test]
fn running_instance_is_only_marked_up_if_needed() {
    let mut fixture = Fixture::with_running();
    assert_eq!(fixture.step_names(startup()), [""; 0]);
    fixture.set_admin_state(AdminState::Down);
    assert_eq!(fixture.step_names(startup()), ["mark instance as up"]);
    let no_remember_op = InstanceStartup { no_remember: true, ..startup() };
    assert_eq!(fixture.step_names(no_remember_op), [""; 0]);
    let before = fixture.nodes.clone();
    fixture.run(startup());
    assert_eq!(fixture.instance().admin_state, AdminState::Up);
    assert_eq!(fixture.nodes, before);
}

// covers: O36
#[test]
fn no_remember_keeps_the_admin_state() {
    let mut fixture = Fixture::with_instance();
    fixture.run(InstanceStartup { no_remember: true, ..startup() });
    assert_eq!(fixture.instance().admin_state, AdminState::Down);
    assert!(fixture.nodes.guests.contains_key(&instance_id()));
}

// covers: O36
#[test]
fn guest_can_be_started_paused() {
    let mut fixture = Fixture::with_instance();
    fixture.run(InstanceStartup { startup_paused: true, ..startup() });
    assert_eq!(fixture.nodes.guests[&instance_id()].state, GuestState::Paused);
}

// covers: O36 C75
#[test]
fn next_start_resumes_a_paused_guest() {
    let mut fixture = Fixture::with_instance();
    let paused = || InstanceStartup { startup_paused: true, ..startup() };
    fixture.run(paused());
    let epoch = fixture.instance().run_epoch;
    assert_eq!(fixture.step_names(paused()), [""; 0]);
    assert_eq!(fixture.step_names(startup()), ["resume instance web1"]);
    fixture.run(startup());
    let guest = &fixture.nodes.guests[&instance_id()];
    assert_eq!((guest.state, guest.epoch), (GuestState::Running, epoch), "the same run");
}

// covers: O36 C75
#[test]
fn temporary_params_apply_to_the_guest_and_are_not_stored() {
    let mut fixture = Fixture::with_instance();
    let mut overrides = BackendOverrides::default();
    overrides.set("maxmem", "300").expect("valid");
    overrides.set("minmem", "300").expect("valid");
    overrides.set("vcpus", "3").expect("valid");
    fixture.run(InstanceStartup { beparams: overrides, ..startup() });
    let guest = fixture.nodes.guests.get(&instance().uuid).expect("runs");
    assert_eq!((guest.memory, guest.vcpus), (MiB(300), 3));
    assert_eq!(fixture.instance().beparams, instance().beparams);
}

// covers: O36
#[test]
fn invalid_temporary_params_are_rejected() {
    let fixture = Fixture::with_instance();
    let startup_with = |name: &str, text: &str| {
        let mut overrides = BackendOverrides::default();
        overrides.set(name, text).expect("a number");
        InstanceStartup { beparams: overrides, ..startup() }
    };
    assert_eq!(fixture.check_error(startup_with("minmem", "999999")).0, FaultCode::WrongInput);
    assert!(crate::check_arguments(&startup_with("vcpus", "0").into()).is_err());
    let mut hvparams = RawHvParams::default();
    hvparams.insert("acpi".into(), ParamRef::Flag(false).to_value());
    let (code, text) = fixture.check_error(InstanceStartup { hvparams, ..startup() });
    assert_eq!(code, FaultCode::WrongInput);
    assert!(text.starts_with("Unknown parameter 'acpi'"), "the fake hypervisor has none: {text}");
}

// covers: O36
#[test]
fn only_the_admin_state_is_set_on_an_offline_node() {
    let mut fixture = with_offline_node();
    assert_eq!(fixture.check_error(startup()).1, "node node2 of instance web1 is offline");
    fixture.run(InstanceStartup { ignore_offline_nodes: true, ..startup() });
    assert_eq!(fixture.instance().admin_state, AdminState::Up);
    assert!(fixture.nodes.guests.is_empty());
    let no_remember_op =
        InstanceStartup { ignore_offline_nodes: true, no_remember: true, ..startup() };
    assert_eq!(fixture.step_names(no_remember_op), Vec::<String>::new());
}

// covers: S63 V64
#[test]
fn watcher_does_not_start_an_instance_that_was_stopped_meanwhile() {
    let mut fixture = Fixture::with_instance();
    let restart = || InstanceStartup { if_wanted: true, ..startup() };
    assert_eq!(fixture.step_names(restart()), [""; 0]);
    fixture.set_admin_state(AdminState::Up);
    fixture.run(restart());
    assert_eq!(fixture.nodes.guests.len(), 1);
}

// covers: I5 I19
#[test]
fn nothing_starts_while_a_former_node_still_runs_it() {
    let text = "instance web1 still runs on its former node node2; `gnt-instance shutdown web1` \
                stops it there. After a recovery of the cluster, `gnt-instance migrate --cleanup \
                web1` may be able to keep it running";
    assert_eq!(with_former_node().check_error(startup()).1, text);
}

#[test]
fn the_node_is_released_only_if_all_memory_of_the_guest_is_reserved() {
    let releases_node = |op: InstanceStartup| {
        let op = op.into();
        let plan = Fixture::with_instance().check(&op).expect("not refused");
        all_steps(&op, &plan).iter().any(|step| step.keeps.is_some())
    };
    assert!(releases_node(startup()));
    assert!(!releases_node(InstanceStartup { no_remember: true, ..startup() }));
    let mut beparams = BackendOverrides::default();
    beparams.set("maxmem", "300").expect("valid");
    assert!(!releases_node(InstanceStartup { beparams, ..startup() }));
}

#[test]
fn the_node_is_shared_only_if_the_guest_cannot_compete_for_memory() {
    let is_exclusive = |fixture: &Fixture, op: InstanceStartup| {
        fixture.check(&op.into()).expect("not refused").needs_exclusive_node
    };
    let stopped = Fixture::with_instance();
    assert!(!is_exclusive(&stopped, startup()));
    assert!(is_exclusive(&stopped, InstanceStartup { no_remember: true, ..startup() }));
    let mut beparams = BackendOverrides::default();
    beparams.set("maxmem", "300").expect("valid");
    assert!(is_exclusive(&stopped, InstanceStartup { beparams, ..startup() }));
    let mut running = Fixture::with_running();
    running.info.memory_free = MiB(0);
    assert!(!is_exclusive(&running, startup()));
}
