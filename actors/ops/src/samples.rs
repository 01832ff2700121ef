//! Sample opcodes for tests: at least one of each kind, with a cluster that accepts it.

pub(crate) mod adoption;
pub(super) mod async_replicas;
pub(super) mod backups;
pub(super) mod disks;
pub(super) mod exports;
pub(super) mod firewall;
pub(super) mod images;
pub(super) mod model;
pub(super) mod notifications;
pub(super) mod pci;
pub(super) mod private_networks;
mod recycle_bin;
pub(crate) mod saved_memory;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use gantry_model::config::{
    AdminState, DiskTemplate, JobPlacement, JoinOptions, JoinTokenRecord, MasterIpChoice,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::hooks::HookScripts;
use gantry_model::ids::RunEpoch;
use gantry_model::names::GroupName;
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{
    ClusterActivateMasterIp, ClusterDeactivateMasterIp, ClusterDestroy, ClusterRenewCrypto,
    ClusterSetParams, DiskRequest, GroupRename, InstanceCreate, InstanceFailover, InstanceGrowDisk,
    InstanceMigrate, InstanceReboot, InstanceReinstall, InstanceRemove, InstanceShutdown,
    InstanceStartup, NodeAdd, NodeModifyStorage, NodeQueryStorage, NodeQueryvols, NodeRemove,
    NodeSetParams, OobCommand, OpCode, RebootType, RepairNodeStorage, SHUTDOWN_TIMEOUT, TagsDel,
    TagsSet, TestDelay,
};
use gantry_model::params::{PrivateParams, SecretParams};
use gantry_model::rpc::facts::Fact;
use gantry_model::rpc::report::GuestState;
use gantry_model::storage_units::StorageKind;
use gantry_model::tags::TagObject;
use gantry_model::units::{MiB, Millis};

use crate::fixture::{Fixture, all_steps, instance, join_token, node_id, node_name, web1};

/// An opcode and the cluster to run it on.
#[derive(Clone)]
pub(super) struct Sample {
    pub(super) name: &'static str,
    pub(super) op: OpCode,
    pub(super) fixture: Fixture,
}

/// Creates and starts `web1` with two disks and an image.
pub(super) fn create() -> InstanceCreate {
    let disk = |size| DiskRequest { size: MiB(size), ..DiskRequest::default() };
    InstanceCreate {
        pnode: Some(node_name(2)),
        disks: vec![disk(1024), disk(512)],
        osparams: BTreeMap::from([("os-image".into(), "/images/debian.raw".into())]),
        ..InstanceCreate::new(web1(), DiskTemplate::File)
    }
}

/// Adopts the volumes `old` and `older`, which have the sizes of the disks of [`create`].
pub(super) fn adopt() -> InstanceCreate {
    let disk = |name: &str| DiskRequest { adopt: Some(name.into()), ..DiskRequest::default() };
    InstanceCreate {
        disk_template: DiskTemplate::Plain,
        disks: vec![disk("old"), disk("older")],
        osparams: BTreeMap::new(),
        ..create()
    }
}

/// Removes missing devices from `vg0` on node 2.
pub(super) fn repair_storage() -> RepairNodeStorage {
    RepairNodeStorage {
        node_name: node_name(2),
        storage_type: StorageKind::LvmVg,
        name: "vg0".into(),
        ignore_consistency: false,
    }
}

/// A cluster with a volume group that has the volumes for [`adopt`] on node 2.
pub(super) fn with_volumes() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| {
        cluster.enabled_disk_templates.push(DiskTemplate::Plain);
        cluster.settings.vg_name = Some("vg0".into());
    });
    for (name, size) in [("volume vg0/old", 1024), ("volume vg0/older", 512)] {
        fixture.nodes.volumes.insert((node_id(2), name.into()), MiB(size));
    }
    fixture
}

/// Like [`create`], with replicas on node 3.
pub(super) fn create_mirrored() -> InstanceCreate {
    InstanceCreate {
        snode: Some(node_name(3)),
        disk_template: DiskTemplate::FakeMirrored,
        ..create()
    }
}

/// Removes the nodes from `op`, so that the allocator selects them.
pub(super) fn without_nodes(op: InstanceCreate) -> InstanceCreate {
    InstanceCreate { pnode: None, snode: None, ..op }
}

/// `web1` runs on node 2 and has secondary replicas on node 3.
pub(super) fn with_mirrored() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.run(create_mirrored());
    fixture
}

