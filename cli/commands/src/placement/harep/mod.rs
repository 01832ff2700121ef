//! `harep` (rows C288, S203 to S220, V80 to V87): takes each broken instance one step further.
//!
//! All its state is in tags, so any run can continue what another has begun.

mod diagnosis;
mod tags;

use std::collections::BTreeMap;

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::JobId;
use gantry_model::jobs::JobStatus;
use gantry_model::messages::NewJob;
use gantry_model::objects::DiskTemplate;
use gantry_model::opcodes::{Expected, OpRequest, Reason};
use gantry_model::query::{Resource, Table};
use serde_json::{Value, json};

use self::diagnosis::{Mark, Patient, diagnose};
use self::tags::{Kind, Policy, Repair, Stage};
use crate::context::Context;
use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::error_text::error_lines;
use crate::jobs::{Place, failure_of, follow, is_success};
use crate::options::OpOptions;
use crate::records::{Record, leaf, records};

/// Repair instances as far as their tags allow
///
/// Run it every few minutes; each run takes a broken instance one step further. Nothing is repaired
/// without the tag ganeti:watcher:autorepair:TYPE on the instance, its group or the cluster. TYPE
/// is fix-storage, migrate, failover or reinstall, and each allows those before it. reinstall
/// abandons the data of an instance whose nodes are all offline.
///
/// Example: gantry placement harep --dry-run
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Ignored: the cluster of this node is repaired anyway
    #[arg(
        short = 'L', long, value_name = "SOCKET",
        num_args = 0..=1, require_equals = true, default_missing_value = ""
    )]
    luxi: Option<String>,
    /// Seconds that a repair waits, so that its tag is set before it locks the instance
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0, value_parser = delay_argument)]
    job_delay: f64,
    /// Show the repairs and tags, but change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("it must be a number from 0 to 3600")]
struct InvalidDelay;

fn delay_argument(text: &str) -> Result<f64, InvalidDelay> {
    let seconds = text.parse().ok().filter(|seconds| (0.0..=3600.0).contains(seconds));
    seconds.ok_or(InvalidDelay)
}

const HEALTHY: &str = "Healthy";
const NEEDS_REPAIR: &str = "Needs repair";
const PENDING: &str = "Pending repair";
const FAILED: &str = "Failure";

const OF_INSTANCES: &[&str] = &[
    "name",
    "tags",
    "pnode",
    "pnode.group",
    "snodes",
    "disk_template",
    "disk_health",
    "admin_state",
    "os",
    "snapshots",
];

const OF_NODES: &[&str] = &["name", "offline", "drained"];

struct Run<'a, 'b> {
    ctx: &'a mut Context<'b>,
    args: Args,
    now_s: u64,
    marks: BTreeMap<String, Mark>,
}

fn tags_of(record: Record<'_>) -> Vec<String> {
    record.items("tags").iter().map(leaf).collect()
}

