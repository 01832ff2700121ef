//! Authorization tests: which role may send which message or opcode.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use gantry_engine::state::ClusterState;
use gantry_master::job::hosting::{
    AcquireHosted, CommitHosted, HostJob, HostedJobChanged, HostedJobUpdate, job_host_path,
};
use gantry_model::config::JoinOptions;
use gantry_model::ids::{HolderUuid, InstanceUuid, JobId, NodeUuid};
use gantry_model::messages::{
    AcquireLocks, AnnounceAbsence, ArchiveJobs, AutoArchiveJobs, CallNode, CancelJob,
    CertificateIssue, CertificateRenew, CertificateRevoke, ChangeAdoption, ChangeJobPriority,
    ChangeQueue, ChangeSanLock, ClusterKeyFetch, ConfirmMaster, ConfirmStep, ConnectDisplay,
    ConnectGuest, ExpediteStop, ExportState, FollowMaster, GatherFacts, HandOver, HoldMasterIp,
    ImportObjects, InstallTerm, JobControlChanged, Join, LeaveCluster, MasterFailover,
    MasterHasChanged, Merge, MoveToCluster, OpenDisplay, PauseWatcher, Ping, PingOthers, PlanJob,
    PutFile, QueryActorTree, QueryActors, QueryCertificates, QueryCluster, QueryClusterInventory,
    QueryEvents, QueryFields, QueryFlight, QueryGuestAddresses, QueryHealth, QueryHistory,
    QueryJobs, QueryLinks, QueryLocalGuests, QueryLocks, QueryLogin, QueryRevocationList,
    QueryStamp, QueryTable, QueryThisNode, QueryTrust, QueryUsage, QueryUsageHistory,
    QueryVolumeDetails, ReadConsole, ReadLocalConsole, ReadTunnel, RelayRenewal, ReleaseLocks,
    ReleaseMasterIp, RenewLease, Report, ReportLocal, ReportReplicas, RunOnce, RunShell,
    SearchTags, SelfFence, StartLocally, StopLocally, SubmitJobs, SyncNetworks, TokenIssue,
    TunnelId, WaitJob, WriteConsole, WriteLocalConsole, WriteTunnel, cluster_path, inspector_path,
    job_path, local_path, locks_path, master_ip_path, networks_path,
};
use gantry_model::oob::OobAction;
use gantry_model::opcodes::{
    ClusterActivateMasterIp, ClusterDeactivateMasterIp, ClusterDestroy, ClusterRenewCrypto,
    InstanceReinstall, NodeAdd, NodeModifyStorage, NodeQueryStorage, NodeQueryvols, NodeSetParams,
    OobCommand, OpCode, OpRequest, RebootType, RepairNodeStorage, TagsDel, TagsSet,
};
use gantry_model::params::{PrivateParams, SecretParams};
use gantry_model::query::Resource;
use gantry_model::rpc::calls::{instance_path, node_path};
use gantry_model::storage_units::StorageKind;
use gantry_model::tags::TagObject;
use gantry_runtime::simulate;
use gantry_store::{LevelsCall, RaftCall, RaftRequest};
use gantry_tests::{MachineNumber, SimCluster, ops};
use gantry_wire::{Access, ActorPath, AskError, BootId, Envelope, Message, NotDelivered, Role};
use serde_json::{Value, json};
use uuid::Uuid;

/// A message type with its receiver, its wire name and the access that it requires.
struct MessageEntry {
    to: ActorPath,
    name: &'static str,
    access: Access,
}

fn entry<M: Message>(to: &ActorPath) -> MessageEntry {
    MessageEntry { to: to.clone(), name: M::WIRE_NAME, access: M::ACCESS }
}

