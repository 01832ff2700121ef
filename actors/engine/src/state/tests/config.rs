//! Tests of configuration changes.

use gantry_model::config::{AdminState, Instance, JoinTokenRecord, Node, NodeChange, NodeRole};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, GroupUuid, RunEpoch, Serial};
use gantry_model::names::GroupName;
use gantry_model::units::{MiB, Timestamp};
use uuid::Uuid;

use super::sample::{
    Log, cluster, group, instance, instance_id, instance_name, node, node_id, token,
};
use crate::state::{Command, InitCluster, STATE_LEVEL};

/// One day after the start of the test.
const LATER: Timestamp = Timestamp(24 * 3600 * 1_000_000);

fn add_node(node: Node) -> ConfigDelta {
    ConfigDelta::NodeAdd(Box::new(node))
}

fn add_instance(instance: Instance) -> ConfigDelta {
    ConfigDelta::InstanceAdd(Box::new(instance))
}

fn redeem(key: &str) -> ConfigDelta {
    ConfigDelta::TokenRedeem { secret_hash: "secret".into(), key_hash: key.into() }
}

fn change(expected: Option<u64>, change: InstanceChange) -> ConfigDelta {
    let expected = expected.map(Serial);
    ConfigDelta::InstanceChange { instance: instance_id(1), expected, change }
}

fn start(epoch: u64, remember: bool) -> InstanceChange {
    InstanceChange::Start { epoch: RunEpoch(epoch), remember }
}

/// Asserts that `delta` is rejected, along with a valid delta before it in the same entry.
fn assert_rejected(log: &mut Log, delta: ConfigDelta) -> (FaultCode, String) {
    let deltas = vec![add_node(node(7)), delta];
    let fault = log.assert_rejected(log.config_command(deltas));
    (fault.code, fault.message)
}

fn with_instance() -> Log {
    let mut log = Log::new();
    log.apply_config(vec![add_instance(instance(1))]);
    log
}

fn first_instance(log: &Log) -> &Instance {
    log.state.instance_by_name(&instance_name(1)).expect("there")
}

#[test]
fn cluster_can_be_initialized_only_once() {
    let mut log = Log::new();
    let init = || {
        let init =
            InitCluster { cluster: cluster(), group: group(), node: node(1), level: STATE_LEVEL };
        Command::Init(Box::new(init))
    };
    assert_eq!(log.assert_rejected(init()).message, "the cluster already exists");
    log.apply_config(vec![ConfigDelta::ClusterDestroy]);
    log.assert_rejected(init());
}

#[test]
fn takeover_before_init_is_rejected() {
    let fault = Log::default().assert_rejected(Command::TakeOver { node: node_id(1) });
    assert_eq!(fault.message, "there is no cluster");
}

#[test]
fn node_names_and_ids_are_unique() {
    let mut log = Log::new();
    let same_id = Node { name: node(8).name, ..node(2) };
    let same_name = Node { uuid: node_id(8), ..node(2) };
    assert_eq!(
        assert_rejected(&mut log, add_node(same_name)),
        (FaultCode::AlreadyExists, "node node2 is already in the cluster".into())
    );
    assert_eq!(assert_rejected(&mut log, add_node(same_id)).0, FaultCode::AlreadyExists);
}

// covers: O55
#[test]
fn group_rename_requires_an_unused_name() {
    let mut log = Log::new();
    let uuid = group().uuid;
    let rename = |group, name: &str| ConfigDelta::GroupRename {
        group,
        name: GroupName::new(name).expect("valid"),
    };
    assert_eq!(
        assert_rejected(&mut log, rename(uuid, "default")),
        (FaultCode::AlreadyExists, "node group default is already in the cluster".into())
    );
    let unknown = GroupUuid(node_id(1).0);
    assert_eq!(assert_rejected(&mut log, rename(unknown, "rack1")).0, FaultCode::UnknownEntity);
    log.apply_config(vec![rename(uuid, "rack1")]);
    let group = &log.state.groups[&uuid];
    assert_eq!((group.name.as_str(), group.serial), ("rack1", Serial(2)));
    assert_eq!(group.mtime, Timestamp(log.now.0 - 1));
}

