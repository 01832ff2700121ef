//! Resolves the names in the options against the cluster.

use gantry_framework::parse::params::{ParamsError, parse_hypervisor_overrides};
use gantry_model::config::DiskTemplate;
use gantry_model::names::NodeName;
use gantry_model::params::HvOverrides;

use crate::args::{Args, Part};
use crate::site::{Number, Site, numbered};

/// Why a run cannot begin.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlanError {
    #[error("{option}: {name} is unknown; the cluster has {known}")]
    Unknown { option: &'static str, name: String, known: String },
    #[error("{option}: {name} is ambiguous; give the full name")]
    Ambiguous { option: &'static str, name: String },
    #[error("--hypervisor")]
    Parameters(#[from] ParamsError),
    #[error("--fence: {node} cannot be switched off, because {reason}")]
    Fencing { node: NodeName, reason: &'static str },
}

/// What the operator wants to have tested.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    /// Sorted.
    pub(super) nodes: Vec<Number>,
    pub(crate) hypervisors: Vec<HvOverrides>,
    pub(super) storages: Vec<DiskTemplate>,
    pub(crate) provider: Option<String>,
    pub(super) networks: Vec<Number>,
    /// If empty, the repositories without object lock are used.
    pub(super) named_repositories: Vec<Number>,
    pub(super) skipped: Vec<Part>,
    pub(crate) fenced: Vec<Number>,
}

impl Selection {
    pub(crate) fn resolve(site: &Site, args: &Args) -> Result<Self, PlanError> {
        let nodes = list_names(&site.nodes, |node| Some(node.name.as_str()));
        let storages = list_names(&site.storages, |storage| Some(storage.as_str()));
        let networks = list_names(&site.networks, |found| Some(found.name.as_ref()?.as_str()));
        let repositories = list_names(&site.repositories, |found| Some(found.name.as_str()));
        let enabled = list_names(&site.hypervisors, |kind| Some(kind.as_str()));

        let mut hypervisors: Vec<HvOverrides> = Vec::new();
        for (name, pairs) in &args.hypervisors {
            let overrides = parse_hypervisor_overrides(name, pairs)?;
            find_all("--hypervisor", &[overrides.kind().as_str()], &enabled)?;
            hypervisors.retain(|earlier| earlier.kind() != overrides.kind());
            hypervisors.push(overrides);
        }
        if hypervisors.is_empty() {
            hypervisors.extend(site.hypervisors.iter().copied().map(HvOverrides::none));
        }
        let storages = or_all(find_all("--storage", &args.storages, &storages)?, &site.storages);
        Ok(Self {
            nodes: or_all(find_all("--node", &args.nodes, &nodes)?, &site.nodes),
            hypervisors,
            storages: storages.into_iter().map(|number| site.storages[number.0]).collect(),
            provider: args.provider.clone(),
            networks: or_all(find_all("--network", &args.networks, &networks)?, &site.networks),
            named_repositories: find_all("--repository", &args.repositories, &repositories)?,
            skipped: args.skip.clone(),
            fenced: find_all("--fence", &args.fence, &nodes)?,
        })
    }
}

fn list_names<'a, T>(
    items: &'a [T],
    name: impl Fn(&'a T) -> Option<&'a str>,
) -> Vec<(Number, &'a str)> {
    numbered(items).filter_map(|(number, item)| Some((number, name(item)?))).collect()
}

fn or_all<T>(named: Vec<Number>, all: &[T]) -> Vec<Number> {
    if named.is_empty() { (0..all.len()).map(Number).collect() } else { named }
}

/// Returns the sorted numbers of the names. As in other commands, a name may lack its domain.
fn find_all(
    option: &'static str,
    wanted: &[impl ToString],
    known: &[(Number, &str)],
) -> Result<Vec<Number>, PlanError> {
    let mut numbers = Vec::new();
    for name in wanted.iter().map(ToString::to_string) {
        let mut found: Vec<_> = known.iter().filter(|(_, full)| *full == name).collect();
        if found.is_empty() {
            found.extend(known.iter().filter(|(_, full)| full.starts_with(&format!("{name}."))));
        }
        match found[..] {
            [(number, _)] => numbers.push(*number),
            [] => {
                let names: Vec<&str> = known.iter().map(|(_, name)| *name).collect();
                let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                return Err(PlanError::Unknown { option, name, known });
            }
            _ => return Err(PlanError::Ambiguous { option, name }),
        }
    }
    numbers.sort_unstable();
    numbers.dedup();
    Ok(numbers)
}
