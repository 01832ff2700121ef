//! SVG charts of node load before and after a change (`--svg`).
//!
//! Each node is a row with one bar per resource and cluster state. A full bar is the limit set by
//! the node or its policy. Moves are drawn as curves on the right.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_placement::balance::Step;
use gantry_placement::cluster::{Capacity, Cluster, Layout, Load};
use gantry_placement::index::NodeIdx;

use crate::output::file_error;

/// Computes the used fraction of a resource. A value above 1 means that the node is overloaded.
type UsageFn = fn(&Capacity, &Load) -> f64;

const RESOURCES: [(&str, UsageFn); 4] = [
    ("Memory", |capacity, load| 1.0 - load.ratios(capacity).free_memory),
    ("Disk space", |capacity, load| 1.0 - load.ratios(capacity).free_disk),
    ("Virtual processors", |capacity, load| load.ratios(capacity).vcpus / capacity.vcpu_ratio),
    ("Spindles", |capacity, load| {
        if capacity.exclusive_storage {
            1.0 - load.real.n_free_spindles as f64 / capacity.n_spindles as f64
        } else {
            load.real.spindle_use as f64 / capacity.spindle_use_policy
        }
    }),
];

/// One colour for each entry of `states`.
const COLOURS: [&str; 3] = ["#b8bcc4", "#2f6fb4", "#3f9c6b"];
const OVERLOAD_COLOUR: &str = "#c8442f";
const RESERVED_COLOUR: &str = "#d9b44a";

// All sizes are in SVG user units, which are pixels unless the chart is scaled.
const MARGIN: usize = 16;
const HEADER_HEIGHT: usize = 78;
const CHAR_WIDTH: usize = 8;
const BAR_SIZE: (usize, usize) = (150, 6);
const GAP: usize = 24;
const MOVES_WIDTH: usize = 200;

/// The data of a chart.
pub(super) struct Chart<'a> {
    pub(super) title: &'a str,
    pub(super) cluster: &'a Cluster,
    pub(super) nodes: &'a [NodeIdx],
    /// Up to three labelled layouts of the same nodes.
    pub(super) states: &'a [(&'a str, &'a Layout)],
    pub(super) steps: &'a [Step],
}