/// Lists every message of the cluster, each with a receiver that handles it.
fn every_message(cluster: &SimCluster, instance: InstanceUuid, job: JobId) -> Vec<MessageEntry> {
    let to = cluster_path();
    let locks = locks_path();
    let second = cluster.node(MachineNumber(2));
    let guest = instance_path(instance);
    let node = node_path(second);
    let master_ip = master_ip_path(second);
    let entries = [
        entry::<SubmitJobs>(&to),
        entry::<PlanJob>(&to),
        entry::<gantry_model::messages::PlanUndo>(&to),
        entry::<gantry_model::messages::QueryBin>(&to),
        entry::<gantry_model::messages::PlanApply>(&to),
        entry::<gantry_model::messages::QueryConfiguration>(&to),
        entry::<gantry_model::messages::QueryVersion>(&to),
        entry::<QueryTable>(&to),
        entry::<gantry_model::messages::GetInstances>(&to),
        entry::<QueryFields>(&to),
        entry::<QueryJobs>(&to),
        entry::<WaitJob>(&to),
        entry::<gantry_model::messages::QueryJobEnds>(&to),
        entry::<ArchiveJobs>(&to),
        entry::<AutoArchiveJobs>(&to),
        entry::<CancelJob>(&to),
        entry::<ChangeJobPriority>(&to),
        entry::<JobControlChanged>(&job_path(job)),
        entry::<CommitHosted>(&job_path(job)),
        entry::<AcquireHosted>(&job_path(job)),
        entry::<HostedJobUpdate>(&job_path(job)),
        entry::<QueryCluster>(&to),
        entry::<SearchTags>(&to),
        entry::<QueryHealth>(&to),
        entry::<gantry_model::messages::QueryNotifications>(&to),
        entry::<gantry_model::messages::TestReceiver>(&to),
        entry::<MasterFailover>(&to),
        entry::<PauseWatcher>(&to),
        entry::<ChangeQueue>(&to),
        entry::<gantry_model::messages::QueryProjectUsage>(&to),
        entry::<gantry_model::messages::ChangeAccounts>(&to),
        entry::<gantry_model::messages::QueryAccounts>(&to),
        entry::<gantry_model::messages::AddSecondFactor>(&to),
        entry::<gantry_model::messages::UseLoginCode>(&to),
        entry::<gantry_model::messages::QueryAcme>(&to),
        entry::<gantry_model::messages::QueryAcmeChallenges>(&to),
        entry::<gantry_model::messages::FetchAcmeKey>(&to),
        entry::<gantry_model::messages::ChangeAcme>(&to),
        entry::<gantry_model::messages::QuerySubmission>(&to),
        entry::<gantry_model::messages::QueryBackupResults>(&to),
        entry::<gantry_model::messages::QueryRepositories>(&to),
        entry::<gantry_model::messages::QueryChangedInstances>(&to),
        entry::<gantry_model::messages::QueryInstancesAt>(&to),
        entry::<TokenIssue>(&to),
        entry::<ExportState>(&to),
        entry::<Join>(&to),
        entry::<ConfirmMaster>(&to),
        entry::<CertificateRenew>(&to),
        entry::<CertificateIssue>(&to),
        entry::<CertificateRevoke>(&to),
        entry::<QueryCertificates>(&to),
        entry::<QueryTrust>(&to),
        entry::<QueryRevocationList>(&to),
        entry::<ClusterKeyFetch>(&to),
        entry::<AcquireLocks>(&locks),
        entry::<ReleaseLocks>(&locks),
        entry::<QueryLocks>(&locks),
        entry::<CallNode>(&node),
        entry::<CallNode>(&guest),
        entry::<ExpediteStop>(&guest),
        entry::<InstallTerm>(&node),
        entry::<FollowMaster>(&node),
        entry::<LeaveCluster>(&node),
        entry::<HoldMasterIp>(&master_ip),
        entry::<ReleaseMasterIp>(&master_ip),
        entry::<MasterHasChanged>(&master_ip),
        entry::<GatherFacts>(&node),
        entry::<Ping>(&node),
        entry::<PingOthers>(&node),
        entry::<RelayRenewal>(&node),
        entry::<QueryActors>(&inspector_path()),
        entry::<QueryActorTree>(&inspector_path()),
        entry::<QueryFlight>(&node),
        entry::<QueryLinks>(&node),
        entry::<QueryHistory>(&to),
        entry::<QueryEvents>(&to),
        entry::<ReadConsole>(&guest),
        entry::<WriteConsole>(&guest),
        entry::<OpenDisplay>(&guest),
        entry::<QueryGuestAddresses>(&guest),
        entry::<QueryLocalGuests>(&local_path()),
        entry::<StopLocally>(&local_path()),
        entry::<StartLocally>(&local_path()),
        entry::<ReadLocalConsole>(&local_path()),
        entry::<WriteLocalConsole>(&local_path()),
    ];
    let more = machine_messages(cluster).into_iter().chain(merge_messages(cluster));
    let more = more.chain(gateway_messages(&node, &guest));
    let more = more.chain(network_messages(second, &guest)).chain(workflow_messages());
    entries.into_iter().chain(report_messages(&to)).chain(more).collect()
}