/// Like [`with_mirrored`], but node 2 has lost power and is marked offline.
pub(super) fn with_dead_node() -> Fixture {
    let mut fixture = with_mirrored();
    fixture.nodes.lose_power(node_id(2));
    fixture.unreachable.insert(node_id(2));
    fixture.change_node(2, |node| node.offline = true);
    fixture
}

/// Like [`with_mirrored`], but `web1` was marked down and failed over to node 3 while node 2 was
/// partitioned and marked offline. Node 2 is reachable again and still runs the old guest.
pub(super) fn with_old_guest() -> Fixture {
    let mut fixture = with_mirrored();
    fixture.change_node(2, |node| node.offline = true);
    fixture.set_admin_state(AdminState::Down);
    fixture.unreachable.insert(node_id(2));
    fixture.run(failover());
    fixture.unreachable.clear();
    fixture
}

/// The diskless `web1` was failed over to node 3 while node 2 was unreachable and kept running it.
pub(super) fn with_former_node() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.run(InstanceCreate { start: true, ..diskless() });
    fixture.change_node(2, |node| node.offline = true);
    fixture.set_admin_state(AdminState::Down);
    fixture.unreachable.insert(node_id(2));
    fixture.run(InstanceFailover { target_node: Some(node_name(3)), ..failover() });
    fixture.unreachable.clear();
    fixture
}

pub(super) fn diskless() -> InstanceCreate {
    InstanceCreate {
        disk_template: DiskTemplate::Diskless,
        disks: Vec::new(),
        os_type: Some("debian".into()),
        osparams: BTreeMap::new(),
        start: false,
        ..create()
    }
}

/// Like [`with_mirrored`], but `web1` is stopped.
pub(super) fn with_mirrored_down() -> Fixture {
    let mut fixture = with_mirrored();
    fixture.run(shutdown());
    fixture
}

pub(super) fn remove() -> InstanceRemove {
    let shutdown_timeout = SHUTDOWN_TIMEOUT;
    let ignore_failures = false;
    InstanceRemove { shutdown_timeout, ignore_failures, ..InstanceRemove::new(web1()) }
}

pub(super) fn failover() -> InstanceFailover {
    InstanceFailover {
        instance_name: web1(),
        shutdown_timeout: SHUTDOWN_TIMEOUT,
        ignore_consistency: false,
        unattended: false,
        target_node: None,
        iallocator: None,
        ignore_ipolicy: false,
    }
}

pub(super) fn migrate() -> InstanceMigrate {
    InstanceMigrate::new(web1())
}

/// The guest of `web1` has migrated from node 2 to node 3, but the configuration is not updated.
pub(super) fn with_unfinished_migration() -> Fixture {
    let mut fixture = with_mirrored();
    let op = migrate().into();
    let plan = fixture.check(&op).expect("not refused");
    for step in all_steps(&op, &plan) {
        fixture.execute(&step.action).unwrap_or_else(|fault| panic!("{}: {fault}", step.name));
        if step.name.starts_with("resume instance") {
            return fixture;
        }
    }
    panic!("it does not move")
}

pub(super) fn startup() -> InstanceStartup {
    InstanceStartup::new(web1())
}

pub(super) fn shutdown() -> InstanceShutdown {
    InstanceShutdown {
        instance_name: web1(),
        timeout: SHUTDOWN_TIMEOUT,
        no_remember: false,
        force: false,
        ignore_offline_nodes: false,
        discard_memory: false,
    }
}

pub(super) fn reboot(reboot_type: RebootType) -> InstanceReboot {
    let shutdown_timeout = SHUTDOWN_TIMEOUT;
    let ignore_secondaries = false;
    InstanceReboot { instance_name: web1(), reboot_type, shutdown_timeout, ignore_secondaries }
}

/// Reinstalls `web1` with another OS and another image.
pub(super) fn reinstall() -> InstanceReinstall {
    InstanceReinstall {
        instance_name: web1(),
        os_type: Some("debian".into()),
        force_variant: false,
        osparams: BTreeMap::from([("os-image".into(), "/images/new.raw".into())]),
        osparams_private: PrivateParams::default(),
        osparams_secret: SecretParams::default(),
        wipe_all_disks: false,
    }
}

/// Grows disk 1 of `web1` by 1 GiB.
pub(super) fn grow() -> InstanceGrowDisk {
    InstanceGrowDisk {
        instance_name: web1(),
        disk: 1,
        amount: MiB(1024),
        absolute: false,
        wait_for_sync: true,
        ignore_ipolicy: false,
    }
}

