//! Tests what each command does to a guest in each state. `docs/guest-states.md` has the rules.

use gantry_model::config::DiskTemplate;
use gantry_model::opcodes::{InstanceMigrate, OpCode, RebootType};
use gantry_model::rpc::report::GuestState;
use serde_json::json;

use crate::fixture::{Fixture, node_id};
use crate::samples::backups::with_repository;
use crate::samples::disks::{clone_op, move_live, snapshot_op, with_kvm};
use crate::samples::exports::export;
use crate::samples::model::{modify, op};
use crate::samples::{
    failover, grow, migrate, reboot, reinstall, remove, shutdown, startup, with_mirrored,
};

/// The command is refused (`no`), or afterwards the guest is as before (`same`), has resumed, has
/// booted again, has migrated (`live`), has failed over (`over`) or is gone.
const EXPECTED: &str = "
                absent running paused io-error asleep shutdown crashed moved leaving arriving
    startup     boot   same    resume resume   resume boot     boot    boot  boot    resume
    shutdown    gone   gone    gone   gone     gone   gone     gone    gone  gone    gone
    soft-reboot boot   same    boot   boot     boot   boot     boot    boot  boot    boot
    hard-reboot boot   boot    boot   boot     boot   boot     boot    boot  boot    boot
    migrate     no     live    live   no       live   no       no      no    no      no
    or-failover over   live    live   over     live   over     over    over  over    over
    cleanup     no     same    same   same     same   same     same    no    no      resume
    failover    over   over    over   over     over   over     over    over  over    over
    evacuate    gone   same    same   no       same   same     same    same  same    no
    modify      gone   same    same   same     same   same     same    same  same    same
    add-nic     gone   same    same   same     same   same     same    same  same    same
    remove-disk no     same    no     no       no     no       no      no    no      no
    balloon     no     same    no     no       no     no       no      no    no      no
    grow-disk   gone   same    same   same     same   same     same    same  same    same
    console     no     same    same   same     same   no       no      no    no      same
    reinstall   no     no      no     no       no     no       no      no    no      no
    remove      gone   gone    gone   gone     gone   gone     gone    gone  gone    gone
";

/// The commands that need KVM or a local disk. A `hot` guest is as before, but has got the change.
const EXPECTED_WITH_KVM: &str = "
                absent running paused io-error asleep shutdown crashed moved leaving arriving
    snapshot    gone   same    same   same     same   same     same    same  same    same
    backup      gone   same    same   same     same   same     same    same  same    same
    export      gone   boot    boot   boot     boot   gone     gone    gone  gone    boot
    clone       gone   same    same   same     same   same     same    same  same    same
    move        over   over    over   over     over   over     over    over  over    over
    move-live   no     live    live   no       live   no       no      no    no      no
    change-cd   gone   hot     hot    hot      hot    same     same    same  same    hot
    limits      gone   hot     hot    hot      hot    same     same    same  same    hot
";

/// The columns of the tables; `None` is an instance without a guest.
const STATES: [Option<GuestState>; 10] = [
    None,
    Some(GuestState::Running),
    Some(GuestState::Paused),
    Some(GuestState::IoError),
    Some(GuestState::Suspended),
    Some(GuestState::Shutdown),
    Some(GuestState::Crashed),
    Some(GuestState::Moved),
    Some(GuestState::Leaving),
    Some(GuestState::Arriving),
];

/// A new state does not compile here until it has a column.
fn title(state: Option<GuestState>) -> &'static str {
    match state {
        None => "absent",
        Some(GuestState::Running) => "running",
        Some(GuestState::Paused) => "paused",
        Some(GuestState::IoError) => "io-error",
        Some(GuestState::Suspended) => "asleep",
        Some(GuestState::Shutdown) => "shutdown",
        Some(GuestState::Crashed) => "crashed",
        Some(GuestState::Moved) => "moved",
        Some(GuestState::Leaving) => "leaving",
        Some(GuestState::Arriving) => "arriving",
    }
}

