//! Finds the changes that make a cluster match a description.
//!
//! Values are compared as the cluster would store them, so another spelling is no difference. A
//! field that a description leaves out is never one either.

mod devices;
mod instances;
mod networks;
mod others;
mod prune;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use gantry_api as api;
use gantry_model::messages::Configuration;
use gantry_model::names::ProjectName;
use gantry_model::objects::{Expectation, ObjectRef, Version};
use gantry_model::opcodes::{OpRequest, Precondition};
use gantry_model::workflows::{ApplyStage, ChangeAction, ManifestId, ObjectChange, Work};

use self::devices::Removable;
pub(crate) use self::instances::is_repair_state;
use crate::requests::Defaults;
use crate::{InputError, parse};

/// Who applies a manifest, and how.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Whether to delete what the manifest has created, and no longer has.
    pub prune: bool,
    /// Set for a member, who can only describe the instances of this project. The configuration
    /// must have no others.
    pub project: Option<ProjectName>,
}

/// The result of [`compare`].
#[derive(Clone, Debug)]
pub struct Comparison {
    pub manifest: ManifestId,
    /// In the order of the manifest, with the deletions last.
    pub differences: Vec<Difference>,
    /// What the manifest does not have, and is kept.
    pub notes: Vec<String>,
    /// Whether pruning would delete some of that.
    pub has_leftovers: bool,
}

/// How one object differs from its description.
#[derive(Clone, Debug)]
pub struct Difference {
    /// The object, and the version that was compared.
    pub expected: Expectation,
    pub action: ChangeAction,
    /// The JSON pointer to the description; empty for a deletion.
    pub pointer: String,
    /// For people, such as `vcpus: 1 -> 2`.
    pub details: Vec<String>,
    pub work: Vec<(ApplyStage, Work)>,
}

impl Difference {
    pub(crate) fn changes(&self) -> impl Iterator<Item = ObjectChange> {
        self.work.iter().map(|(stage, work)| {
            let mut work = work.clone();
            // The master checks all objects when the workflow starts. The job of an instance may
            // run much later, and no other change of the manifest gives it another version.
            if let (ObjectRef::Instance(_), Some(_)) =
                (&self.expected.object, &self.expected.version)
                && let Work::Job(ops) = &mut work
                && let Some(first) = ops.first_mut()
            {
                first.common.expected.push(Precondition::Unchanged(self.expected.clone()));
            }
            let object = self.expected.object.clone();
            ObjectChange { object, action: self.action, stage: *stage, work }
        })
    }
}

/// Compares a manifest with a cluster.
///
/// # Errors
/// One for each object whose description is invalid, or cannot be reached without replacing it.
pub fn compare(
    manifest: &api::Manifest,
    configuration: &Configuration,
    options: &Options,
) -> Result<Comparison, Vec<InputError>> {
    let name = parse("/name", &manifest.name).map_err(|error| vec![error])?;
    let id = ManifestId { name, project: options.project.clone() };
    let cluster = Cluster::new(configuration, manifest, options.project.is_some());
    let mut walk = Walk {
        cluster: &cluster,
        options,
        described: BTreeSet::new(),
        errors: Vec::new(),
        result: Comparison {
            manifest: id.clone(),
            differences: Vec::new(),
            notes: Vec::new(),
            has_leftovers: false,
        },
    };
    walk.section("rule_sets", &manifest.rule_sets, others::compare_rule_set);
    walk.section("images", &manifest.images, others::compare_image);
    walk.section("networks", &manifest.networks, networks::compare);
    walk.section("projects", &manifest.projects, |cluster, project| {
        others::compare_project(cluster, project, &manifest.networks)
    });
    walk.section("backup_schedules", &manifest.backup_schedules, others::compare_schedule);
    walk.section("instances", &manifest.instances, |cluster, instance| {
        instances::check_project(instance, options.project.as_ref())?;
        instances::compare(cluster, instance, Removable::CreatedBy(&id, options.prune))
    });
    if !walk.errors.is_empty() {
        return Err(walk.errors);
    }
    prune::add_deletions(&cluster, &walk.described, options, &mut walk.result);
    Ok(walk.result)
}

/// The opcodes that make an existing instance match its description. With `prune`, they remove the
/// devices that it does not list.
///
/// # Errors
/// If the description is invalid, or cannot be reached without replacing the instance.
pub fn update_instance(
    wanted: &api::NewInstance,
    configuration: &Configuration,
    is_member: bool,
    prune: bool,
) -> Result<Vec<OpRequest>, InputError> {
    let cluster = Cluster::new(configuration, &api::Manifest::default(), is_member);
    instances::compare(&cluster, wanted, Removable::Any(prune))?.into_update()
}

/// The opcodes that make an existing network match its description.
///
/// # Errors
/// If the description is invalid, or cannot be reached without replacing the network.
pub fn update_network(
    wanted: &api::NewNetwork,
    configuration: &Configuration,
) -> Result<Vec<OpRequest>, InputError> {
    let cluster = Cluster::new(configuration, &api::Manifest::default(), false);
    networks::compare(&cluster, wanted)?.into_update()
}

/// The configuration, prepared for lookups.
struct Cluster<'a> {
    configuration: &'a Configuration,
    instances: BTreeMap<&'a str, &'a gantry_model::config::Instance>,
    /// They include the networks and projects that the manifest adds.
    defaults: Defaults,
}