// covers: O21
#[test]
fn node_with_instances_cannot_be_removed() {
    let mut log = with_instance();
    let remove = |number| ConfigDelta::NodeRemove { node: node_id(number) };
    assert_eq!(
        assert_rejected(&mut log, remove(1)),
        (FaultCode::WrongState, "instance web1 is still on node node1".into())
    );
    log.apply_config(vec![remove(2)]);
    assert!(log.state.node_by_name(&node(2).name).is_none());
    assert_eq!(assert_rejected(&mut log, remove(2)).0, FaultCode::UnknownEntity);
    log.apply_config(vec![add_node(node(2))]);
}

#[test]
fn token_is_valid_until_it_expires() {
    let mut log = Log::new();
    let expires = Timestamp(log.now.0 + 2);
    log.apply_config(vec![ConfigDelta::TokenIssue(Box::new(token("secret", expires)))]);
    log.apply_config(vec![redeem("key")]);
    assert_eq!(log.now, expires);
    let (code, text) = assert_rejected(&mut log, redeem("key"));
    assert_eq!((code, text.as_str()), (FaultCode::Forbidden, "the join token has expired"));
}

#[test]
fn token_can_be_reused_only_with_the_same_key() {
    let mut log = Log::new();
    log.apply_config(vec![ConfigDelta::TokenIssue(Box::new(token("secret", LATER)))]);
    log.apply_config(vec![redeem("key")]);
    log.apply_config(vec![redeem("key")]);
    assert_eq!(
        assert_rejected(&mut log, redeem("another key")),
        (FaultCode::Forbidden, "the join token has already been used".into())
    );
}

#[test]
fn an_unknown_token_is_refused() {
    let (code, text) = assert_rejected(&mut Log::new(), redeem("key"));
    assert_eq!(code, FaultCode::Forbidden);
    assert_eq!(text, "the join token is not known to this cluster");
}

#[test]
fn new_token_evicts_expired_tokens_and_tokens_for_the_same_name() {
    let mut log = Log::new();
    let issue_for_other_node = |secret: &str, expires| {
        let mut token = token(secret, expires);
        token.node_name = node(8).name;
        ConfigDelta::TokenIssue(Box::new(token))
    };
    let soon = Timestamp(log.now.0 + 1);
    log.apply_config(vec![issue_for_other_node("expired", soon)]);
    log.apply_config(vec![ConfigDelta::TokenIssue(Box::new(token("same name", LATER)))]);
    log.apply_config(vec![ConfigDelta::TokenIssue(Box::new(token("secret", LATER)))]);
    assert_eq!(log.state.tokens.keys().collect::<Vec<_>>(), ["secret"]);
    log.apply_config(vec![issue_for_other_node("other", LATER)]);
    assert_eq!(log.state.tokens.len(), 2);
}

#[test]
fn a_token_for_a_name_that_is_taken_is_refused() {
    let mut log = Log::new();
    log.apply_config(vec![add_node(node(9))]);
    let (code, _) =
        assert_rejected(&mut log, ConfigDelta::TokenIssue(Box::new(token("secret", LATER))));
    assert_eq!(code, FaultCode::AlreadyExists);
}

// covers: O21
#[test]
fn a_node_that_was_removed_cannot_come_back_with_its_old_token() {
    let mut log = Log::new();
    log.apply_config(vec![ConfigDelta::TokenIssue(Box::new(token("secret", LATER)))]);
    log.apply_config(vec![redeem("key"), add_node(node(9))]);
    log.apply_config(vec![ConfigDelta::NodeRemove { node: node_id(9) }]);
    assert_eq!(assert_rejected(&mut log, redeem("key")).0, FaultCode::Forbidden);
}