fn report_messages(to: &ActorPath) -> [MessageEntry; 7] {
    [
        entry::<RenewLease>(to),
        entry::<ConfirmStep>(to),
        entry::<ChangeSanLock>(to),
        entry::<AnnounceAbsence>(to),
        entry::<Report>(to),
        entry::<ReportLocal>(to),
        entry::<ReportReplicas>(to),
    ]
}

fn gateway_messages(node: &ActorPath, guest: &ActorPath) -> [MessageEntry; 7] {
    [
        entry::<QueryStamp>(&cluster_path()),
        entry::<gantry_model::messages::QuerySystem>(node),
        entry::<QueryUsage>(node),
        entry::<QueryUsageHistory>(node),
        entry::<QueryThisNode>(&local_path()),
        entry::<QueryVolumeDetails>(&local_path()),
        entry::<ConnectDisplay>(guest),
    ]
}

fn network_messages(node: NodeUuid, guest: &ActorPath) -> [MessageEntry; 5] {
    let tunnels = TunnelId { node, connection: 0 }.path();
    [
        entry::<SyncNetworks>(&networks_path(node)),
        entry::<ConnectGuest>(guest),
        entry::<QueryLogin>(guest),
        entry::<ReadTunnel>(&tunnels),
        entry::<WriteTunnel>(&tunnels),
    ]
}

fn workflow_messages() -> Vec<MessageEntry> {
    use gantry_model::messages::{
        ContinueWorkflow, ControlWorkflow, ListWorkflows, PreviewWorkflow, QueryWorkflow,
        StartWorkflow, WaitWorkflow, workflows_path,
    };
    let to = workflows_path();
    vec![
        entry::<StartWorkflow>(&to),
        entry::<PreviewWorkflow>(&to),
        entry::<ContinueWorkflow>(&to),
        entry::<ControlWorkflow>(&to),
        entry::<ListWorkflows>(&to),
        entry::<QueryWorkflow>(&to),
        entry::<WaitWorkflow>(&to),
    ]
}

fn merge_messages(cluster: &SimCluster) -> [MessageEntry; 6] {
    let to = cluster_path();
    let node = node_path(cluster.node(MachineNumber(2)));
    [
        entry::<QueryClusterInventory>(&to),
        entry::<ImportObjects>(&to),
        entry::<ChangeAdoption>(&to),
        entry::<HandOver>(&to),
        entry::<Merge>(&to),
        entry::<MoveToCluster>(&node),
    ]
}

/// Messages that act on a machine directly, without a job.
fn machine_messages(cluster: &SimCluster) -> Vec<MessageEntry> {
    let node = node_path(cluster.node(MachineNumber(2)));
    vec![
        entry::<RunShell>(&node),
        entry::<RunOnce>(&node),
        entry::<SelfFence>(&node),
        entry::<PutFile>(&node),
        entry::<gantry_model::messages::UploadImage>(&node),
    ]
}

/// Messages between Raft members. Other nodes do not run these actors.
fn raft_member_messages() -> Vec<MessageEntry> {
    let job_host = job_host_path();
    vec![
        entry::<RaftRequest>(&ActorPath::new("/raft").expect("a valid path")),
        entry::<HostJob>(&job_host),
        entry::<HostedJobChanged>(&job_host),
    ]
}

/// The roles of the keys that a thief can copy from a master candidate: the node's own keys and
/// those of its operators.
const STOLEN_ROLES: [Role; 5] =
    [Role::Candidate, Role::Node, Role::Admin, Role::Reader, Role::Console];

/// Checks that every message sent with a revoked certificate is rejected.
async fn check_stolen(cluster: &SimCluster, from: MachineNumber, entries: &[MessageEntry]) {
    for role in STOLEN_ROLES {
        for entry_node in [MachineNumber(1), MachineNumber(2), MachineNumber(4)] {
            let thief = cluster.client_with_stolen_keys(role, from, entry_node);
            for entry in entries.iter().filter(|entry| entry.access != Access::Join) {
                let answer = thief.send(envelope(entry)).await;
                // A node that is not a Raft member does not know the other nodes' addresses.
                let is_refused = matches!(
                    &answer,
                    Err(AskError::NotDelivered(
                        NotDelivered::Forbidden { .. } | NotDelivered::Unreachable { .. }
                    ))
                );
                let name = entry.name;
                assert!(
                    is_refused,
                    "stolen {role} sends {name} through {entry_node:?}: {answer:?}"
                );
            }
        }
    }
}

