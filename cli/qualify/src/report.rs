//! Formats outcomes: with names for the operator, and without them for the report.

use std::collections::BTreeSet;

use gantry_framework::output::table::{Column, format_plain_table};
use gantry_model::config::NicMode;
use gantry_model::messages::SystemInfo;
use gantry_model::units::MiB;
use serde::Serialize;

use crate::outcome::{Measurements, Outcome, Subject, Verdict};
use crate::site::{Network, Number, Site, numbered};

/// What a site can publish.
#[derive(Serialize)]
pub(crate) struct Report {
    /// The version of the command.
    gantry: &'static str,
    /// Whether at least one check has passed, and none has failed.
    pub(crate) passed: bool,
    seconds: u64,
    data_mib: MiB,
    nodes: Vec<NodeEntry>,
    networks: Vec<NetworkEntry>,
    repositories: Vec<RepositoryEntry>,
    checks: Vec<Outcome>,
}

#[derive(Serialize)]
struct NodeEntry {
    node: Number,
    group: Number,
    cpus: Option<u32>,
    memory_mib: Option<MiB>,
    #[serde(flatten)]
    system: SystemInfo,
}

#[derive(Serialize)]
struct NetworkEntry {
    network: Number,
    modes: BTreeSet<NicMode>,
    has_vlans: bool,
}

#[derive(Serialize)]
struct RepositoryEntry {
    repository: Number,
    kind: &'static str,
}

impl Report {
    pub(crate) fn new(site: &Site, mut checks: Vec<Outcome>, data_mib: MiB, seconds: u64) -> Self {
        checks.sort_by_key(|Outcome { check, subject, .. }| {
            let backend = (subject.hypervisor.map(|kind| kind.as_str()), subject.storage);
            (subject.network, subject.vlan, backend, *check, subject.node)
        });
        let nodes = numbered(&site.nodes).map(|(number, node)| NodeEntry {
            node: number,
            group: node.group,
            cpus: node.cpus,
            memory_mib: node.memory,
            system: node.system.clone().unwrap_or_default(),
        });
        let networks = numbered(&site.networks).map(|(number, network)| NetworkEntry {
            network: number,
            modes: network.connections.values().map(|connection| connection.mode).collect(),
            has_vlans: network.connections.values().any(|connection| !connection.vlan.is_empty()),
        });
        let repositories = numbered(&site.repositories).map(|(number, found)| RepositoryEntry {
            repository: number,
            kind: if found.is_s3 { "s3" } else { "directory" },
        });
        let counts = Counts::of(&checks);
        Self {
            gantry: env!("CARGO_PKG_VERSION"),
            passed: counts.passed > 0 && counts.failed == 0,
            seconds,
            data_mib,
            nodes: nodes.collect(),
            networks: networks.collect(),
            repositories: repositories.collect(),
            checks,
        }
    }

    pub(crate) fn n_failed(&self) -> usize {
        Counts::of(&self.checks).failed
    }

    pub(crate) fn to_lines(&self) -> Vec<String> {
        let Counts { passed, failed, skipped } = Counts::of(&self.checks);
        let Self { gantry, seconds, data_mib, .. } = self;
        let mut lines = vec![
            format!(
                "Qualification with Gantry {gantry}: {} MiB per guest, {seconds} s",
                data_mib.0
            ),
            String::new(),
        ];
        lines.extend(self.nodes.iter().flat_map(NodeEntry::to_lines));
        for NetworkEntry { network, modes, has_vlans } in &self.networks {
            let modes: Vec<&str> = modes.iter().map(|mode| mode.as_str()).collect();
            let vlans = if *has_vlans { ", with VLANs" } else { "" };
            lines.push(format!("network {network}: {}{vlans}", modes.join(", ")));
        }
        for RepositoryEntry { repository, kind } in &self.repositories {
            lines.push(format!("repository {repository}: {kind}"));
        }
        lines.push(String::new());
        lines.extend(format_table(&self.checks, Naming::Numbers));
        lines.push(String::new());
        lines.push(format!("{passed} passed, {failed} failed, {skipped} skipped"));
        lines
    }
}

impl NodeEntry {
    fn to_lines(&self) -> Vec<String> {
        let Self { node, group, cpus, memory_mib, system } = self;
        let heading = format!("node {node} in group {group}");
        if system.versions.is_empty() {
            return vec![format!("{heading}: no answer")];
        }
        let mut hardware = vec![system.processor.clone()];
        hardware.extend(cpus.map(|cpus| format!("{cpus} CPUs")));
        hardware.extend(memory_mib.map(|memory| format!("{} MiB", memory.0)));
        hardware.extend(system.emulates_guests.then(|| "emulates its guests".to_owned()));
        let versions = system.versions.iter().map(|(name, number)| format!(", {name} {number}"));
        vec![
            format!("{heading}: {}", hardware.join(", ")),
            format!("  {}{}", system.distribution, String::from_iter(versions)),
        ]
    }
}

