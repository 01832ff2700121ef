//! Compares rule sets, images, projects and backup schedules with their descriptions.

use gantry_api as api;
use gantry_model::accounts::{AccountChange, Project, ProjectChange};
use gantry_model::config::drills::BootSign;
use gantry_model::config::images::strip_query;
use gantry_model::names::{ImageName, ProjectName, RepositoryName, RuleSetName};
use gantry_model::objects::ObjectRef;
use gantry_model::opcodes::{FirewallAdd, FirewallSetParams};
use gantry_model::schedule::{Schedule, TimeZoneName};
use gantry_model::workflows::{ApplyStage, ChangeAction, Work};

use super::{Cluster, Findings, check_fixed, joined, or_empty};
use crate::{InputError, parse, requests};

pub(super) fn compare_rule_set(
    cluster: &Cluster<'_>,
    wanted: &api::RuleSet,
) -> Result<Findings, InputError> {
    let name: RuleSetName = parse("/name", &wanted.name)?;
    let new = requests::firewall::parse_rules(wanted.rules.clone())?;
    let object = ObjectRef::RuleSet(name.clone());
    let Some(old) = cluster.configuration.cluster.rule_sets.get(&name) else {
        let mut findings = Findings::new(object, ChangeAction::Create);
        findings.details.push(format!("{} rule(s)", new.len()));
        findings.add_job(ApplyStage::Independent, vec![FirewallAdd { name, rules: new }.into()]);
        return Ok(findings);
    };
    let mut findings = Findings::new(object, ChangeAction::Update);
    if *old != new {
        let removed = old.iter().filter(|rule| !new.contains(rule));
        findings.details.extend(removed.map(|rule| format!("remove rule {rule}")));
        let added = new.iter().filter(|rule| !old.contains(rule));
        findings.details.extend(added.map(|rule| format!("add rule {rule}")));
        if findings.details.is_empty() {
            findings.details.push("reorder the rules".to_owned());
        }
        let (remove_rules, add_rules) = Default::default();
        let op = FirewallSetParams { name, rules: Some(new), remove_rules, add_rules };
        findings.add_job(ApplyStage::Independent, vec![op.into()]);
    }
    Ok(findings)
}

pub(super) fn compare_image(
    cluster: &Cluster<'_>,
    wanted: &api::NewImage,
) -> Result<Findings, InputError> {
    let name: ImageName = parse("/name", &wanted.name)?;
    let object = ObjectRef::Image(name.clone());
    let source = strip_query(&wanted.source);
    if let Some(image) = cluster.configuration.cluster.images.iter().find(|old| old.name == name) {
        check_fixed(
            "source",
            Some(&*image.source),
            Some(source),
            "give the new image another name",
        )?;
        return Ok(Findings::new(object, ChangeAction::Update));
    }
    let mut findings = Findings::new(object, ChangeAction::Create);
    findings.details.push(source.to_owned());
    findings
        .add_job(ApplyStage::Independent, vec![requests::images::create(wanted.clone())?.into()]);
    Ok(findings)
}

/// `networks` are those of the manifest.
pub(super) fn compare_project(
    cluster: &Cluster<'_>,
    wanted: &api::NewProject,
    networks: &[api::NewNetwork],
) -> Result<Findings, InputError> {
    let name: ProjectName = parse("/name", &wanted.name)?;
    let object = ObjectRef::Project(name.clone());
    let existing = cluster.configuration.projects.get(&name);
    let mut findings = Findings::new(object, ChangeAction::Update);
    if existing.is_none() {
        findings.action = ChangeAction::Create;
        let addition = vec![AccountChange::AddProject(name.clone())];
        findings.work.push((ApplyStage::Independent, Work::Accounts(addition)));
    }
    let mut settings = wanted.settings.clone();
    // Creating a project's own network allows it for the project.
    let own = networks.iter().filter(|network| network.project.as_ref() == Some(&wanted.name));
    if let Some(allowed) = &mut settings.networks {
        allowed.extend(own.map(|network| network.name.clone()));
    }
    let old = existing.cloned().unwrap_or_default();
    let changes = requests::projects::update(settings, &old);
    let mut changes = changes.map_err(|error| error.below("/settings"))?;
    changes.retain(|change| changes_project(change, &old, &mut findings));
    if !changes.is_empty() {
        let changes =
            changes.into_iter().map(|change| AccountChange::ChangeProject(name.clone(), change));
        findings.work.push((ApplyStage::Settings, Work::Accounts(changes.collect())));
    }
    Ok(findings)
}