fn envelope(entry: &MessageEntry) -> Envelope {
    // The empty body is not a valid message, so an authorized request fails at decoding.
    Envelope::new(entry.to.clone(), entry.name.to_owned().into(), Bytes::new(), 5_000)
}

async fn check_access(
    cluster: &SimCluster,
    role: Role,
    entry_node: MachineNumber,
    entries: &[MessageEntry],
) {
    let client = cluster.client_as(role, entry_node);
    for entry in entries {
        let answer = client.send(envelope(entry)).await;
        let name = entry.name;
        let to = &entry.to;
        let forbidden =
            matches!(&answer, Err(AskError::NotDelivered(NotDelivered::Forbidden { .. })));
        let understood =
            !matches!(&answer, Err(AskError::NotDelivered(NotDelivered::NotUnderstood { .. })));
        let context = format!("{role} sends {name} to {to} through {entry_node:?}: {answer:?}");
        // These clients connect over the network, from a machine outside the cluster.
        let is_forwarded =
            entry_node != MachineNumber(1) && matches!(to.kind(), "cluster" | "locks" | "job");
        // The second machine is not a master candidate, so it forwards with read access only.
        let is_privileged = matches!(role, Role::Admin | Role::Console);
        let effective_role = if is_forwarded && is_privileged { Role::Reader } else { role };
        let is_allowed = effective_role.may(entry.access) && !entry.access.is_local_only();
        assert_eq!(forbidden, !is_allowed, "{context}");
        assert_eq!(understood, !is_allowed, "{context}");
    }
}

#[test]
fn every_message_is_forbidden_exactly_to_the_roles_without_access() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        cluster.client().run_ok(ops::create("web1", MachineNumber(2))).await;
        let instance = cluster.client().find_instance_uuid("web1").await.expect("it exists");
        cluster.wait_until_idle().await;
        // This job runs until the test ends, so that a job actor exists.
        let job = cluster.client().submit_one(ops::delay_on(MachineNumber(2), 600_000)).await;
        cluster.wait_for_state("it acts", |state| state.locks.contains_key(&job)).await;
        let is_started = |state: &ClusterState| state.guests.contains_key(&instance);
        cluster.wait_for_state("its start is noted", is_started).await;
        let entries = every_message(&cluster, instance, job);
        let before = cluster.state();
        for role in [Role::Reader, Role::Console, Role::Joiner, Role::Admin, Role::RenewalOnly] {
            for entry_node in [MachineNumber(1), MachineNumber(2)] {
                check_access(&cluster, role, entry_node, &entries).await;
            }
            check_access(&cluster, role, MachineNumber(1), &raft_member_messages()).await;
        }
        assert_eq!(*cluster.state(), *before, "nothing of it had an effect");
        cluster.assert_invariants().await;
    });
}

#[test]
fn keys_copied_from_a_removed_node_are_rejected_by_every_node() {
    simulate(async {
        let mut cluster = SimCluster::with_pool(1, 4, 3).await;
        cluster.wait_for_raft_members(3, 0).await;
        let removed = MachineNumber(3);
        let remaining = MachineNumber(2);
        cluster.client().run_ok(ops::create("web1", remaining)).await;
        let instance = cluster.client().find_instance_uuid("web1").await.expect("it exists");
        cluster.client().run_ok(ops::remove_node(removed)).await;
        let job = cluster.client().submit_one(ops::delay_on(remaining, 600_000)).await;
        cluster.wait_for_state("it acts", |state| state.locks.contains_key(&job)).await;
        let revoked = HolderUuid(cluster.node(removed).0);
        let knows_revocation = |cluster: &SimCluster| {
            cluster.revocation_list_of(MachineNumber(4)).revoked.contains_key(&revoked)
        };
        cluster.wait_until("a node without the log is told", knows_revocation).await;
        let entries = every_message(&cluster, instance, job);
        check_stolen(&cluster, removed, &entries).await;
        for entry_node in [MachineNumber(1), MachineNumber(2)] {
            let thief = cluster.client_with_stolen_keys(Role::Candidate, removed, entry_node);
            let call = RaftCall::Levels(LevelsCall {});
            let request = RaftRequest::new(thief.id().into(), cluster.node(entry_node), call);
            let raft = ActorPath::new("/raft").expect("a valid path");
            let reply = thief.ask(&raft, &request, Duration::from_secs(10)).await;
            let reply = format!("{:?}", reply.expect("it is answered"));
            assert!(reply.contains("your certificate was revoked"), "{reply}");
        }
    });
}

