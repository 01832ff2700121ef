//! Selects the instances that a command acts on.
//!
//! Instances can be selected by name, by node, by their tags or their nodes' tags, or by a filter.
//! If several selection options are given, the last one wins.

use std::collections::BTreeSet;

use gantry_client::{ClientError, View};
use gantry_framework::context::Context;
use gantry_framework::dialect::Dialect;
use gantry_framework::error::text::NOTHING_SELECTED;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::listing::vocabulary::to_ganeti_filter;
use gantry_framework::parse::filter::{RowKey, RowSelection, parse_row_selection};
use gantry_framework::spelling::abbreviations;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::params::HypervisorKind;
use gantry_model::query::Resource;
use gantry_model::tags::check_tag;
use serde::Deserialize;

/// All selection options. Each one overrides the others.
const MODES: [&str; 10] = [
    "filter",
    "instance",
    "all",
    "node",
    "primary",
    "secondary",
    "tags",
    "node_tags",
    "pri_node_tags",
    "sec_node_tags",
];

/// Arguments that select the instances to act on.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct InstanceSelectionArgs {
    /// Names of instances or nodes, or tags, depending on the options
    #[arg(value_name = "INSTANCE")]
    names: Vec<String>,
    /// Do not ask for confirmation if several instances are selected
    #[arg(long)]
    pub(super) force_multiple: bool,
    /// Select instances by name (default)
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    instance: bool,
    /// Select all instances
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    all: bool,
    /// Select instances by the name of their primary or secondary node
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    node: bool,
    /// Select instances by the name of their primary node
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    primary: bool,
    /// Select instances by the name of their secondary node
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    secondary: bool,
    /// Select instances with one of these tags
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    tags: bool,
    /// Select instances whose primary or secondary node has one of these tags
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    node_tags: bool,
    /// Select instances whose primary node has one of these tags
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    pri_node_tags: bool,
    /// Select instances whose secondary node has one of these tags
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    sec_node_tags: bool,
    /// Select the instances that match a filter, as in `gantry instance list`
    #[arg(long, overrides_with_all = MODES, help_heading = "Selection")]
    filter: bool,
}

/// How the positional arguments are interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Names,
    All,
    Tags,
    Filter,
    Nodes(NodeRole),
    NodeTags(NodeRole),
}

/// The role that a node must have for an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeRole {
    Either,
    Primary,
    Secondary,
}

/// A selected instance.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Target {
    /// The full name, even if the user abbreviated it.
    pub(super) name: InstanceName,
    pub(super) hypervisor: HypervisorKind,
    pub(super) start_order: Option<u32>,
    pub(super) start_delay: Option<u32>,
}

impl View for Target {
    const RESOURCE: Resource = Resource::Instance;
}

/// An instance with all the fields by which it can be selected.
#[derive(Deserialize)]
struct Candidate {
    name: InstanceName,
    hypervisor: HypervisorKind,
    start_order: Option<u32>,
    start_delay: Option<u32>,
    #[serde(rename = "pnode")]
    primary: NodeName,
    #[serde(rename = "snodes")]
    secondaries: Vec<NodeName>,
    forthcoming: bool,
    tags: Vec<String>,
}

impl View for Candidate {
    const RESOURCE: Resource = Resource::Instance;
}

#[derive(Deserialize)]
struct TaggedNode {
    name: NodeName,
    tags: Vec<String>,
}

impl View for TaggedNode {
    const RESOURCE: Resource = Resource::Node;
}

/// The result of a selection.
#[derive(Clone, Debug)]
pub(super) struct SelectedInstances {
    /// The instances, in the order in which they are processed.
    pub(super) targets: Vec<Target>,
    /// Whether to confirm this as a multi-instance operation, even if only one instance matched.
    pub(super) is_multiple: bool,
    /// Whether `--all` was given. An empty selection is then not an error.
    pub(super) is_all: bool,
}

impl InstanceSelectionArgs {
    /// Builds a selection for a command that offers only some of the options.
    pub(super) fn new(names: Vec<String>, tags: bool, filter: bool, force_multiple: bool) -> Self {
        Self { names, tags, filter, force_multiple, ..Self::default() }
    }