fn changes_project(change: &ProjectChange, old: &Project, findings: &mut Findings) -> bool {
    match change {
        ProjectChange::Description(new) => findings.differs("description", &old.description, new),
        ProjectChange::Networks(new) => {
            findings.differs("networks", joined(&old.networks), joined(new))
        }
        ProjectChange::Images(new) => findings.differs("images", joined(&old.images), joined(new)),
        ProjectChange::DiskTemplate(new) => {
            findings.differs("disk_template", or_empty(old.disk_template), or_empty(*new))
        }
        ProjectChange::Limit(kind, new) => {
            let field = format!("quota of {}", kind.unit());
            findings.differs(&field, or_empty(old.quota.get(kind)), or_empty(*new))
        }
        ProjectChange::Member(user, new) => {
            let [old, new] =
                [old.members.get(user).copied(), *new].map(|role| role.map(|role| role.as_str()));
            findings.differs(&format!("member {user}"), or_empty(old), or_empty(new))
        }
    }
}

pub(super) fn compare_schedule(
    cluster: &Cluster<'_>,
    wanted: &api::BackupSchedule,
) -> Result<Findings, InputError> {
    let name: RepositoryName = parse("/repository", &wanted.repository)?;
    let Some(old) = cluster.configuration.repositories.iter().find(|old| old.name == name) else {
        let problem =
            format!("there is no repository {name}; add it with `gantry repository create`");
        return Err(InputError::new("/repository", problem));
    };
    let new = &wanted.settings;
    let schedule = parse_schedule("/settings/schedule", new.schedule.as_ref())?;
    let is_new = old.schedule.is_none() && schedule.as_ref().is_some_and(|text| !text.is_empty());
    let action = if is_new { ChangeAction::Create } else { ChangeAction::Update };
    let mut findings = Findings::new(ObjectRef::Repository(name.clone()), action);
    let time_zone = new.time_zone.as_deref().map(str::parse::<TimeZoneName>).transpose();
    let time_zone = time_zone.map_err(|error| InputError::new("/settings/time_zone", error))?;
    let drills = parse_schedule("/settings/drill_schedule", new.drill_schedule.as_ref())?;
    let pattern = match &old.drills.sign {
        BootSign::Agent => "",
        BootSign::Console(pattern) => pattern,
    };
    let source = old.copy_of.as_ref().map_or("none", RepositoryName::as_str);
    let keep = new.keep.unwrap_or_default();
    let number = |value: Option<u32>| value.map(|value| value.to_string());
    for (field, old, new) in [
        ("schedule", or_empty(old.schedule.as_ref()), schedule),
        ("time_zone", old.time_zone.to_string(), time_zone.map(|zone| zone.to_string())),
        ("tag", or_empty(old.tag.as_ref()), new.tag.clone()),
        ("keep last", old.keep.last.to_string(), number(keep.last)),
        ("keep daily", old.keep.daily.to_string(), number(keep.daily)),
        ("keep weekly", old.keep.weekly.to_string(), number(keep.weekly)),
        ("keep monthly", old.keep.monthly.to_string(), number(keep.monthly)),
        ("drill_schedule", or_empty(old.drills.schedule.as_ref()), drills),
        ("drill_pattern", pattern.to_owned(), new.drill_pattern.clone()),
        ("copy_of", source.to_owned(), new.copy_of.as_deref().map(str::to_lowercase)),
        ("lock_days", old.lock_days.to_string(), number(new.lock_days)),
    ] {
        if let Some(new) = new {
            findings.differs(field, old, new);
        }
    }
    if !findings.details.is_empty() {
        let op = requests::repositories::update(name, new.clone());
        findings.add_job(ApplyStage::Settings, vec![op.into()]);
    }
    Ok(findings)
}

/// Returns a schedule in its usual spelling; empty for `none`.
fn parse_schedule(pointer: &str, text: Option<&String>) -> Result<Option<String>, InputError> {
    let parse = |text: &String| match text.as_str() {
        "none" => Ok(String::new()),
        text => text.parse::<Schedule>().map(|schedule| schedule.to_string()),
    };
    text.map(parse).transpose().map_err(|error| InputError::new(pointer, error))
}