#[test]
fn a_reader_can_query_but_cannot_change_anything() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let job = cluster.client().run_ok(ops::create("web1", MachineNumber(2))).await.job;
        for entry_node in [MachineNumber(1), MachineNumber(2)] {
            let reader = cluster.client_as(Role::Reader, entry_node);
            let before = cluster.state().revision;
            let error = reader.submit_ops([ops::remove("web1")]).await.expect_err("a reader");
            assert!(format!("{error:?}").contains("Forbidden"), "{error:?}");
            let name = ops::node_name(MachineNumber(9));
            let request = TokenIssue::new(name, gantry_model::units::Millis(1000));
            let result = reader.issue_token(&request).await;
            result.expect_err("a reader");
            let instance = reader.find_instance_uuid("web1").await.expect("it may look");
            reader.write_console(instance, b"q".to_vec()).await.expect_err("a reader");
            reader
                .read_console(instance, 0, Duration::ZERO)
                .await
                .expect_err("a secret may be there");
            assert_eq!(reader.query_jobs(vec![job]).await.expect("it may look").len(), 1);
            reader.query(Resource::Lock, &["name"], &[]).await.expect("it may look");
            reader.query_locks().await.expect_err("jobs wait for the one that it asks");
            assert_eq!(cluster.state().revision, before);
        }
        cluster.assert_invariants().await;
    });
}

/// After a master failover, nodes briefly keep reporting to the old master. The reply must not tell
/// them that they have left the cluster.
#[test]
fn a_forwarded_report_fails_with_a_retryable_fault() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let node = cluster.client_as(Role::Node, MachineNumber(2));
        let boot = BootId(Uuid::from_u128(1));
        let report = Report { node: node.id().into(), boot, first: 0, events: Vec::new() };
        let answer = node.ask(&cluster_path(), &report, Duration::from_secs(10)).await;
        let fault = answer.expect("it is answered").expect_err("not from the node itself");
        assert!(fault.retryable, "{fault:?}");
    });
}

/// If another sender were accepted, an attacker could forge a node's report by sending it through
/// that node.
#[test]
fn local_overrides_are_accepted_only_from_the_node_itself() {
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let victim = MachineNumber(2);
        let impostor = cluster.client_as(Role::Node, victim);
        let node = cluster.node(victim);
        let report =
            ReportLocal { node, actions: Vec::new(), known: Vec::new(), saved_memory: Vec::new() };
        let answer = impostor.ask(&cluster_path(), &report, Duration::from_secs(10)).await;
        let fault = answer.expect("it is answered").expect_err("not from the node itself");
        assert!(fault.retryable, "{fault:?}");
    });
}

/// Returns a valid example of every opcode.
pub(super) fn every_opcode() -> Vec<OpCode> {
    let parse = |(name, mut fields): (&str, Value)| {
        fields["OP_ID"] = json!(format!("OP_{name}"));
        OpRequest::from_ganeti(&fields).expect(name).op
    };
    opcodes_as_json()
        .into_iter()
        .chain(network_opcodes())
        .map(parse)
        .chain(opcodes_as_structs())
        .collect()
}

