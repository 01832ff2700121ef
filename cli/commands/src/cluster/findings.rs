//! Formats the findings of `verify` in `gantry`'s dialect.

use gantry_framework::output::escape::escape_controls;
use gantry_model::verify::{Finding, ObjectType, VerifyReport};

/// Returns the errors first, and among them those of nodes, which often cause the others.
pub(crate) fn sort_findings(report: &VerifyReport) -> Vec<&Finding> {
    let mut findings = Vec::from_iter(report.parts.iter().flat_map(|part| &part.findings));
    findings.sort_by_key(|Finding { problem, .. }| {
        (!problem.is_error, problem.code.object_type() != ObjectType::Node)
    });
    findings
}

/// Says what is wrong in one line, and what to do in a second one.
pub(crate) fn format_finding(Finding { object, problem, .. }: &Finding) -> String {
    let severity = if problem.is_error { "error" } else { "warning" };
    let subject = if object.is_empty() { String::new() } else { format!("{object}: ") };
    let mut text = escape_controls(&format!("{severity}: {subject}{}", problem.text));
    if !problem.fix.is_empty() {
        text += &format!("\n  fix: {}", escape_controls(&problem.fix));
    }
    text
}