/// The node of `web1` is offline.
pub(super) fn with_offline_node() -> Fixture {
    let mut fixture = Fixture::with_instance();
    fixture.change_node(2, |node| node.offline = true);
    fixture
}

pub(super) fn add_node() -> NodeAdd {
    NodeAdd {
        cpu_level: 0,
        node_name: node_name(9),
        node_uuid: node_id(9),
        address: "192.0.2.9:1811".into(),
        secret_hash: join_token().secret_hash,
        key_hash: "key".into(),
        join_options: JoinOptions::default(),
        readd: None,
    }
}

/// Re-adds node 2, which is already in the cluster.
pub(super) fn readd_node() -> NodeAdd {
    NodeAdd {
        node_name: node_name(2),
        node_uuid: node_id(2),
        readd: Some(Box::default()),
        ..add_node()
    }
}

/// Node 2 is a candidate and the primary node of `web1`, and there is a token to re-add it.
pub(super) fn with_token_for_candidate() -> Fixture {
    let mut fixture = Fixture::with_instance();
    fixture.change_node(2, |node| node.master_candidate = true);
    let NodeAdd { node_name, node_uuid, readd, .. } = readd_node();
    let token = JoinTokenRecord { node_name, node: node_uuid, readd, ..join_token() };
    fixture.apply_config(&[ConfigDelta::TokenIssue(Box::new(token))]).expect("a new token");
    fixture
}

pub(super) fn remove_node(number: u8) -> NodeRemove {
    NodeRemove { node_name: node_name(number) }
}

/// An opcode without any changes, for use with struct update syntax.
pub(super) fn modify_node(number: u8) -> NodeSetParams {
    NodeSetParams::new(node_name(number))
}

/// An out-of-band command for nodes 3 and 2.
pub(super) fn oob(command: OobAction) -> OobCommand {
    OobCommand::new(command, vec![node_name(3), node_name(2)])
}

/// A confirmed power-off of node 2, which need not be marked offline.
pub(super) fn confirmed_power_off() -> OobCommand {
    let op = OobCommand::new(OobAction::PowerOff, vec![node_name(2)]);
    OobCommand { ignore_status: true, prove: true, ..op }
}

/// Like [`with_oob_helper`], but no node responds.
pub(super) fn with_unreachable_nodes() -> Fixture {
    Fixture {
        fact_override: Some(Fact::Unreachable { reason: "no route".into() }),
        ..with_oob_helper()
    }
}

/// Every node has an out-of-band helper.
pub(super) fn with_oob_helper() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.change_cluster(|cluster| {
        cluster.settings.ndparams.oob_program = Some("/bin/oob".into());
    });
    fixture
}

/// Sets the size of the candidate pool.
pub(super) fn set_pool_size(size: u32) -> ClusterSetParams {
    ClusterSetParams { candidate_pool_size: Some(size), ..ClusterSetParams::default() }
}

/// Enables or disables automatic failover.
pub(super) fn auto_failover(enabled: bool) -> ClusterSetParams {
    ClusterSetParams { auto_failover: Some(enabled), ..ClusterSetParams::default() }
}

/// Lets other master candidates execute jobs too.
fn spread_jobs() -> ClusterSetParams {
    let job_placement = Some(JobPlacement::Spread);
    ClusterSetParams { job_placement, ..ClusterSetParams::default() }
}

/// The cluster has a master IP.
pub(super) fn with_master_ip() -> Fixture {
    let mut fixture = Fixture::new();
    let ip = "192.0.2.250".parse().map(MasterIpChoice::Ip).ok();
    fixture.run(ClusterSetParams { master_ip: ip, ..ClusterSetParams::default() });
    fixture
}

/// Waits three times on the master and on two nodes.
pub(super) fn delay() -> TestDelay {
    TestDelay {
        duration: Millis(10).into(),
        on_master: true,
        on_nodes: vec![node_name(3), node_name(2)],
        repeat: 3,
        no_locks: false,
        interruptible: false,
    }
}

/// Renames the default group to `rack1`.
pub(super) fn rename_group() -> GroupRename {
    let name = |name| GroupName::new(name).expect("valid");
    GroupRename { group_name: name("default"), new_name: name("rack1") }
}

pub(super) fn set_tags() -> TagsSet {
    TagsSet { object: TagObject::Instance(web1()), tags: vec!["web".into(), "blue".into()] }
}

pub(super) fn del_tags() -> TagsDel {
    TagsDel { object: TagObject::Instance(web1()), tags: vec!["web".into()] }
}

