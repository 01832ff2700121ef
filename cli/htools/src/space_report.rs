//! The output of `hspace`, both human-readable and machine-readable.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::FailMode;
use gantry_placement::cluster::{Cluster, Layout, Totals};
use gantry_placement::description::DiskTemplate;
use gantry_placement::fill::FillResult;
use gantry_placement::index::NodeIdx;
use gantry_placement::numbers::{format_fixed, format_shortest};
use serde_json::{Value, json};

use super::hspace::Size;
use super::keys::print_keys;
use crate::output::print_text;

/// Prefix of the machine-readable keys.
const PREFIX: &str = "HTS";

type Keys = Vec<(String, String)>;

/// The allocation mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AllocationMode {
    /// Instances shrink as space runs out.
    Tiered,
    /// All instances have the same size.
    Standard,
}

impl AllocationMode {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Tiered => "Tiered",
            Self::Standard => "Standard",
        }
    }
}

/// Prints the report section by section, and collects the keys for `--json`.
pub(super) struct SpaceReport {
    start: Totals,
    n_nodes: usize,
    has_spindles: bool,
    template: DiskTemplate,
    machine_readable: bool,
    document: serde_json::Map<String, Value>,
}

fn compute_totals(cluster: &Cluster, layout: &Layout) -> Totals {
    let nodes: Vec<NodeIdx> = cluster.nodes().collect();
    Totals::new(cluster, layout, &nodes)
}

fn to_keys(keys: &[(&str, String)]) -> Keys {
    keys.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect()
}

fn format_resources(parts: &[(&str, String)]) -> String {
    parts.iter().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(", ")
}

impl SpaceReport {
    pub(super) fn new(
        cluster: &Cluster,
        layout: &Layout,
        template: DiskTemplate,
        machine_readable: bool,
    ) -> Self {
        Self {
            start: compute_totals(cluster, layout),
            n_nodes: cluster.nodes().len(),
            has_spindles: cluster.nodes().any(|node| cluster.capacity(node).exclusive_storage),
            template,
            machine_readable,
            document: serde_json::Map::new(),
        }
    }

    /// Records keys for `--json`, and prints them in machine-readable mode.
    fn emit_keys(&mut self, ctx: &mut Context<'_>, keys: Keys) -> Result<(), CommandError> {
        for (key, value) in &keys {
            self.document.insert(key.to_lowercase(), json!(value));
        }
        if self.machine_readable { print_keys(ctx, PREFIX, &keys) } else { Ok(()) }
    }

    fn print_human(&self, ctx: &mut Context<'_>, text: &str) -> Result<(), CommandError> {
        if self.machine_readable { Ok(()) } else { print_text(ctx, text) }
    }

    pub(super) fn print_cluster(&mut self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        let start = self.start.clone();
        let mut resources = vec![
            ("MEM", format_fixed(start.memory_mib, 0)),
            ("DSK", format_fixed(start.disk_mib, 0)),
            ("CPU", format_fixed(start.n_cpus, 0)),
            ("VCPU", start.n_vcpus_policy.to_string()),
            ("SPN", format_fixed(start.n_spindles, 0)),
        ];
        let prefixed =
            resources.iter().map(|(key, value)| (format!("CLUSTER_{key}"), value.clone()));
        let mut entries: Keys = prefixed.collect();
        entries.extend(to_keys(&[("CLUSTER_NODES", self.n_nodes.to_string())]));
        self.emit_keys(ctx, entries)?;
        self.emit_keys(ctx, phase_keys("INI", &start))?;
        if !self.has_spindles {
            resources.pop();
        }
        let n_instances = match start.n_instances {
            0 => "no".to_owned(),
            n => n.to_string(),
        };
        self.print_human(
            ctx,
            &format!(
                "The cluster has {} nodes and the following resources:\n  {}.\n\
                 There are {n_instances} initial instances on the cluster.\n",
                self.n_nodes,
                format_resources(&resources)
            ),
        )
    }