fn opcodes_as_json() -> Vec<(&'static str, Value)> {
    let node = ops::node_name(MachineNumber(2));
    let instance = json!({
        "instance_name": "web2", "disk_template": "diskless", "disks": [], "nics": [],
        "no_install": true,
    });
    vec![
        ("CLUSTER_REDIST_CONF", json!({})),
        ("CLUSTER_QUERY", json!({})),
        ("QUERY", json!({ "what": "cluster", "fields": ["name"] })),
        ("QUERY_FIELDS", json!({ "what": "node" })),
        ("INSTANCE_CONSOLE", json!({ "instance_name": "web1" })),
        ("INSTANCE_QUERY_DATA", json!({})),
        ("TAGS_GET", json!({ "kind": "cluster" })),
        ("TAGS_SEARCH", json!({ "pattern": "a" })),
        ("CLUSTER_VERIFY", json!({})),
        ("CLUSTER_VERIFY_CONFIG", json!({})),
        ("CLUSTER_VERIFY_GROUP", json!({ "group_name": "default" })),
        ("CLUSTER_VERIFY_DISKS", json!({})),
        ("GROUP_VERIFY_DISKS", json!({ "group_name": "default" })),
        ("CLUSTER_REPAIR_DISK_SIZES", json!({})),
        ("NODE_POWERCYCLE", json!({ "node_name": node })),
        ("RESTRICTED_COMMAND", json!({ "nodes": [node], "command": "df" })),
        ("CLUSTER_RENAME", json!({ "name": "new.example" })),
        ("GROUP_ADD", json!({ "group_name": "rack2" })),
        ("GROUP_ASSIGN_NODES", json!({ "group_name": "default", "nodes": [node] })),
        ("GROUP_EVACUATE", json!({ "group_name": "default" })),
        ("GROUP_REMOVE", json!({ "group_name": "default" })),
        ("GROUP_SET_PARAMS", json!({ "group_name": "default", "alloc_policy": "last_resort" })),
        ("INSTANCE_ACTIVATE_DISKS", json!({ "instance_name": "web1" })),
        ("INSTANCE_DEACTIVATE_DISKS", json!({ "instance_name": "web1" })),
        ("INSTANCE_MOVE", json!({ "instance_name": "web1", "target_node": "node2" })),
        ("BACKUP_EXPORT", json!({ "instance_name": "web1", "target_node": "node1" })),
        ("BACKUP_PREPARE", json!({ "instance_name": "web1" })),
        ("BACKUP_REMOVE", json!({ "instance_name": "web1" })),
        ("BACKUP_QUERY", json!({})),
        ("BACKUP_CREATE", json!({ "instance_name": "web1" })),
        ("BACKUP_CATALOG", json!({})),
        ("BACKUP_RESTORE_DISKS", json!({ "instance_name": "web1" })),
        ("BACKUP_VERIFY", json!({})),
        ("BACKUP_DRILL", json!({ "instance_name": "web1" })),
        ("BACKUP_COPY", json!({ "repository": "main" })),
        ("BACKUP_PROTECT", json!({ "backup": "0000000000001", "protected": true })),
        ("BACKUP_PRUNE", json!({})),
        ("REPOSITORY_SET", json!({ "name": "main" })),
        ("REPOSITORY_REMOVE", json!({ "name": "main" })),
        ("REPOSITORY_QUERY", json!({})),
        ("IMAGE_ADD", json!({ "image_name": "debian", "source": "/srv/none.raw" })),
        ("IMAGE_CAPTURE", json!({ "image_name": "base", "instance_name": "web1" })),
        ("IMAGE_COPY", json!({ "image_name": "debian" })),
        ("IMAGE_REMOVE", json!({ "image_name": "debian" })),
        ("NOTIFICATION_SET", json!({ "name": "ops" })),
        ("NOTIFICATION_REMOVE", json!({ "name": "ops" })),
        ("NOTIFICATION_SILENCE", json!({ "duration": 60 })),
        ("OS_DIAGNOSE", json!({ "output_fields": ["name"] })),
        ("EXT_STORAGE_DIAGNOSE", json!({ "output_fields": ["name"] })),
        ("INSTANCE_RELOCATE", json!({ "instance_name": "web1", "pnode": node, "snode": node })),
        ("INSTANCE_RESOLVE_SPLIT_BRAIN", json!({ "instance_name": "web1", "keep_node": node })),
        ("INSTANCE_HAND_OVER", json!({ "instance_name": "web1" })),
        ("INSTANCE_CLONE", json!({ "instance_name": "web1", "new_name": "web9" })),
        ("INSTANCE_SUSPEND", json!({ "instance_name": "web1" })),
        ("INSTANCE_TAKE_SNAPSHOT", json!({ "instance_name": "web1" })),
        ("INSTANCE_REVERT_SNAPSHOT", json!({ "instance_name": "web1", "snapshot_name": "a" })),
        ("INSTANCE_SET_REPLICA", json!({ "instance_name": "web1", "remove": true })),
        ("INSTANCE_REPLICATE", json!({ "instance_name": "web1" })),
        ("INSTANCE_DROP_OLD_DISKS", json!({ "instance_name": "web1" })),
        ("INSTANCE_UNDELETE", json!({ "instance_name": "web1" })),
        ("DISK_PURGE", json!({ "disk_uuid": uuid::Uuid::nil() })),
        ("INSTANCE_REMOVE_SNAPSHOT", json!({ "instance_name": "web1", "snapshot_name": "a" })),
        ("INSTANCE_RECREATE_DISKS", json!({ "instance_name": "web1" })),
        ("INSTANCE_REPLACE_DISKS", json!({ "instance_name": "web1", "mode": "replace_auto" })),
        ("INSTANCE_CHANGE_GROUP", json!({ "instance_name": "web1" })),
        ("INSTANCE_MULTI_ALLOC", json!({ "instances": [instance] })),
        ("INSTANCE_RENAME", json!({ "instance_name": "web1", "new_name": "web0" })),
        ("INSTANCE_SET_PARAMS", json!({ "instance_name": "web1", "beparams": { "vcpus": 2 } })),
        ("NODE_EVACUATE", json!({ "node_name": node, "mode": "all" })),
        ("NODE_MIGRATE", json!({ "node_name": node })),
        ("INSTANCE_ORDER_WAIT", json!({ "delay": 0.001 })),
        ("TEST_JQUEUE", json!({ "log_messages": ["a"] })),
        ("TEST_OS_PARAMS", json!({ "osparams_secret": { "a": "b" } })),
        ("TEST_ALLOCATOR", json!({ "direction": "in", "mode": "allocate", "name": "web2" })),
    ]
}

