//! `gantry placement harep`, also installed as `harep`: automatic repair of instances.
//!
//! Each run advances every broken instance by one step. All state is kept in tags, so any run can
//! continue where another one stopped.

mod diagnosis;
mod tags;

use std::collections::BTreeMap;

use gantry_client::views::NodeView;
use gantry_client::{Client, View};
use gantry_framework::context::Context;
use gantry_framework::error::text::error_lines;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::jobs::{BatchPosition, follow, is_success, job_error_message};
use gantry_framework::options::OpOptions;
use gantry_model::config::{AdminState, DiskTemplate};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::names::{GroupName, InstanceName, NodeName};
use gantry_model::opcodes::{JobStatus, NewJob, OpRequest, Precondition};
use gantry_model::query::{DiskHealth, Resource};
use gantry_model::reasons::Reason;
use serde::Deserialize;
use serde_json::{Value, json};

use self::diagnosis::{NodeState, RepairCandidate, diagnose};
use self::tags::{Policy, Repair, RepairKind, Stage};

/// Repair instances as far as their tags allow
///
/// Run it every few minutes; each run takes a broken instance one step further. Nothing is repaired
/// without the tag ganeti:watcher:autorepair:TYPE on the instance, its group or the cluster. TYPE
/// is fix-storage, migrate, failover or reinstall, and each allows those before it. reinstall
/// abandons the data of an instance whose nodes are all offline.
///
/// Example: gantry placement harep --dry-run
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Ignored: the cluster of this node is repaired anyway
    #[arg(
        short = 'L', long, value_name = "SOCKET",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    luxi: Option<String>,
    /// Seconds that a repair waits, so that its tag is set before it locks the instance
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0, value_parser = parse_delay)]
    job_delay: f64,
    /// Show the repairs and tags, but change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("it must be a number from 0 to 3600")]
struct InvalidDelay;

fn parse_delay(text: &str) -> Result<f64, InvalidDelay> {
    let seconds = text.parse().ok().filter(|seconds| (0.0..=3600.0).contains(seconds));
    seconds.ok_or(InvalidDelay)
}

const HEALTHY: &str = "Healthy";
const NEEDS_REPAIR: &str = "Needs repair";
const PENDING: &str = "Pending repair";
const FAILED: &str = "Failure";

#[derive(Deserialize)]
struct InstanceCondition {
    name: InstanceName,
    tags: Vec<String>,
    #[serde(rename = "pnode")]
    primary: NodeName,
    #[serde(rename = "pnode.group")]
    group: GroupName,
    #[serde(rename = "snodes")]
    secondaries: Vec<NodeName>,
    disk_template: DiskTemplate,
    disk_health: Option<DiskHealth>,
    admin_state: AdminState,
    os: Option<String>,
    snapshots: Vec<String>,
}

impl View for InstanceCondition {
    const RESOURCE: Resource = Resource::Instance;
}

#[derive(Deserialize)]
struct TaggedGroup {
    name: GroupName,
    tags: Vec<String>,
}

impl View for TaggedGroup {
    const RESOURCE: Resource = Resource::Group;
}

struct Repairer<'a, 'b> {
    ctx: &'a mut Context<'b>,
    args: Args,
    now_s: u64,
    node_states: BTreeMap<NodeName, NodeState>,
}

fn wrong_state_error(text: impl ToString) -> CommandError {
    Fault::new(FaultCode::WrongState, text.to_string()).into()
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let cluster_tags = client.query_cluster().await?.cluster.tags;
    let groups: Vec<TaggedGroup> = client.list(&[]).await?;
    let node_states = query_node_states(&client).await?;
    let instances: Vec<InstanceCondition> = client.list(&[]).await?;
    let mut run = Repairer { now_s: (ctx.io.now)().seconds(), ctx, args, node_states };
    let mut tags_by_group = BTreeMap::new();
    let mut counts = BTreeMap::new();
    let mut states = json!({});
    run.remove_expired_suspensions(("cluster", None), &cluster_tags).await?;
    for group in groups {
        run.remove_expired_suspensions(("nodegroup", Some(group.name.as_str())), &group.tags)
            .await?;
        tags_by_group.insert(group.name, group.tags);
    }
    let mut all_succeeded = true;
    for instance in &instances {
        let name = instance.name.as_str();
        let group_tags = tags_by_group.get(&instance.group).map_or(&[][..], Vec::as_slice);
        // An error for one instance must not prevent the repair of the others.
        let state = match run.process_instance(instance, [group_tags, &cluster_tags]).await {
            Ok(state) => state,
            Err(error) => {
                all_succeeded = false;
                run.ctx
                    .warn(&format!("Instance {name}: {}", error_lines(&error, false).join("\n")))?;
                FAILED
            }
        };
        *counts.entry(state).or_insert(0_usize) += 1;
        states[name] = json!(state);
    }
    ctx.set_document(json!({ "instances": states }));
    let rule = "---------------------";
    ctx.print_line(&format!("{rule}\nInstance status count\n{rule}"))?;
    for (state, count) in &counts {
        ctx.print_line(&format!("{state}: {count}"))?;
    }
    if all_succeeded {
        Ok(())
    } else {
        Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound))
    }
}