impl Chart<'_> {
    /// Writes the chart if a path is given, and reports that on standard error.
    pub(super) fn write(
        &self,
        ctx: &mut Context<'_>,
        path: Option<&Path>,
    ) -> Result<(), CommandError> {
        let Some(path) = path else { return Ok(()) };
        std::fs::write(path, self.draw()).map_err(|error| file_error("write", path, error))?;
        ctx.warn(&format!("The chart has been written to file '{}'", path.display()))
    }

    fn row_height(&self) -> usize {
        self.states.len() * (BAR_SIZE.1 + 1) + 10
    }

    /// The y coordinate of the middle of a row.
    fn row_middle(&self, row: usize) -> usize {
        HEADER_HEIGHT + row * self.row_height() + self.row_height() / 2
    }

    /// The x coordinate of the first bar, to the right of the longest node name.
    fn bars_left(&self) -> usize {
        let suffix = self.cluster.common_suffix();
        let widths =
            self.nodes.iter().map(|&node| self.short_node_name(node, &suffix).chars().count());
        MARGIN + CHAR_WIDTH * widths.max().unwrap_or_default().max(6) + GAP / 2
    }

    fn short_node_name(&self, node: NodeIdx, suffix: &str) -> String {
        let name = &self.cluster.description.node(node).name;
        name.strip_suffix(suffix).unwrap_or(name).to_owned()
    }

    fn draw(&self) -> String {
        let bars_begin = self.bars_left();
        let bars_end = bars_begin + RESOURCES.len() * (BAR_SIZE.0 + GAP);
        let moves = if self.steps.is_empty() { 0 } else { MOVES_WIDTH };
        let width = bars_end + moves + MARGIN;
        let height = HEADER_HEIGHT + self.nodes.len() * self.row_height() + MARGIN;
        let mut text = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
             viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
             <defs><marker id=\"arrow\" viewBox=\"0 0 6 6\" refX=\"5\" refY=\"3\" \
             markerWidth=\"5\" \
             markerHeight=\"5\" orient=\"auto\"><path d=\"M0,0 L6,3 L0,6 z\" \
             fill=\"context-stroke\"/></marker></defs>\n\
             <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
        );
        draw_label(&mut text, MARGIN, 24, "font-size=\"16\" font-weight=\"bold\"", self.title);
        self.draw_legend(&mut text);
        for (column, (title, _)) in RESOURCES.iter().enumerate() {
            let left = bars_begin + column * (BAR_SIZE.0 + GAP);
            draw_label(&mut text, left, HEADER_HEIGHT - 8, "font-weight=\"bold\"", title);
        }
        let suffix = self.cluster.common_suffix();
        for (row, &node) in self.nodes.iter().enumerate() {
            self.draw_node(&mut text, row, bars_begin, node, &suffix);
        }
        self.draw_moves(&mut text, bars_end);
        text.push_str("</svg>\n");
        text
    }

    fn draw_legend(&self, text: &mut String) {
        let names = self.states.iter().map(|(name, _)| *name).zip(COLOURS);
        let more = [("reserved for failover", RESERVED_COLOUR), ("too much", OVERLOAD_COLOUR)];
        let mut left = MARGIN;
        for (name, colour) in names.chain(more) {
            draw_rectangle(text, (left, 38), (10.0, 10), colour);
            draw_label(text, left + 14, 47, "", name);
            left += 14 + name.chars().count() * 7 + GAP / 2;
        }
        if !self.steps.is_empty() {
            let caption = "lines: guests that migrate; dashed: disks that are copied";
            draw_label(text, left, 47, "", caption);
        }
    }

    fn draw_node(
        &self,
        text: &mut String,
        row: usize,
        bars_begin: usize,
        node: NodeIdx,
        suffix: &str,
    ) {
        let capacity = self.cluster.capacity(node);
        let style = if capacity.is_offline { "fill=\"#999\" font-style=\"italic\"" } else { "" };
        draw_label(
            text,
            MARGIN,
            self.row_middle(row) + 4,
            style,
            &self.short_node_name(node, suffix),
        );
        let top = HEADER_HEIGHT + row * self.row_height() + 5;
        for (column, (_, usage)) in RESOURCES.iter().enumerate() {
            let left = bars_begin + column * (BAR_SIZE.0 + GAP);
            for (state, (_, layout)) in self.states.iter().enumerate() {
                let load = layout.load(node);
                let top = top + state * (BAR_SIZE.1 + 1);
                let usage = usage(capacity, load);
                draw_rectangle(text, (left, top), (bar_length(1.0), BAR_SIZE.1), "#f0f1f3");
                if column == 0 {
                    let reserved = load.reserved_memory_mib as f64 / capacity.total_memory_mib;
                    draw_rectangle(
                        text,
                        (left, top),
                        (bar_length(usage + reserved), BAR_SIZE.1),
                        RESERVED_COLOUR,
                    );
                }
                let colour =
                    if usage > 1.0 { OVERLOAD_COLOUR } else { COLOURS[state % COLOURS.len()] };
                draw_rectangle(text, (left, top), (bar_length(usage), BAR_SIZE.1), colour);
            }
        }
    }

    fn draw_moves(&self, text: &mut String, left: usize) {
        let rows: BTreeMap<NodeIdx, usize> = self.nodes.iter().copied().zip(0..).collect();
        for (step, number) in self.steps.iter().zip(1..) {
            let name = &self.cluster.description.instance(step.instance).name;
            let mut curve = |from: NodeIdx, to: NodeIdx, offset: usize, style: &str| {
                let (Some(&from), Some(&to)) = (rows.get(&from), rows.get(&to)) else { return };
                let start = self.row_middle(from);
                let end = self.row_middle(to);
                // Longer curves bend farther out, so that they can be told apart.
                let max_distance = self.nodes.len().max(2) - 1;
                let bend =
                    left + offset + (MOVES_WIDTH - 40) * from.abs_diff(to) * 4 / 3 / max_distance;
                let name = escape_xml(name);
                let _infallible = writeln!(
                    text,
                    "<path d=\"M{left},{start} C{bend},{start} {bend},{end} {left},{end}\" \
                     fill=\"none\" {style} stroke-opacity=\"0.7\" marker-end=\"url(#arrow)\">\
                     <title>{number}. {name}</title></path>"
                );
            };
            if step.from.primary != step.to.primary {
                let style = "stroke=\"#2f6fb4\" stroke-width=\"1.5\"";
                curve(step.from.primary, step.to.primary, 30, style);
            }
            let has_disks = |node: NodeIdx| step.from.nodes().any(|old| old == node);
            if step.to.secondary.is_some() {
                for node in step.to.nodes().filter(|&node| !has_disks(node)) {
                    let style = "stroke=\"#c8742f\" stroke-dasharray=\"4 3\"";
                    curve(step.from.primary, node, 20, style);
                }
            }
        }
    }
}

/// The length of a bar; zero if `usage` is not finite.
fn bar_length(usage: f64) -> f64 {
    let usage = if usage.is_finite() { usage.clamp(0.0, 1.0) } else { 0.0 };
    usage * BAR_SIZE.0 as f64
}

fn draw_rectangle(text: &mut String, at: (usize, usize), size: (f64, usize), colour: &str) {
    let (left, top) = at;
    let (width, height) = size;
    let _infallible = writeln!(
        text,
        "<rect x=\"{left}\" y=\"{top}\" width=\"{width:.1}\" height=\"{height}\" \
         fill=\"{colour}\"/>"
    );
}

fn draw_label(text: &mut String, left: usize, baseline: usize, style: &str, content: &str) {
    let content = escape_xml(content);
    let _infallible =
        writeln!(text, "<text x=\"{left}\" y=\"{baseline}\" {style}>{content}</text>");
}

fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