    fn mode(&self) -> Mode {
        if self.filter {
            Mode::Filter
        } else if self.all {
            Mode::All
        } else if self.tags {
            Mode::Tags
        } else if self.node {
            Mode::Nodes(NodeRole::Either)
        } else if self.primary {
            Mode::Nodes(NodeRole::Primary)
        } else if self.secondary {
            Mode::Nodes(NodeRole::Secondary)
        } else if self.node_tags {
            Mode::NodeTags(NodeRole::Either)
        } else if self.pri_node_tags {
            Mode::NodeTags(NodeRole::Primary)
        } else if self.sec_node_tags {
            Mode::NodeTags(NodeRole::Secondary)
        } else {
            Mode::Names
        }
    }

    /// Rejects malformed names and tags before the cluster is queried.
    fn check_names(&self, mode: Mode) -> Result<(), CommandError> {
        let argument = |text: String| CommandError::argument(text);
        for name in &self.names {
            match mode {
                Mode::Names => {
                    InstanceName::new(name).map_err(|error| argument(error.to_string()))?;
                }
                Mode::Nodes(_) => {
                    NodeName::new(name).map_err(|error| argument(error.to_string()))?;
                }
                Mode::Tags | Mode::NodeTags(_) => check_tag(name).map_err(|error| {
                    CommandError::from(Fault::new(FaultCode::InvalidTag, error.to_string()))
                })?,
                Mode::All | Mode::Filter => {}
            }
        }
        Ok(())
    }

    /// Queries the cluster for the selected instances.
    ///
    /// # Errors
    /// Fails if the arguments are missing or malformed, a name does not exist, nothing matches
    /// (except with `--all`), or the query fails.
    pub(super) async fn select(
        &self,
        ctx: &mut Context<'_>,
    ) -> Result<SelectedInstances, CommandError> {
        let mode = self.mode();
        let missing = match mode {
            Mode::All if !self.names.is_empty() => {
                return Err(CommandError::argument("Cluster filter mode takes no arguments"));
            }
            Mode::All => None,
            Mode::Names => Some("No instance names passed"),
            Mode::Tags => Some("No instance tags passed"),
            Mode::Filter => Some("No filter passed"),
            Mode::Nodes(_) => Some("No node names passed"),
            Mode::NodeTags(_) => Some("No node tags passed"),
        };
        if let Some(text) = missing.filter(|_| self.names.is_empty()) {
            return Err(CommandError::argument(text));
        }
        self.check_names(mode)?;
        let targets = match mode {
            Mode::Names => select_by_name(ctx, &self.names).await?,
            Mode::All => select_matching(list_candidates(ctx).await?, |_| true),
            Mode::Filter => select_by_filter(ctx, &self.names).await?,
            Mode::Tags => {
                let instances = list_candidates(ctx).await?;
                if ctx.dialect == Dialect::Gantry {
                    refuse_names_among_tags(&instances, &self.names)?;
                }
                select_matching(instances, |instance| has_any(&instance.tags, &self.names))
            }
            Mode::Nodes(role) => {
                ctx.record_typed_names(Resource::Node, &self.names);
                let client = ctx.client().await?;
                let nodes =
                    client.list_column::<NodeName>(Resource::Node, "name", &self.names).await;
                let nodes = nodes.map_err(|error| selection_error(error, &self.names))?;
                select_by_nodes(ctx, &BTreeSet::from_iter(nodes), role).await?
            }
            Mode::NodeTags(role) => {
                let mut tagged: Vec<TaggedNode> = ctx.client().await?.list(&[]).await?;
                tagged.retain(|node| has_any(&node.tags, &self.names));
                let nodes = tagged.into_iter().map(|node| node.name).collect();
                select_by_nodes(ctx, &nodes, role).await?
            }
        };
        if targets.is_empty() && mode != Mode::All {
            return Err(CommandError::argument(NOTHING_SELECTED));
        }
        let is_multiple = mode != Mode::Names || targets.len() > 1;
        Ok(SelectedInstances { targets, is_multiple, is_all: mode == Mode::All })
    }
}