async fn query_node_states(client: &Client) -> Result<BTreeMap<NodeName, NodeState>, CommandError> {
    let mut by_node = BTreeMap::new();
    for node in client.list::<NodeView>(&[]).await? {
        let state = if node.offline {
            NodeState::Offline
        } else if node.drained {
            NodeState::Drained
        } else {
            NodeState::Online
        };
        by_node.insert(node.name, state);
    }
    Ok(by_node)
}

/// The kind and name of a tagged object. The cluster has no name.
type TaggedObject<'a> = (&'a str, Option<&'a str>);

impl Repairer<'_, '_> {
    /// Advances one instance. A broken one is reloaded first: earlier repairs may have been slow.
    async fn process_instance(
        &mut self,
        instance: &InstanceCondition,
        inherited: [&[String]; 2],
    ) -> Result<&'static str, CommandError> {
        if self.find_needed_repair(instance).is_none() {
            return self.advance(instance, inherited).await;
        }
        let client = self.ctx.client().await?;
        self.node_states = query_node_states(&client).await?;
        let fresh: InstanceCondition = client.get(instance.name.as_str()).await?;
        self.advance(&fresh, inherited).await
    }

    /// Advances the repair of one instance by one step, and returns its new status.
    async fn advance(
        &mut self,
        instance: &InstanceCondition,
        [group_tags, cluster_tags]: [&[String]; 2],
    ) -> Result<&'static str, CommandError> {
        let name = instance.name.as_str();
        let tags = instance.tags.as_slice();
        let policy = tags::derive_policy([tags, group_tags, cluster_tags], self.now_s);
        self.remove_expired_suspensions(("instance", Some(name)), tags).await?;
        let last = match tags::find_current_repair(tags).map_err(wrong_state_error)? {
            Some(Repair { stage: Stage::Failure, .. }) => return Ok(FAILED),
            Some(repair) if repair.stage == Stage::Pending => {
                return self.finish_pending(name, tags, repair).await;
            }
            last => last,
        };
        let Some((kind, ops)) = self.find_needed_repair(instance) else { return Ok(HEALTHY) };
        let kind_name = kind.as_str();
        let id = uuid::Uuid::new_v4().to_string();
        let mut repair =
            Repair { kind, id, at_s: self.now_s, stage: Stage::Pending, jobs: Vec::new() };
        match policy {
            Policy::UpTo(allowed) if kind <= allowed => {
                self.ctx.print_line(&format!("Executing {kind_name} repair on {name}"))?;
                repair.jobs.extend(self.submit_repair(name, kind, &ops).await?);
                self.record(name, tags, &repair).await?;
                return Ok(PENDING);
            }
            Policy::UpTo(allowed) => {
                self.ctx.print_line(&format!(
                    "Not performing a repair of type {kind_name} on {name} because only repairs \
                     up to {} are allowed",
                    allowed.as_str()
                ))?;
                repair.stage = Stage::NotPermitted;
                if last.is_none_or(|last| (last.kind, last.stage) != (kind, repair.stage)) {
                    self.record(name, tags, &repair).await?;
                }
            }
            Policy::Suspended => {
                self.ctx.print_line(&format!("Not repairing {name}: it is suspended"))?;
            }
            Policy::NotEnabled => {
                self.ctx.print_line(&format!("Not repairing {name}: no tag allows it"))?;
            }
        }
        Ok(NEEDS_REPAIR)
    }

    fn find_needed_repair(&self, instance: &InstanceCondition) -> Option<(RepairKind, Vec<Value>)> {
        let node_state =
            |node: &NodeName| self.node_states.get(node).copied().unwrap_or(NodeState::Online);
        diagnose(&RepairCandidate {
            name: instance.name.as_str(),
            template: instance.disk_template,
            primary: node_state(&instance.primary),
            secondary: instance.secondaries.first().map(node_state),
            disk_health: instance.disk_health,
            should_run: instance.admin_state == AdminState::Up,
            can_reinstall: instance.os.is_some() && instance.snapshots.is_empty(),
        })
    }

    /// Records the result of a pending repair, if its jobs have ended.
    async fn finish_pending(
        &mut self,
        name: &str,
        tags: &[String],
        repair: Repair,
    ) -> Result<&'static str, CommandError> {
        let jobs = self.ctx.client().await?.query_jobs(repair.jobs.clone()).await?;
        if jobs.iter().any(|job| !job.status().is_final()) {
            return Ok(PENDING);
        }
        let (stage, state) = if jobs.iter().all(|job| job.status() == JobStatus::Success) {
            (Stage::Success, HEALTHY)
        } else {
            (Stage::Failure, FAILED)
        };
        self.ctx.print_line(&format!("Moving {name} from {PENDING:?} to {state:?}"))?;
        self.record(name, tags, &Repair { stage, at_s: self.now_s, ..repair }).await?;
        Ok(state)
    }

    /// Tags the instance with `repair`, and removes the tags of earlier repairs.
    async fn record(
        &mut self,
        name: &str,
        tags: &[String],
        repair: &Repair,
    ) -> Result<(), CommandError> {
        let tag = repair.to_tag();
        self.ctx.print_line(&format!(">>> Adding the following tag to {name}:\n{tag:?}"))?;
        let add =
            json!({ "OP_ID": "OP_TAGS_SET", "kind": "instance", "name": name, "tags": [tag] });
        self.run_opcode(add).await?;
        let old = tags.iter().filter(|tag| Repair::from_tag(tag).is_some());
        self.remove_tags(("instance", Some(name)), old.collect()).await
    }

    async fn remove_expired_suspensions(
        &mut self,
        object: TaggedObject<'_>,
        tags: &[String],
    ) -> Result<(), CommandError> {
        let expired = tags.iter().filter(|tag| tags::has_expired(tag, self.now_s) == Some(true));
        self.remove_tags(object, expired.collect()).await
    }

    async fn remove_tags(
        &mut self,
        object: TaggedObject<'_>,
        tags: Vec<&String>,
    ) -> Result<(), CommandError> {
        let (kind, name) = object;
        if tags.is_empty() {
            return Ok(());
        }
        self.ctx.print_line(&format!(
            ">>> Removing the following tags from {}:",
            name.unwrap_or(kind)
        ))?;
        for tag in &tags {
            self.ctx.print_line(&format!("{tag:?}"))?;
        }
        self.run_opcode(json!({ "OP_ID": "OP_TAGS_DEL", "kind": kind, "name": name, "tags": tags }))
            .await
    }

    /// Submits one opcode and waits for its job. Does nothing in a dry run.
    async fn run_opcode(&mut self, op: Value) -> Result<(), CommandError> {
        if self.args.dry_run {
            return Ok(());
        }
        let Some(job) = self.submit(vec![self.build_request(&op)?]).await? else { return Ok(()) };
        let client = self.ctx.client().await?;
        let end = follow(self.ctx, &client, job, BatchPosition::SINGLE, true).await?;
        if is_success(&end) { Ok(()) } else { Err(wrong_state_error(job_error_message(end))) }
    }

    /// Submits the repair job. A dry run prints the job instead and returns `None`.
    async fn submit_repair(
        &mut self,
        name: &str,
        kind: RepairKind,
        ops: &[Value],
    ) -> Result<Option<JobId>, CommandError> {
        if self.args.dry_run {
            return self.ctx.print_line(&format!("jobs: {}", json!([ops]))).map(|()| None);
        }
        let mut job = Vec::new();
        for op in ops {
            job.push(self.build_request(op)?);
        }
        // By the time the job starts, the node may be back or another run may have done the repair.
        if let Some(first) = job.first_mut().filter(|_| kind != RepairKind::FixStorage) {
            let instance = name.parse().map_err(wrong_state_error)?;
            let offline = kind != RepairKind::Migrate;
            first.common.expected.push(Precondition::PrimaryOut { instance, offline });
        }
        if self.args.job_delay > 0.0 {
            let delay = json!({ "OP_ID": "OP_TEST_DELAY", "duration": self.args.job_delay });
            job.insert(0, self.build_request(&delay)?);
        }
        self.submit(job).await
    }

    fn build_request(&self, op: &Value) -> Result<OpRequest, CommandError> {
        let op = OpRequest::from_ganeti(op).map_err(wrong_state_error)?;
        let mut request = self.ctx.request(op, &OpOptions::default());
        let source = "harep".to_owned();
        let text = "automatic repair".to_owned();
        request.common.reason.push(Reason { source, text, at_ns: self.now_s * 1_000_000_000 });
        Ok(request)
    }

    async fn submit(&mut self, ops: Vec<OpRequest>) -> Result<Option<JobId>, CommandError> {
        Ok(self.ctx.client().await?.submit(vec![NewJob { ops }]).await?.pop().transpose()?)
    }
}