/// `web1` has the tags of [`set_tags`].
pub(super) fn with_tags() -> Fixture {
    let mut fixture = Fixture::with_instance();
    fixture.run(set_tags());
    fixture
}

pub(super) fn renew_ca() -> ClusterRenewCrypto {
    ClusterRenewCrypto { cluster_certificate: true, ..ClusterRenewCrypto::default() }
}

pub(super) fn renew_nodes() -> ClusterRenewCrypto {
    ClusterRenewCrypto { node_certificates: true, ..ClusterRenewCrypto::default() }
}

pub(super) fn with_token() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply_config(&[ConfigDelta::TokenIssue(Box::new(join_token()))]).expect("a new token");
    fixture
}

/// `web1` should run and has shut itself down.
pub(super) fn with_user_down() -> Fixture {
    let mut fixture = Fixture::with_instance();
    fixture.set_admin_state(AdminState::Up);
    fixture.set_guest(GuestState::Shutdown, instance().run_epoch);
    fixture
}

/// Samples for mirrored disks, node storage and allocation.
fn mirrored_samples() -> Vec<Sample> {
    let sample = |name, op: OpCode, fixture| Sample { name, op, fixture };
    let output_fields = vec!["name".to_owned()];
    let volumes = NodeQueryvols { output_fields: output_fields.clone(), nodes: Vec::new() };
    let storage =
        NodeQueryStorage { output_fields, storage_type: None, nodes: Vec::new(), name: None };
    let device = NodeModifyStorage {
        node_name: node_name(2),
        storage_type: StorageKind::LvmPv,
        name: "/dev/sdb".into(),
        changes: BTreeMap::from([("allocatable".into(), false)]),
    };
    vec![
        sample("create mirrored", create_mirrored().into(), Fixture::new()),
        sample("adopt", adopt().into(), with_volumes()),
        sample("repair storage", repair_storage().into(), Fixture::new()),
        sample("list volumes", volumes.into(), Fixture::new()),
        sample("list storage", storage.into(), Fixture::new()),
        sample("modify storage", device.into(), Fixture::new()),
        sample("create somewhere", without_nodes(create()).into(), Fixture::new()),
        sample(
            "create mirrored somewhere",
            without_nodes(create_mirrored()).into(),
            Fixture::new(),
        ),
        sample("remove what is mirrored", remove().into(), with_mirrored()),
        sample("start what is mirrored", startup().into(), with_mirrored_down()),
        sample("reinstall what is mirrored", reinstall().into(), with_mirrored_down()),
        sample("stop and start what is mirrored", reboot(RebootType::Full).into(), with_mirrored()),
        sample("grow what is mirrored", grow().into(), with_mirrored()),
        sample("fail over", failover().into(), with_mirrored()),
        sample("fail over what is down", failover().into(), with_mirrored_down()),
        sample("fail over from a dead node", failover().into(), with_dead_node()),
        sample("migrate", migrate().into(), with_mirrored()),
        sample(
            "migrate what is down",
            InstanceMigrate { allow_failover: true, ..migrate() }.into(),
            with_mirrored_down(),
        ),
        sample(
            "clean up after a migration",
            InstanceMigrate { cleanup: true, ..migrate() }.into(),
            with_unfinished_migration(),
        ),
        sample(
            "bring a node back",
            NodeSetParams { offline: Some(false), ..modify_node(2) }.into(),
            with_old_guest(),
        ),
    ]
}

/// Returns every sample twice: without and with hook scripts on all nodes.
pub(super) fn all() -> Vec<Sample> {
    // Building them runs hundreds of opcodes, which takes longer than most tests that use them.
    static SAMPLES: LazyLock<Vec<Sample>> = LazyLock::new(build_all);
    SAMPLES.clone()
}

fn build_all() -> Vec<Sample> {
    let mut samples = [
        cluster_samples(),
        local_disk_samples(),
        mirrored_samples(),
        model::all(),
        model::verify_samples(),
        model::query_samples(),
        disks::all(),
        exports::all(),
        firewall::all(),
        pci::all(),
        private_networks::all(),
        notifications::all(),
        images::all(),
        async_replicas::all(),
        backups::all(),
        recycle_bin::all(),
        saved_memory::all(),
    ]
    .concat();
    for mut sample in samples.clone() {
        sample.fixture.hook_scripts = hook_scripts();
        samples.push(sample);
    }
    samples
}