fn network_opcodes() -> Vec<(&'static str, Value)> {
    let in_group = json!({ "network_name": "net1", "group_name": "default" });
    let mut connect = in_group.clone();
    connect["network_mode"] = json!("bridged");
    connect["network_link"] = json!("br1");
    vec![
        ("NETWORK_ADD", json!({ "network_name": "net1", "network": "10.0.0.0/29" })),
        ("NETWORK_CREATE", json!({ "network_name": "lab" })),
        (
            "NETWORK_ADD_FORWARD",
            json!({ "network_name": "lab", "port": "80", "instance_name": "web1" }),
        ),
        ("NETWORK_REMOVE_FORWARD", json!({ "network_name": "lab", "port": "80" })),
        ("NETWORK_CONNECT", connect),
        ("NETWORK_DISCONNECT", in_group),
        ("NETWORK_SET_FIREWALL", json!({ "network_name": "net1" })),
        ("FIREWALL_ADD", json!({ "name": "web" })),
        ("FIREWALL_SET_PARAMS", json!({ "name": "web" })),
        ("FIREWALL_QUERY", json!({})),
        ("FIREWALL_REMOVE", json!({ "name": "web" })),
        ("PCI_POOL_ADD", json!({ "name": "gpu" })),
        ("PCI_POOL_SET_PARAMS", json!({ "name": "gpu", "add_devices": ["node1=03:00.0"] })),
        ("PCI_POOL_QUERY", json!({})),
        ("PCI_POOL_REMOVE", json!({ "name": "gpu" })),
        ("PCI_SCAN", json!({})),
        ("NETWORK_REMOVE", json!({ "network_name": "net1" })),
        ("NETWORK_RENAME", json!({ "network_name": "net1", "new_name": "dmz" })),
        ("NETWORK_SET_PARAMS", json!({ "network_name": "net1", "gateway": "none" })),
    ]
}