    fn print_spec(
        &mut self,
        ctx: &mut Context<'_>,
        kind: AllocationMode,
        size: Size,
    ) -> Result<(), CommandError> {
        let (prefix, label) = match kind {
            AllocationMode::Tiered => ("TSPEC_INI", "Tiered (initial size)"),
            AllocationMode::Standard => ("SPEC", "Standard (fixed-size)"),
        };
        let mut resources = size_resources(size);
        let mut entries: Keys = resources
            .iter()
            .map(|(key, value)| (format!("{prefix}_{key}"), value.clone()))
            .collect();
        entries.push((format!("{prefix}_RQN"), self.template.n_nodes().to_string()));
        entries.push((format!("{prefix}_DISK_TEMPLATE"), self.template.to_string()));
        self.emit_keys(ctx, entries)?;
        if !self.has_spindles {
            resources.pop();
        }
        let template = self.template;
        let text = format!(
            "{label} instance spec is:\n  {}, using disk template '{template}'.\n",
            format_resources(&resources)
        );
        self.print_human(ctx, &text)
    }

    /// Prints the result of tiered allocation.
    pub(super) fn print_tiered(
        &mut self,
        ctx: &mut Context<'_>,
        cluster: &Cluster,
        size: Size,
        filled: &FillResult,
    ) -> Result<(), CommandError> {
        self.print_spec(ctx, AllocationMode::Tiered, size)?;
        let end = compute_totals(cluster, &filled.layout);
        let mut sizes: Vec<(Size, usize)> = Vec::new();
        for instance in &filled.placed {
            let size = Size {
                memory_mib: instance.memory_mib,
                disk_mib: instance.disk_mib,
                n_vcpus: instance.n_vcpus,
                n_spindles: instance.spindles().unwrap_or(0),
            };
            match sizes.last_mut() {
                Some((last, n)) if *last == size => *n += 1,
                _ => sizes.push((size, 1)),
            }
        }
        self.emit_keys(ctx, phase_keys("TRL", &end))?;
        let format_tier = |(size, n): &(Size, usize)| {
            let Size { memory_mib, disk_mib, n_vcpus, n_spindles } = size;
            format!("{memory_mib},{disk_mib},{n_vcpus},{n_spindles}={n}")
        };
        let tiers: Vec<String> = sizes.iter().map(format_tier).collect();
        self.emit_keys(ctx, to_keys(&[("TSPEC", tiers.join(" "))]))?;
        self.emit_keys(ctx, key_metrics(&self.start, &end))?;
        let mut text = "Tiered allocation results:\n".to_owned();
        if sizes.is_empty() {
            text.push_str("  - no instances allocated\n");
        }
        for (size, n) in sizes {
            let mut resources = size_resources(size);
            if !self.has_spindles {
                resources.pop();
            }
            text.push_str(&format!(
                "  - {n:>3} instances of spec {}\n",
                format_resources(&resources)
            ));
        }
        text.push_str(&self.format_summary(&end, filled));
        self.print_human(ctx, &text)
    }

    /// Prints the result of standard allocation, and finishes the report.
    pub(super) fn print_standard(
        &mut self,
        ctx: &mut Context<'_>,
        cluster: &Cluster,
        size: Size,
        filled: &FillResult,
    ) -> Result<(), CommandError> {
        self.print_spec(ctx, AllocationMode::Standard, size)?;
        let end = compute_totals(cluster, &filled.layout);
        let n_placed = filled.placed.len();
        self.emit_keys(ctx, phase_keys("FIN", &end))?;
        let n_before = self.start.n_instances;
        let n_after = end.n_instances;
        let usage = gantry_placement::numbers::ratio(n_before, n_after);
        let reasons = sorted_reasons(filled);
        let main_reason = reasons.first().map_or(String::new(), |(reason, _)| reason.to_string());
        self.emit_keys(
            ctx,
            to_keys(&[
                ("ALLOC_USAGE", format_fixed(usage, 8)),
                ("ALLOC_INSTANCES", n_placed.to_string()),
                ("ALLOC_FAIL_REASON", main_reason.to_uppercase()),
            ]),
        )?;
        let counts =
            reasons.iter().map(|(reason, n)| (format!("ALLOC_{reason}_CNT"), n.to_string()));
        self.emit_keys(ctx, counts.collect())?;
        let text = format!(
            "Normal (fixed-size) allocation results:\n  - {n_placed:>3} instances allocated\n{}",
            self.format_summary(&end, filled)
        );
        self.print_human(ctx, &text)?;
        if self.machine_readable {
            print_keys(ctx, PREFIX, &to_keys(&[("OK", "1".to_owned())]))?;
        }
        ctx.set_document(Value::Object(std::mem::take(&mut self.document)));
        Ok(())
    }