struct Counts {
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Counts {
    fn of(outcomes: &[Outcome]) -> Self {
        let mut counts = Self { passed: 0, failed: 0, skipped: 0 };
        for outcome in outcomes {
            match outcome.verdict {
                Verdict::Planned => {}
                Verdict::Passed(_) => counts.passed += 1,
                Verdict::Failed { .. } => counts.failed += 1,
                Verdict::Skipped { .. } => counts.skipped += 1,
            }
        }
        counts
    }
}

/// How nodes, networks and repositories are called.
#[derive(Clone, Copy)]
pub(crate) enum Naming<'a> {
    Numbers,
    Names(&'a Site),
}

impl Naming<'_> {
    fn node(self, number: Number) -> String {
        match self {
            Self::Numbers => format!("node {number}"),
            Self::Names(site) => site.node(number).name.to_string(),
        }
    }

    fn repository(self, number: Number) -> String {
        match self {
            Self::Numbers => format!("repository {number}"),
            Self::Names(site) => format!("repository {}", site.repositories[number.0].name),
        }
    }

    fn network(self, number: Number) -> String {
        match self {
            Self::Numbers => format!("network {number}"),
            Self::Names(site) => describe_network(&site.networks[number.0]),
        }
    }

    fn vlan(self, subject: &Subject) -> Option<String> {
        let number = subject.vlan?;
        Some(match self {
            Self::Numbers => format!("tagged VLAN {number}"),
            Self::Names(site) => {
                let network = &site.networks[subject.network?.0];
                let connection = network.connections.get(&site.node(subject.node?).group)?;
                format!("VLAN {}", crate::plan::list_vlans(connection).get(number.0)?.as_ref()?)
            }
        })
    }

    fn backends(self, subject: &Subject) -> String {
        let parts = [
            subject.hypervisor.map(|kind| kind.to_string()),
            subject.storage.map(|storage| storage.to_string()),
            subject.repository.map(|number| self.repository(number)),
            subject.network.map(|number| self.network(number)),
            self.vlan(subject),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(", ")
    }

    fn nodes(self, subject: &Subject) -> String {
        let nodes = subject.node.into_iter().chain(subject.peer).map(|node| self.node(node));
        Vec::from_iter(nodes).join(" to ")
    }
}

fn describe_network(network: &Network) -> String {
    match (&network.name, network.connections.values().next()) {
        (Some(name), _) => name.to_string(),
        (None, Some(link)) if link.vlan.is_empty() => format!("link {}", link.link),
        (None, Some(link)) => format!("link {} with vlan={}", link.link, link.vlan),
        (None, None) => String::new(),
    }
}

fn result_word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Planned => "planned",
        Verdict::Passed(_) => "passed",
        Verdict::Failed { .. } => "FAILED",
        Verdict::Skipped { .. } => "skipped",
    }
}

fn explain(verdict: Verdict) -> String {
    match verdict {
        Verdict::Planned => String::new(),
        Verdict::Passed(measurements) => format_measurements(measurements),
        Verdict::Failed { reason } => reason.to_string(),
        Verdict::Skipped { reason } => reason.to_string(),
    }
}

fn format_measurements(measured: Measurements) -> String {
    let parts = [
        measured.job_seconds.map(|seconds| format!("{seconds:.1} s")),
        measured.restore_seconds.map(|seconds| format!("restored in {seconds:.1} s")),
        measured.write_mib_per_second.map(|rate| format!("writes {rate:.0} MiB/s")),
        measured.read_mib_per_second.map(|rate| format!("reads {rate:.0} MiB/s")),
        measured.mtu.map(|mtu| format!("MTU {mtu}")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

pub(crate) fn format_table(outcomes: &[Outcome], naming: Naming<'_>) -> Vec<String> {
    let row = |Outcome { check, subject, verdict, .. }: &Outcome| {
        vec![
            check.as_str().to_owned(),
            naming.backends(subject),
            naming.nodes(subject),
            result_word(*verdict).to_owned(),
            explain(*verdict),
        ]
    };
    let columns = ["Check", "With", "Nodes", "Result", "Details"].map(Column::left);
    let lines = format_plain_table(&columns, &Vec::from_iter(outcomes.iter().map(row)), true, None);
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

/// One line of progress, with names and details.
pub(crate) fn format_progress(outcome: &Outcome, site: &Site) -> String {
    let naming = Naming::Names(site);
    let subject = [naming.backends(&outcome.subject), naming.nodes(&outcome.subject)];
    let subject = Vec::from_iter(subject.into_iter().filter(|part| !part.is_empty())).join("; ");
    let mut line = format!("{:<7} {}", result_word(outcome.verdict), outcome.check.as_str());
    if !subject.is_empty() {
        line += &format!(" ({subject})");
    }
    for text in [&explain(outcome.verdict), &outcome.details] {
        if !text.is_empty() {
            line += &format!(": {text}");
        }
    }
    line
}