/// Looks up instances by name, in the order given and without duplicates.
async fn select_by_name(
    ctx: &mut Context<'_>,
    names: &[String],
) -> Result<Vec<Target>, CommandError> {
    ctx.record_typed_names(Resource::Instance, names);
    let answer = ctx.client().await?.list::<Target>(names).await;
    let mut targets = answer.map_err(|error| selection_error(error, names))?;
    let mut seen = BTreeSet::new();
    targets.retain(|target| seen.insert(target.name.clone()));
    Ok(targets)
}

/// `web1 --tags prod` looks as if it were about web1, but would select other instances.
fn refuse_names_among_tags(instances: &[Candidate], tags: &[String]) -> Result<(), CommandError> {
    let is_name = |word: &str| {
        let mut names = instances.iter().flat_map(|other| abbreviations(other.name.as_str()));
        names.any(|name| name == word)
    };
    let is_tag = |word: &String| instances.iter().any(|other| other.tags.contains(word));
    match tags.iter().find(|word| is_name(word) && !is_tag(word)) {
        None => Ok(()),
        Some(name) => {
            let text = format!("{name} is an instance, but --tags selects instances by their tags");
            let hint = format!("to tag it, run `gantry instance add-tags {name} TAG`");
            Err(CommandError::argument(text).hint(hint))
        }
    }
}

async fn select_by_filter(
    ctx: &mut Context<'_>,
    words: &[String],
) -> Result<Vec<Target>, CommandError> {
    let selection = parse_row_selection(words, true, RowKey::Name)?;
    let client = ctx.client().await?;
    Ok(match selection {
        RowSelection::Filter(mut filter) => {
            if ctx.dialect == Dialect::Gantry {
                to_ganeti_filter(Resource::Instance, &mut filter)?;
            }
            client.list_matching(filter).await?
        }
        RowSelection::Names(names) => client.list(&names).await?,
    })
}

/// Converts the error of a query for `names`. A single unknown name gets Ganeti's message that
/// nothing was selected. With several names, all must exist: Ganeti silently skips unknown names,
/// so a misspelt name looks like a success there.
fn selection_error(error: ClientError, names: &[String]) -> CommandError {
    match error.fault() {
        Some(fault) if names.len() == 1 && fault.code == FaultCode::UnknownEntity => {
            let nothing = Failure::NothingSelected(fault.clone());
            CommandError::new(CommandErrorKind::Failed, nothing)
        }
        _ => error.into(),
    }
}

/// Returns all instances, sorted by name.
async fn list_candidates(ctx: &mut Context<'_>) -> Result<Vec<Candidate>, CommandError> {
    Ok(ctx.client().await?.list(&[]).await?)
}

/// Returns the instances that match the predicate, except forthcoming ones.
fn select_matching(
    instances: Vec<Candidate>,
    predicate: impl Fn(&Candidate) -> bool,
) -> Vec<Target> {
    let target = |Candidate { name, hypervisor, start_order, start_delay, .. }| Target {
        name,
        hypervisor,
        start_order,
        start_delay,
    };
    let existing = instances.into_iter().filter(|instance| !instance.forthcoming);
    existing.filter(predicate).map(target).collect()
}

async fn select_by_nodes(
    ctx: &mut Context<'_>,
    nodes: &BTreeSet<NodeName>,
    role: NodeRole,
) -> Result<Vec<Target>, CommandError> {
    Ok(select_matching(list_candidates(ctx).await?, |instance| {
        let primary = nodes.contains(&instance.primary);
        let secondary = instance.secondaries.iter().any(|node| nodes.contains(node));
        match role {
            NodeRole::Either => primary || secondary,
            NodeRole::Primary => primary,
            NodeRole::Secondary => secondary,
        }
    }))
}

fn has_any(tags: &[String], wanted: &[String]) -> bool {
    tags.iter().any(|tag| wanted.contains(tag))
}