fn command(name: &str) -> OpCode {
    match name {
        "startup" => startup().into(),
        "shutdown" => shutdown().into(),
        "soft-reboot" => reboot(RebootType::Soft).into(),
        "hard-reboot" => reboot(RebootType::Hard).into(),
        "migrate" => migrate().into(),
        "or-failover" => InstanceMigrate { allow_failover: true, ..migrate() }.into(),
        "cleanup" => InstanceMigrate { cleanup: true, ..migrate() }.into(),
        "failover" => failover().into(),
        "evacuate" => op("NODE_EVACUATE", json!({ "node_name": "node2", "mode": "primary-only" })),
        "modify" => modify(json!({ "beparams": { "vcpus": 2 } })),
        "add-nic" => modify(json!({ "nics": [["add", {}]] })),
        "remove-disk" => modify(json!({ "disks": [["remove", 1, {}]] })),
        "balloon" => modify(json!({ "runtime_mem": 128 })),
        "grow-disk" => grow().into(),
        "console" => op("INSTANCE_CONSOLE", json!({ "instance_name": "web1" })),
        "reinstall" => reinstall().into(),
        "remove" => remove().into(),
        "snapshot" => snapshot_op("TAKE", "new"),
        "backup" => op("BACKUP_CREATE", json!({ "instance_name": "web1" })),
        "export" => export(json!({ "long_sleep": true })),
        "clone" => clone_op(json!({})),
        "move" => op("INSTANCE_MOVE", json!({ "instance_name": "web1", "target_node": "node3" })),
        "move-live" => move_live(),
        "change-cd" => {
            modify(json!({ "hvparams": { "cdrom_image_path": "empty" }, "hotplug": true }))
        }
        "limits" => modify(json!({ "settings": { "limit_net_in": "1M" }, "hotplug": true })),
        other => panic!("there is no command {other}"),
    }
}

/// Runs `op` on a guest in `state`, and returns the word for what became of the guest.
fn outcome(mut fixture: Fixture, state: Option<GuestState>, op: OpCode) -> &'static str {
    let instance = fixture.instance().uuid;
    let epoch = fixture.instance().run_epoch;
    match state {
        Some(state) => fixture.nodes.guests.get_mut(&instance).expect("it runs").state = state,
        None => {
            fixture.nodes.guests.clear();
            fixture.nodes.guest_nodes.clear();
        }
    }
    if fixture.check(&op).is_err() {
        return "no";
    }
    let steps = fixture.step_names(op.clone());
    let has_step = |prefix: &str| steps.iter().any(|name| name.starts_with(prefix));
    let is_live = has_step("accept");
    let keeps_pause = is_live || has_step("restart the instance");
    let is_hot = has_step("change the CD") || has_step("set the guest's rate limits");
    fixture.run(op);
    let Some(guest) = fixture.nodes.guests.get(&instance) else { return "gone" };
    let has_moved = fixture.nodes.guest_nodes[&instance] != node_id(2);
    if guest.epoch == epoch && Some(guest.state) == state {
        return if is_hot { "hot" } else { "same" };
    }
    let stays_paused = keeps_pause && state == Some(GuestState::Paused);
    assert_eq!(guest.state, if stays_paused { GuestState::Paused } else { GuestState::Running });
    if is_live {
        "live"
    } else if has_moved {
        "over"
    } else if guest.epoch > epoch {
        "boot"
    } else {
        "resume"
    }
}

fn assert_table(fixture: &Fixture, table: &str) {
    let mut rows = table.trim().lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
    assert_eq!(rows.next().expect("the titles"), STATES.map(title));
    let mut wrong = Vec::new();
    for row in rows {
        let (name, cells) = row.split_first().expect("a command");
        assert_eq!(cells.len(), STATES.len(), "{name}");
        for (state, expected) in STATES.into_iter().zip(cells) {
            let found = outcome(fixture.clone(), state, command(name));
            if found != *expected {
                wrong.push(format!("{name} of {}: {found} instead of {expected}", title(state)));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_command_handles_every_state_of_a_guest() {
    assert_table(&with_mirrored(), EXPECTED);
}

#[test]
fn copies_and_live_changes_handle_every_state_of_a_guest() {
    assert_table(&with_repository(with_kvm(DiskTemplate::File)), EXPECTED_WITH_KVM);
}