fn opcodes_as_structs() -> Vec<OpCode> {
    let machine = MachineNumber(2);
    let object = TagObject::Cluster;
    let tags = vec!["owner:nobody".to_owned()];
    let node_add = NodeAdd {
        cpu_level: 0,
        node_name: ops::node_name(MachineNumber(3)),
        node_uuid: NodeUuid(Uuid::from_u128(3)),
        address: "node3.example:1811".to_owned(),
        secret_hash: "0".repeat(64),
        key_hash: "0".repeat(64),
        join_options: JoinOptions::default(),
        readd: None,
    };
    let renew = ClusterRenewCrypto { node_certificates: true, ..ClusterRenewCrypto::default() };
    let reinstall = InstanceReinstall {
        instance_name: ops::instance_name("web1"),
        os_type: None,
        force_variant: false,
        osparams: BTreeMap::new(),
        osparams_private: PrivateParams::default(),
        osparams_secret: SecretParams::default(),
        wipe_all_disks: false,
    };
    vec![
        ClusterDestroy {}.into(),
        renew.into(),
        node_add.into(),
        ops::remove_node(machine).into(),
        NodeSetParams { drained: Some(true), ..ops::modify_node(machine) }.into(),
        NodeQueryvols { output_fields: Vec::new(), nodes: Vec::new() }.into(),
        NodeQueryStorage {
            output_fields: Vec::new(),
            storage_type: Some(StorageKind::File),
            nodes: Vec::new(),
            name: None,
        }
        .into(),
        NodeModifyStorage {
            node_name: ops::node_name(machine),
            storage_type: StorageKind::LvmPv,
            name: "/dev/sdb".to_owned(),
            changes: BTreeMap::from([("allocatable".to_owned(), true)]),
        }
        .into(),
        RepairNodeStorage {
            node_name: ops::node_name(machine),
            storage_type: StorageKind::LvmVg,
            name: "xenvg".to_owned(),
            ignore_consistency: false,
        }
        .into(),
        OobCommand::new(OobAction::PowerStatus, Vec::new()).into(),
        ops::set_pool_size(2).into(),
        ClusterActivateMasterIp {}.into(),
        ClusterDeactivateMasterIp {}.into(),
        ops::create("web2", machine).into(),
        ops::remove("web1").into(),
        reinstall.into(),
        ops::grow_disk("web1", 0, 1024).into(),
        ops::failover("web1").into(),
        ops::migrate("web1").into(),
        ops::startup("web1").into(),
        ops::shutdown("web1").into(),
        ops::reboot("web1", RebootType::Hard).into(),
        ops::rename_group("default", "rack1").into(),
        TagsSet { object: object.clone(), tags: tags.clone() }.into(),
        TagsDel { object, tags }.into(),
        ops::delay(1).into(),
    ]
}

#[test]
fn readers_and_joiners_cannot_submit_any_opcode() {
    let opcodes = every_opcode();
    let tried: BTreeSet<&str> = opcodes.iter().map(OpCode::op_id).collect();
    let defined: BTreeSet<&str> = OpCode::ALL.iter().map(|(op_id, _)| *op_id).collect();
    assert_eq!(tried, defined, "an opcode that is added must be added above, too");
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        cluster.client().run_ok(ops::create("web1", MachineNumber(2))).await;
        let before = cluster.state();
        for role in [Role::Reader, Role::Joiner] {
            for entry_node in [MachineNumber(1), MachineNumber(2)] {
                let client = cluster.client_as(role, entry_node);
                for op in &opcodes {
                    let error = client.submit_ops([op.clone()]).await.expect_err(op.op_id());
                    let is_forbidden = matches!(
                        error.ask_error(),
                        Some(AskError::NotDelivered(NotDelivered::Forbidden { .. }))
                    );
                    assert!(is_forbidden, "{role}, {}: {error:?}", op.op_id());
                }
            }
        }
        let now = cluster.state();
        assert_eq!(now.jobs.len(), before.jobs.len(), "none of them is a job");
        cluster.assert_invariants().await;
    });
}

/// Fails if a new message has not been added to `every_message`.
#[test]
fn every_message_is_covered() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the root");
    let dir = dir.join("actors/model/src/messages");
    let mut names = Vec::new();
    for file in fs::read_dir(dir).expect("the messages of the model") {
        let path = file.expect("an entry").path();
        if path.ends_with("mod.rs") {
            continue;
        }
        let text = fs::read_to_string(path).expect("text");
        let table = text.split("messages! {").nth(1).unwrap_or_default().to_owned();
        names.extend(table.split('"').skip(1).step_by(2).map(str::to_owned));
    }
    names.retain(|name| name.contains('.'));
    assert!(names.len() >= 17, "{names:?}");
    simulate(async {
        let cluster = SimCluster::new(1, 2).await;
        let known = every_message(&cluster, InstanceUuid(Uuid::nil()), JobId(1));
        for name in names {
            assert!(known.iter().any(|entry| entry.name == name), "{name} is not tested");
        }
    });
}