#[test]
fn token_is_invalidated_when_a_node_it_was_shown_to_is_no_longer_a_candidate() {
    let set_role = |role| {
        let change = Box::new(NodeChange::from_role(role));
        ConfigDelta::NodeChange { node: node_id(3), expected: None, change }
    };
    let issue = || {
        let shown_to = [node_id(1), node_id(3)].into();
        ConfigDelta::TokenIssue(Box::new(JoinTokenRecord { shown_to, ..token("secret", LATER) }))
    };
    let mut log = Log::new();
    assert_eq!(assert_rejected(&mut log, issue()).0, FaultCode::WrongState);
    log.apply_config(vec![set_role(NodeRole::Candidate)]);
    let remove = ConfigDelta::NodeRemove { node: node_id(3) };
    for demotion in [set_role(NodeRole::Offline), remove] {
        let mut log = log.clone();
        log.apply_config(vec![issue()]);
        assert_eq!(log.state.tokens.len(), 1);
        log.apply_config(vec![demotion]);
        assert_eq!(assert_rejected(&mut log, redeem("key")).0, FaultCode::Forbidden);
    }
}

#[test]
fn an_instance_needs_a_free_name_a_free_id_and_a_node() {
    let mut log = with_instance();
    let same_id = Instance { name: instance_name(2), ..instance(1) };
    let same_name = Instance { uuid: instance_id(2), ..instance(1) };
    let on_unknown_node = Instance { primary: node_id(9), ..instance(2) };
    assert_eq!(
        assert_rejected(&mut log, add_instance(same_name)),
        (FaultCode::AlreadyExists, "instance web1 is already in the cluster".into())
    );
    assert_eq!(assert_rejected(&mut log, add_instance(same_id)).0, FaultCode::AlreadyExists);
    assert_eq!(assert_rejected(&mut log, add_instance(on_unknown_node)).0, FaultCode::WrongState);
}

#[test]
fn removing_an_instance_frees_its_name_and_removing_it_again_is_fine() {
    let mut log = with_instance();
    let remove = || vec![ConfigDelta::InstanceRemove { instance: instance_id(1) }];
    log.apply_config(remove());
    assert!(log.state.instances.is_empty() && log.state.instance_names.is_empty());
    log.apply_config(remove());
    log.apply_config(vec![add_instance(instance(1))]);
}

#[test]
fn change_with_a_stale_serial_is_rejected_as_retryable() {
    let mut log = with_instance();
    let up = InstanceChange::AdminState(AdminState::Up);
    log.apply_config(vec![change(Some(1), up.clone())]);
    assert_eq!(first_instance(&log).serial, Serial(2));
    assert_eq!(first_instance(&log).mtime, Timestamp(log.now.0 - 1));
    let fault = log.assert_rejected(log.config_command(vec![change(Some(1), up.clone())]));
    assert_eq!((fault.code, fault.retryable), (FaultCode::WrongState, true));
    assert_eq!(
        fault.message,
        "instance web1 has changed meanwhile (serial 2, expected 1), retry the operation"
    );
    log.apply_config(vec![change(None, up)]);
    assert_eq!(first_instance(&log).serial, Serial(3));
}

#[test]
fn change_of_an_unknown_instance_is_rejected() {
    let (code, _) = assert_rejected(&mut Log::new(), change(None, start(1, true)));
    assert_eq!(code, FaultCode::UnknownEntity);
}

// covers: O49
#[test]
fn only_an_attached_disk_can_be_resized() {
    let mut log = with_instance();
    let disk = first_instance(&log).disks[0].uuid;
    let size = |disk| change(None, InstanceChange::DiskSize { disk, size: MiB(7), growth: None });
    log.apply_config(vec![size(disk)]);
    assert_eq!(first_instance(&log).disks[0].size, MiB(7));
    let serial = first_instance(&log).serial;
    assert_eq!(assert_rejected(&mut log, size(DiskUuid(Uuid::nil()))).0, FaultCode::UnknownEntity);
    assert_eq!(first_instance(&log).serial, serial);
}