    fn format_summary(&self, end: &Totals, filled: &FillResult) -> String {
        let reasons = sorted_reasons(filled);
        let main_reason = reasons.first().map_or(String::new(), |(reason, _)| reason.to_string());
        let mut text = format!(
            "  - most likely failure reason: {main_reason}\n  - initial cluster score: {}\n  \
             -   final cluster score: {}\n",
            format_fixed(self.start.score, 8),
            format_fixed(end.score, 8)
        );
        let mut used =
            vec![("memory", end.memory_use()), ("disk", end.disk_use()), ("vcpu", end.vcpu_use())];
        if self.has_spindles {
            used.push(("spindles", end.spindle_use()));
        }
        let width = used.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
        for (name, fraction) in used {
            let percent = format_fixed(fraction * 100.0, 2);
            text.push_str(&format!("  - {name:>width$} usage efficiency: {percent:>5}%\n"));
        }
        text
    }
}

fn size_resources(size: Size) -> Vec<(&'static str, String)> {
    vec![
        ("MEM", size.memory_mib.to_string()),
        ("DSK", size.disk_mib.to_string()),
        ("CPU", size.n_vcpus.to_string()),
        ("SPN", size.n_spindles.to_string()),
    ]
}

/// Why no more instances fit, the most frequent reason first.
fn sorted_reasons(filled: &FillResult) -> Vec<(FailMode, usize)> {
    let mut reasons = filled.reasons();
    reasons.sort_by_key(|(_, n)| std::cmp::Reverse(*n));
    reasons
}

fn phase_keys(name: &str, totals: &Totals) -> Keys {
    let entries = [
        ("SCORE", format_fixed(totals.score, 8)),
        ("INST_CNT", totals.n_instances.to_string()),
        ("MEM_FREE", totals.free_memory_mib.to_string()),
        ("MEM_AVAIL", totals.available_memory_mib.to_string()),
        ("MEM_RESVD", (totals.free_memory_mib - totals.available_memory_mib).to_string()),
        ("MEM_INST", totals.instance_memory_mib.to_string()),
        ("MEM_OVERHEAD", totals.other_memory_mib.to_string()),
        ("MEM_EFF", format_fixed(totals.memory_use(), 8)),
        ("DSK_FREE", totals.free_disk_mib.to_string()),
        ("DSK_AVAIL", totals.available_disk_mib.to_string()),
        ("DSK_RESVD", (totals.free_disk_mib - totals.available_disk_mib).to_string()),
        ("DSK_INST", totals.used_disk_mib.to_string()),
        ("DSK_EFF", format_fixed(totals.disk_use(), 8)),
        ("SPN_FREE", totals.n_free_spindles.to_string()),
        ("SPN_INST", totals.n_used_spindles.to_string()),
        ("SPN_EFF", format_fixed(totals.spindle_use(), 8)),
        ("CPU_INST", totals.n_vcpus.to_string()),
        ("CPU_EFF", format_fixed(totals.vcpu_use(), 8)),
        ("MNODE_MEM_AVAIL", totals.available_memory_max_mib.to_string()),
        ("MNODE_DSK_AVAIL", totals.available_disk_max_mib.to_string()),
    ];
    entries.into_iter().map(|(key, value)| (format!("{name}_{key}"), value)).collect()
}

/// Ganeti's key metrics: resources used at the start, used by new instances, and left unusable.
fn key_metrics(start: &Totals, end: &Totals) -> Keys {
    let usage = gantry_placement::cluster::ResourceAmounts::split_usage(start, end);
    let mut keys = Keys::new();
    for (name, used) in ["USED", "POOL", "UNAV"].into_iter().zip(usage) {
        for (key, value) in [
            ("CPU", used.n_vcpus.to_string()),
            ("NPU", format_shortest(used.n_cpus)),
            ("MEM", used.memory_mib.to_string()),
            ("DSK", used.disk_mib.to_string()),
            ("SPN", used.n_spindles.to_string()),
        ] {
            keys.push((format!("KM_{name}_{key}"), value));
        }
    }
    keys
}