impl<'a> Cluster<'a> {
    fn new(configuration: &'a Configuration, manifest: &api::Manifest, is_member: bool) -> Self {
        let mut defaults = Defaults {
            is_member,
            disk_template: configuration.cluster.enabled_disk_templates.first().copied(),
            ..Defaults::default()
        };
        for network in &configuration.networks {
            defaults.has_pool.insert(network.name.clone(), network.main_subnet().is_some());
        }
        for (name, project) in &configuration.projects {
            defaults.projects.insert(name.clone(), project.disk_template);
        }
        for new in &manifest.networks {
            let Ok(name) = new.name.parse() else { continue };
            *defaults.has_pool.entry(name).or_default() |=
                new.is_private || new.subnet.is_some() || new.subnet6.is_some();
        }
        for new in &manifest.projects {
            let Ok(name) = new.name.parse() else { continue };
            let template = defaults.projects.entry(name).or_default();
            if let Some(text) = &new.settings.disk_template {
                *template = parse("", text).ok();
            }
        }
        let instances = configuration.instances.iter();
        let instances = instances.map(|instance| (instance.name.as_str(), instance)).collect();
        Self { configuration, instances, defaults }
    }

    fn has_bin(&self) -> bool {
        self.configuration.cluster.settings.bin.takes(Some(true))
    }

    /// What a plan says about the data of a deleted instance or disk.
    fn describe_deletion(&self) -> String {
        if self.has_bin() { "it goes to the bin" } else { "all its data is lost" }.to_owned()
    }

    fn expect(&self, object: ObjectRef) -> Expectation {
        let version = match &object {
            ObjectRef::Instance(name) => (self.instances.get(name.as_str()))
                .map(|instance| Version::of_instance(instance.uuid, instance.serial)),
            other => self.configuration.versions.get(other).cloned(),
        };
        Expectation { object, version }
    }
}

/// What the comparison of one object has found.
struct Findings {
    object: ObjectRef,
    action: ChangeAction,
    details: Vec<String>,
    work: Vec<(ApplyStage, Work)>,
    notes: Vec<String>,
    has_leftovers: bool,
}

impl Findings {
    fn new(object: ObjectRef, action: ChangeAction) -> Self {
        let (details, work, notes) = Default::default();
        Self { object, action, details, work, notes, has_leftovers: false }
    }

    fn add_job(&mut self, stage: ApplyStage, ops: Vec<OpRequest>) {
        if !ops.is_empty() {
            self.work.push((stage, Work::Job(ops)));
        }
    }

    /// Whether a field is to change. If so, this is added to the details.
    fn differs<T: PartialEq + Display>(&mut self, field: &str, old: T, new: T) -> bool {
        let differs = old != new;
        if differs {
            self.details.push(format!("{field}: {} -> {}", shorten(old), shorten(new)));
        }
        differs
    }

    fn into_update(self) -> Result<Vec<OpRequest>, InputError> {
        if self.action != ChangeAction::Update {
            return Err(InputError::new("/name", "it must be the name in the path"));
        }
        let jobs = self.work.into_iter().flat_map(|(_, work)| match work {
            Work::Job(ops) => ops,
            Work::Accounts(_) => Vec::new(),
        });
        Ok(jobs.collect())
    }
}

/// Makes a value fit into a line of a plan.
fn shorten(value: impl Display) -> String {
    let text = value.to_string();
    let start: String = text.chars().take_while(|c| !c.is_control()).take(60).collect();
    match text.len() {
        0 => "(none)".to_owned(),
        length if length > start.len() => format!("{start}... ({length} bytes)"),
        _ => text,
    }
}

fn or_empty(value: Option<impl Display>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn joined(values: impl IntoIterator<Item = impl Display>) -> String {
    crate::requests::texts(values).join(", ")
}

/// Refuses a difference in a field that only a new object can get.
fn check_fixed<T: PartialEq + Display>(
    field: &str,
    old: Option<T>,
    new: Option<T>,
    advice: &str,
) -> Result<(), InputError> {
    if new.is_none() || new == old {
        return Ok(());
    }
    let problem = format!("it is {} and cannot change; {advice}", shorten(or_empty(old)));
    Err(InputError::new(&format!("/{field}"), problem))
}

/// Goes through the sections of a manifest.
struct Walk<'a> {
    cluster: &'a Cluster<'a>,
    options: &'a Options,
    described: BTreeSet<ObjectRef>,
    errors: Vec<InputError>,
    result: Comparison,
}

impl Walk<'_> {
    fn section<T>(
        &mut self,
        name: &str,
        items: &[T],
        compare: impl Fn(&Cluster<'_>, &T) -> Result<Findings, InputError>,
    ) {
        if self.options.project.is_some() && name != "instances" && !items.is_empty() {
            let problem = "members of a project can only describe instances";
            return self.errors.push(InputError::new(&format!("/{name}"), problem));
        }
        for (index, item) in items.iter().enumerate() {
            let pointer = format!("/{name}/{index}");
            match compare(self.cluster, item) {
                Ok(findings) if !self.described.insert(findings.object.clone()) => {
                    let problem = format!("{} is described twice", findings.object);
                    self.errors.push(InputError::new(&pointer, problem));
                }
                Ok(findings) => self.result.add(self.cluster, findings, pointer),
                Err(error) => self.errors.push(error.below(&pointer)),
            }
        }
    }
}

impl Comparison {
    fn add(&mut self, cluster: &Cluster<'_>, findings: Findings, pointer: String) {
        let Findings { object, action, details, mut work, notes, has_leftovers } = findings;
        if cluster.has_bin() {
            for (_, work) in &mut work {
                let Work::Job(ops) = work else { continue };
                ops.iter_mut().for_each(OpRequest::require_bin);
            }
        }
        self.notes.extend(notes);
        self.has_leftovers |= has_leftovers;
        if !work.is_empty() {
            let expected = cluster.expect(object);
            self.differences.push(Difference { expected, action, pointer, details, work });
        }
    }
}
