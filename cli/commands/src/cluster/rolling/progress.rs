//! The nodes of a rolling task, and the tags that record the progress on each node.

use gantry_client::View;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_model::config::Node;
use gantry_model::ids::NodeUuid;
use gantry_model::names::{GroupName, NodeName};
use gantry_model::opcodes::{OpRequest, TagsDel, TagsSet};
use gantry_model::query::Resource;
use gantry_model::tags::TagObject;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

/// The prefix of all node tags that a rolling task sets.
const TAG_PREFIX: &str = "gantry:maintain:";
/// The prefix of the tag that holds a [`PendingTask`].
const TASK_TAG: &str = "gantry:maintain:todo:";
/// The prefix of the tag that holds a [`Position`].
const POSITION_TAG: &str = "gantry:maintain:at:";

#[derive(Clone, Debug)]
pub(super) struct RollingNode {
    pub(super) uuid: NodeUuid,
    pub(super) name: NodeName,
    pub(super) group: GroupName,
    pub(super) is_offline: bool,
    pub(super) is_candidate: bool,
    /// Increases with every change to the node, including its tags.
    pub(super) serial: u64,
    pub(super) progress: Progress,
    /// The tags from which the progress was parsed. Concurrent clients may have left several tags
    /// of the same kind.
    tags: Vec<String>,
}

/// The progress on a node, as recorded in its tags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) todo: Option<PendingTask>,
    pub(super) is_out_of_service: bool,
    pub(super) position: Position,
}

/// A task that is pending on a node. It contains nothing random, so two clients that start at the
/// same time derive the same run id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PendingTask {
    pub(super) digest: String,
    /// The node's serial before the task began. It distinguishes repetitions of the same task.
    pub(super) serial: u64,
}

/// How far a node has got in the task. It only increases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) step: usize,
    /// How often this step has failed.
    pub(super) attempt: u32,
    pub(super) stage: Stage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// The checks before the step have not passed yet.
    #[default]
    Waiting,
    /// The node may have started the command.
    Running,
    /// The node may have started a command that reboots it.
    Rebooting,
}

const STAGES: [(Stage, &str); 3] =
    [(Stage::Waiting, "waiting"), (Stage::Running, "running"), (Stage::Rebooting, "rebooting")];

impl Progress {
    fn from_tags(tags: &[String]) -> Self {
        let with_prefix =
            |prefix: &'static str| tags.iter().filter_map(move |tag| tag.strip_prefix(prefix));
        let todo = |text: &str| {
            let (digest, serial) = text.split_once(':')?;
            Some(PendingTask { digest: digest.to_owned(), serial: serial.parse().ok()? })
        };
        let position = |text: &str| {
            let [step, attempt, word] = text.split(':').collect::<Vec<_>>().try_into().ok()?;
            let (stage, _) = STAGES.into_iter().find(|(_, known)| *known == word)?;
            Some(Position { step: step.parse().ok()?, attempt: attempt.parse().ok()?, stage })
        };
        Self {
            todo: with_prefix(TASK_TAG).filter_map(todo).min(),
            is_out_of_service: tags.iter().any(|tag| tag == Node::IN_MAINTENANCE),
            position: with_prefix(POSITION_TAG).filter_map(position).max().unwrap_or_default(),
        }
    }

    fn to_tags(&self) -> Vec<String> {
        let todo =
            self.todo.as_ref().map(|todo| format!("{TASK_TAG}{}:{}", todo.digest, todo.serial));
        let out = self.is_out_of_service.then(|| Node::IN_MAINTENANCE.to_owned());
        let Position { step, attempt, stage } = self.position;
        let at = format!("{POSITION_TAG}{step}:{attempt}:{}", STAGES[stage as usize].1);
        [todo, out, (self.position != Position::default()).then_some(at)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns the id under which the node runs its current step.
    pub(super) fn run_id(&self) -> Uuid {
        let Position { step, attempt, .. } = self.position;
        let todo = self.todo.as_ref().map(|todo| format!("{}:{}", todo.digest, todo.serial));
        let hash = Sha256::digest(format!("{}:{step}:{attempt}", todo.unwrap_or_default()));
        Uuid::from_slice(&hash[..16]).unwrap_or_default()
    }
}

impl RollingNode {
    pub(super) fn has_progress_tags(&self) -> bool {
        !self.tags.is_empty()
    }

    /// Applies `change` to the node's progress, and returns the job that updates its tags.
    pub(super) fn update_progress(&mut self, change: impl FnOnce(&mut Progress)) -> Vec<OpRequest> {
        change(&mut self.progress);
        let after = self.progress.to_tags();
        let before = std::mem::replace(&mut self.tags, self.progress.to_tags());
        let difference = |left: &[String], right: &[String]| {
            let tags: Vec<String> =
                left.iter().filter(|tag| !right.contains(tag)).cloned().collect();
            (!tags.is_empty()).then(|| (TagObject::Node(self.name.clone()), tags))
        };
        let set = difference(&after, &before).map(|(object, tags)| TagsSet { object, tags }.into());
        let del = difference(&before, &after).map(|(object, tags)| TagsDel { object, tags }.into());
        set.into_iter().chain(del).collect()
    }
}

/// The query fields from which a [`RollingNode`] is built.
#[derive(Deserialize)]
struct NodeRow {
    name: NodeName,
    uuid: NodeUuid,
    group: GroupName,
    offline: bool,
    master_candidate: bool,
    serial_no: u64,
    tags: Vec<String>,
}

impl View for NodeRow {
    const RESOURCE: Resource = Resource::Node;
}

pub(super) async fn query_nodes(ctx: &mut Context<'_>) -> Result<Vec<RollingNode>, CommandError> {
    let nodes: Vec<NodeRow> = ctx.client().await?.list(&[]).await?;
    let member = |mut node: NodeRow| {
        node.tags.retain(|tag| tag.starts_with(TAG_PREFIX));
        RollingNode {
            uuid: node.uuid,
            name: node.name,
            group: node.group,
            is_offline: node.offline,
            is_candidate: node.master_candidate,
            serial: node.serial_no,
            progress: Progress::from_tags(&node.tags),
            tags: node.tags,
        }
    };
    Ok(nodes.into_iter().map(member).collect())
}

pub(super) fn join_names<'a>(members: impl IntoIterator<Item = &'a RollingNode>) -> String {
    members.into_iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
}