#[test]
fn non_increasing_epoch_is_rejected_as_wrong_state() {
    let mut log = with_instance();
    log.apply_config(vec![change(None, start(5, false))]);
    for old in [4, 5] {
        // `StaleToken` would tell the job that a newer attempt has taken over.
        let (code, text) = assert_rejected(&mut log, change(None, start(old, true)));
        assert_eq!(code, FaultCode::WrongState);
        assert_eq!(text, format!("instance web1: epoch {old} is not above 5"));
    }
    assert_eq!(first_instance(&log).run_epoch, RunEpoch(5));
}

// covers: I17 I18
#[test]
fn epoch_reserved_for_a_migration_is_not_reused() {
    let mut log = with_instance();
    log.apply_config(vec![change(None, start(1, true))]);
    let serial = first_instance(&log).serial;
    let reserve = |epoch| {
        let open = gantry_model::config::OpenMigration {
            epoch: RunEpoch(epoch),
            target: node_id(2),
            paused: false,
            abandoned: false,
        };
        change(None, InstanceChange::BeginMigration(open))
    };
    assert_eq!(assert_rejected(&mut log, reserve(1)).0, FaultCode::WrongState);
    log.apply_config(vec![reserve(2)]);
    assert_eq!(assert_rejected(&mut log, reserve(2)).0, FaultCode::WrongState);
    let instance = first_instance(&log);
    assert_eq!((instance.run_epoch, instance.serial), (RunEpoch(1), serial));
    assert_eq!(log.state.next_epoch(instance), RunEpoch(3));

    log.apply_config(vec![change(None, start(3, true))]);
    assert_eq!(first_instance(&log).open_migration, None);
    assert_eq!(log.state.next_epoch(first_instance(&log)), RunEpoch(4));
}

// covers: O36
#[test]
fn a_start_is_remembered_only_if_asked() {
    let mut log = with_instance();
    log.apply_config(vec![change(None, start(1, false))]);
    assert_eq!(first_instance(&log).admin_state, AdminState::Down);
    log.apply_config(vec![change(None, start(2, true))]);
    assert_eq!(first_instance(&log).admin_state, AdminState::Up);
}

// covers: O2
#[test]
fn destroy_requires_no_instances_and_blocks_further_changes() {
    let mut log = with_instance();
    assert_eq!(
        assert_rejected(&mut log, ConfigDelta::ClusterDestroy),
        (FaultCode::WrongState, "the cluster still has instances".into())
    );
    log.apply_config(vec![
        ConfigDelta::InstanceRemove { instance: instance_id(1) },
        ConfigDelta::ClusterDestroy,
    ]);
    let (code, text) = assert_rejected(&mut log, add_node(node(4)));
    assert_eq!((code, text.as_str()), (FaultCode::WrongState, "the cluster has been destroyed"));
}

// covers: S88 I19 O21
#[test]
fn move_requires_a_higher_epoch_and_existing_nodes_and_blocks_their_removal() {
    let mut log = with_instance();
    log.apply_config(vec![add_node(node(8))]);
    let move_to = |primary, secondary: Option<u8>, epoch| {
        let primary = node_id(primary);
        let secondary = secondary.map(node_id);
        change(
            None,
            InstanceChange::Move { primary, secondary, epoch: RunEpoch(epoch), stopped: true },
        )
    };
    for invalid in [move_to(8, Some(1), 0), move_to(9, Some(1), 1), move_to(8, Some(8), 1)] {
        assert_eq!(assert_rejected(&mut log, invalid).0, FaultCode::WrongState);
    }
    log.apply_config(vec![move_to(8, Some(1), 1)]);
    let instance = first_instance(&log);
    assert_eq!((instance.primary, instance.secondary), (node_id(8), Some(node_id(1))));
    assert_eq!(instance.run_epoch, RunEpoch(1));
    assert!(first_instance(&log).unstopped.is_empty());
    for node in [1, 8] {
        let (code, text) =
            assert_rejected(&mut log, ConfigDelta::NodeRemove { node: node_id(node) });
        assert_eq!(code, FaultCode::WrongState);
        assert!(text.starts_with("instance web1 is still on node"), "{text}");
    }
}