fn refusal(text: impl ToString) -> CommandError {
    Fault::new(FaultCode::WrongState, text.to_string()).into()
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let client = ctx.client().await?;
    let of_cluster = client.cluster().await?.cluster.tags;
    let groups = client.query(Resource::Group, &["name", "tags"], &[]).await?;
    let nodes = client.query(Resource::Node, OF_NODES, &[]).await?;
    let instances = client.query(Resource::Instance, OF_INSTANCES, &[]).await?;
    let mut run = Run { now_s: (ctx.io.now)().seconds(), ctx, args, marks: marks(&nodes) };
    let (mut of_groups, mut counts, mut states) = (BTreeMap::new(), BTreeMap::new(), json!({}));
    run.end_suspensions(("cluster", None), &of_cluster).await?;
    for group in records(&groups) {
        run.end_suspensions(("nodegroup", Some(&group.text("name"))), &tags_of(group)).await?;
        of_groups.insert(group.text("name"), tags_of(group));
    }
    let mut is_good = true;
    for instance in records(&instances) {
        let name = instance.text("name");
        let of_group = of_groups.get(&instance.text("pnode.group")).map_or(&[][..], Vec::as_slice);
        // One instance must not keep the others from being repaired.
        let state = match run.look_at(instance, [of_group, &of_cluster]).await {
            Ok(state) => state,
            Err(error) => {
                is_good = false;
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
    ctx.say(&format!("{rule}\nInstance status count\n{rule}"))?;
    counts.iter().try_for_each(|(state, count)| ctx.say(&format!("{state}: {count}")))?;
    match is_good {
        true => Ok(()),
        false => Err(CommandError::new(CommandErrorKind::Failed, Failure::NothingFound)),
    }
}

fn marks(nodes: &Table) -> BTreeMap<String, Mark> {
    let mut all = BTreeMap::new();
    for node in records(nodes) {
        let mark = match (node.flag("offline"), node.flag("drained")) {
            (Some(true), _) => Mark::Offline,
            (_, Some(true)) => Mark::Drained,
            _ => Mark::Online,
        };
        all.insert(node.text("name"), mark);
    }
    all
}

/// The kind and the name of something with tags.
type Object<'a> = (&'a str, Option<&'a str>);

impl Run<'_, '_> {
    /// Reads a broken instance again first: the repairs before it may have taken long.
    async fn look_at(
        &mut self,
        instance: Record<'_>,
        inherited: [&[String]; 2],
    ) -> Result<&'static str, CommandError> {
        let mut fresh = None;
        if self.needs(instance).is_some() {
            let (client, name) = (self.ctx.client().await?, [instance.text("name")]);
            self.marks = marks(&client.query(Resource::Node, OF_NODES, &[]).await?);
            fresh = Some(client.query(Resource::Instance, OF_INSTANCES, &name).await?);
        }
        self.step(fresh.iter().flat_map(records).next().unwrap_or(instance), inherited).await
    }

    /// Takes one instance one step further, and says how it stands then.
    async fn step(
        &mut self,
        instance: Record<'_>,
        [of_group, of_cluster]: [&[String]; 2],
    ) -> Result<&'static str, CommandError> {
        let (name, tags) = (&instance.text("name"), &tags_of(instance));
        let policy = tags::policy([tags, of_group, of_cluster], self.now_s);
        self.end_suspensions(("instance", Some(name)), tags).await?;
        let last = match tags::current(tags).map_err(refusal)? {
            Some(Repair { stage: Stage::Failure, .. }) => return Ok(FAILED),
            Some(repair) if repair.stage == Stage::Pending => {
                return self.conclude(name, tags, repair).await;
            }
            last => last,
        };
        let Some((kind, ops)) = self.needs(instance) else { return Ok(HEALTHY) };
        let (word, id) = (kind.as_str(), uuid::Uuid::new_v4().to_string());
        let mut repair =
            Repair { kind, id, at_s: self.now_s, stage: Stage::Pending, jobs: Vec::new() };
        match policy {
            Policy::UpTo(most) if kind <= most => {
                self.ctx.say(&format!("Executing {word} repair on {name}"))?;
                repair.jobs.extend(self.begin(name, kind, &ops).await?);
                self.record(name, tags, &repair).await?;
                return Ok(PENDING);
            }
            Policy::UpTo(most) => {
                self.ctx.say(&format!(
                    "Not performing a repair of type {word} on {name} because only repairs up to \
                     {} are allowed",
                    most.as_str()
                ))?;
                repair.stage = Stage::NotPermitted;
                if last.is_none_or(|last| (last.kind, last.stage) != (kind, repair.stage)) {
                    self.record(name, tags, &repair).await?;
                }
            }
            Policy::Suspended => self.ctx.say(&format!("Not repairing {name}: it is suspended"))?,
            Policy::NotEnabled => {
                self.ctx.say(&format!("Not repairing {name}: no tag allows it"))?;
            }
        }
        Ok(NEEDS_REPAIR)
    }

    fn needs(&self, instance: Record<'_>) -> Option<(Kind, Vec<Value>)> {
        let mark = |node: String| self.marks.get(&node).copied().unwrap_or(Mark::Online);
        diagnose(&Patient {
            name: &instance.text("name"),
            template: DiskTemplate::from_word(&instance.text("disk_template"))?,
            primary: mark(instance.text("pnode")),
            secondary: instance.items("snodes").first().map(leaf).map(mark),
            disk_health: &instance.text("disk_health"),
            should_run: instance.text("admin_state") == "up",
            can_reinstall: !instance.text("os").is_empty()
                && instance.items("snapshots").is_empty(),
        })
    }

    /// Records the result of a pending repair, if its jobs have ended.
    async fn conclude(
        &mut self,
        name: &str,
        tags: &[String],
        repair: Repair,
    ) -> Result<&'static str, CommandError> {
        let jobs = self.ctx.client().await?.jobs(repair.jobs.clone()).await?;
        if jobs.iter().any(|job| !job.status().is_final()) {
            return Ok(PENDING);
        }
        let (stage, state) = match jobs.iter().all(|job| job.status() == JobStatus::Success) {
            true => (Stage::Success, HEALTHY),
            false => (Stage::Failure, FAILED),
        };
        self.ctx.say(&format!("Moving {name} from {PENDING:?} to {state:?}"))?;
        self.record(name, tags, &Repair { stage, at_s: self.now_s, ..repair }).await?;
        Ok(state)
    }

    /// Replaces the tags of earlier repairs.
    async fn record(
        &mut self,
        name: &str,
        tags: &[String],
        repair: &Repair,
    ) -> Result<(), CommandError> {
        let tag = repair.tag();
        self.ctx.say(&format!(">>> Adding the following tag to {name}:\n{tag:?}"))?;
        let add =
            json!({ "OP_ID": "OP_TAGS_SET", "kind": "instance", "name": name, "tags": [tag] });
        self.complete(add).await?;
        let old = tags.iter().filter(|tag| Repair::of_tag(tag).is_some());
        self.remove(("instance", Some(name)), old.collect()).await
    }

    async fn end_suspensions(
        &mut self,
        object: Object<'_>,
        tags: &[String],
    ) -> Result<(), CommandError> {
        let over = tags.iter().filter(|tag| tags::has_expired(tag, self.now_s) == Some(true));
        self.remove(object, over.collect()).await
    }

    async fn remove(
        &mut self,
        (kind, name): Object<'_>,
        tags: Vec<&String>,
    ) -> Result<(), CommandError> {
        if tags.is_empty() {
            return Ok(());
        }
        self.ctx.say(&format!(">>> Removing the following tags from {}:", name.unwrap_or(kind)))?;
        tags.iter().try_for_each(|tag| self.ctx.say(&format!("{tag:?}")))?;
        self.complete(json!({ "OP_ID": "OP_TAGS_DEL", "kind": kind, "name": name, "tags": tags }))
            .await
    }

    /// Runs one opcode to its end.
    async fn complete(&mut self, op: Value) -> Result<(), CommandError> {
        if self.args.dry_run {
            return Ok(());
        }
        let Some(job) = self.submit(vec![self.request(&op)?]).await? else { return Ok(()) };
        let client = self.ctx.client().await?;
        let end = follow(self.ctx, &client, (job, Place::ALONE), true).await?;
        if is_success(&end) { Ok(()) } else { Err(refusal(failure_of(end))) }
    }

    /// Submits the job of a repair; `None` in a dry run, which prints it instead.
    async fn begin(
        &mut self,
        name: &str,
        kind: Kind,
        ops: &[Value],
    ) -> Result<Option<JobId>, CommandError> {
        if self.args.dry_run {
            return self.ctx.say(&format!("jobs: {}", json!([ops]))).map(|()| None);
        }
        let mut job = Vec::new();
        for op in ops {
            job.push(self.request(op)?);
        }
        // The node may be back, or another run may have been faster, when the job gets its turn.
        if let Some(first) = job.first_mut().filter(|_| kind != Kind::FixStorage) {
            let (instance, offline) = (name.parse().map_err(refusal)?, kind != Kind::Migrate);
            first.common.expected.push(Expected::PrimaryOut { instance, offline });
        }
        if self.args.job_delay > 0.0 {
            let delay = json!({ "OP_ID": "OP_TEST_DELAY", "duration": self.args.job_delay });
            job.insert(0, self.request(&delay)?);
        }
        self.submit(job).await
    }

    fn request(&self, op: &Value) -> Result<OpRequest, CommandError> {
        let op = OpRequest::from_ganeti(op).map_err(refusal)?;
        let mut request = self.ctx.request(op, &OpOptions::default());
        let (source, text) = ("harep".to_owned(), "automatic repair".to_owned());
        request.common.reason.push(Reason { source, text, at_ns: self.now_s * 1_000_000_000 });
        Ok(request)
    }

    async fn submit(&mut self, ops: Vec<OpRequest>) -> Result<Option<JobId>, CommandError> {
        Ok(self.ctx.client().await?.submit(vec![NewJob { ops }]).await?.pop().transpose()?)
    }
}