/// The scripts to use for every hook.
pub(super) fn hook_scripts() -> HookScripts {
    HookScripts { pre: vec!["10-ask".into()], post: vec!["10-tell".into(), "20-log".into()] }
}

/// Samples that involve no instance.
fn cluster_samples() -> Vec<Sample> {
    let sample = |name, op: OpCode, fixture| Sample { name, op, fixture };
    let tags_of_cluster = TagsSet { object: TagObject::Cluster, ..set_tags() };
    let netdev = ClusterSetParams { master_netdev: Some("br1".into()), ..Default::default() };
    let mut two_candidates = Fixture::new();
    two_candidates.run(set_pool_size(2));
    let demote = NodeSetParams { drained: Some(true), auto_promote: true, ..modify_node(2) };
    vec![
        sample("renew the CA", renew_ca().into(), Fixture::with_ca()),
        sample("renew certificates", renew_nodes().into(), Fixture::with_ca()),
        sample("destroy", ClusterDestroy {}.into(), Fixture::single_node()),
        sample("add a node", add_node().into(), with_token()),
        sample("add a node again", readd_node().into(), with_token_for_candidate()),
        sample("remove a node", remove_node(3).into(), Fixture::new()),
        sample("modify a node", demote.into(), two_candidates),
        sample("modify the cluster", set_pool_size(3).into(), Fixture::new()),
        sample("activate the master IP", ClusterActivateMasterIp {}.into(), with_master_ip()),
        sample("deactivate the master IP", ClusterDeactivateMasterIp {}.into(), with_master_ip()),
        sample("move the master IP", netdev.into(), with_master_ip()),
        sample("add tags to the cluster", tags_of_cluster.into(), Fixture::new()),
        sample("wait", delay().into(), Fixture::new()),
        sample("fail over by itself", auto_failover(true).into(), with_oob_helper()),
        sample("spread jobs", spread_jobs().into(), Fixture::new()),
        sample("switch on", oob(OobAction::PowerOn).into(), with_oob_helper()),
        sample("ask whether it is on", oob(OobAction::PowerStatus).into(), with_oob_helper()),
        sample("prove that it is off", confirmed_power_off().into(), with_unreachable_nodes()),
        sample("rename a node group", rename_group().into(), Fixture::new()),
    ]
}

fn local_disk_samples() -> Vec<Sample> {
    let sample = |name, op: OpCode, fixture| Sample { name, op, fixture };
    let no_install = InstanceCreate { osparams: BTreeMap::new(), no_install: true, ..create() };
    let mark_up = InstanceStartup { ignore_offline_nodes: true, ..startup() };
    let mark_down = InstanceShutdown { ignore_offline_nodes: true, ..shutdown() };
    let mut lost = Fixture::with_running();
    lost.set_guest(GuestState::Running, RunEpoch(2));
    let mut down = Fixture::with_running();
    down.set_admin_state(AdminState::Down);
    vec![
        sample("create", create().into(), Fixture::new()),
        sample("create without disks", diskless().into(), Fixture::new()),
        sample("create without image", no_install.into(), Fixture::new()),
        sample("remove", remove().into(), Fixture::with_running()),
        sample("remove what is down", remove().into(), Fixture::with_instance()),
        sample(
            "remove at any price",
            InstanceRemove { ignore_failures: true, ..remove() }.into(),
            lost,
        ),
        sample("start", startup().into(), Fixture::with_instance()),
        sample("start after a shutdown by the user", startup().into(), with_user_down()),
        sample("start what runs", startup().into(), down),
        sample("stop", shutdown().into(), Fixture::with_running()),
        sample("stop what is down", shutdown().into(), Fixture::with_instance()),
        sample("reset", reboot(RebootType::Hard).into(), Fixture::with_running()),
        sample("stop and start", reboot(RebootType::Full).into(), Fixture::with_running()),
        sample("reboot what is down", reboot(RebootType::Soft).into(), Fixture::with_instance()),
        sample(
            "reboot after a shutdown by the user",
            reboot(RebootType::Soft).into(),
            with_user_down(),
        ),
        sample("reinstall", reinstall().into(), Fixture::with_instance()),
        sample("grow a disk", grow().into(), Fixture::with_running()),
        sample("grow a disk of what is down", grow().into(), Fixture::with_instance()),
        sample("start on a node that is offline", mark_up.into(), with_offline_node()),
        sample("stop on a node that is offline", mark_down.into(), with_offline_node()),
        sample("add tags", set_tags().into(), Fixture::with_instance()),
        sample("remove tags", del_tags().into(), with_tags()),
    ]
}
