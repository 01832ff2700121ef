//! Formats the results of `gnt-cluster verify` as Ganeti does.
//!
//! Jobs and the CLI share this code, so that monitoring scripts can parse the output of both.

use serde::{Deserialize, Serialize};

use super::{Code, Finding, Problem, Section, VerifyReportPart};
use crate::units::Timestamp;

/// A check that can be skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SkippableCheck {
    /// N+1 redundancy: whether the cluster could survive the failure of each node.
    NplusoneMem,
    /// The advice on hypervisor parameters.
    HvparamAssessment,
}

/// The options of `verify` that only change what is reported.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReportOptions<'a> {
    /// Print findings as `TYPE:CODE:OBJECT_TYPE:NAME:TEXT`, without follow-up lines.
    pub error_codes: bool,
    /// These errors count as warnings.
    pub ignored: &'a [Code],
    pub skipped: &'a [SkippableCheck],
    /// Print a line for each node.
    pub verbose: bool,
    /// Report a simulated error for each code, to test programs that parse the output.
    pub simulate_errors: bool,
}

const CLUSTER_SECTIONS: &[(Section, &str)] = &[
    (Section::Config, "* Verifying cluster config"),
    (Section::Certificates, "* Verifying cluster certificate files"),
];

const GROUP_SECTIONS: &[(Section, &str)] = &[
    (Section::Nodes, "* Verifying node status"),
    (Section::Instances, "* Verifying instance status"),
    (Section::Orphans, "* Verifying orphan volumes"),
    (Section::Redundancy, "* Verifying N+1 Memory redundancy"),
];

impl ReportOptions<'_> {
    /// Adds, removes and downgrades the findings of `part` according to the options.
    pub fn apply(&self, part: &mut VerifyReportPart) {
        if self.simulate_errors {
            let sections = if part.group.is_some() { GROUP_SECTIONS } else { CLUSTER_SECTIONS };
            let belongs_to_part =
                |code: &&Code| sections.iter().any(|(section, _)| *section == code.section());
            part.findings.extend(Code::ALL.iter().filter(belongs_to_part).map(|code| {
                let fix = "leave out --debug-simulate-errors".to_owned();
                let problem = Problem::new(*code, "this error is simulated".to_owned(), fix);
                Finding { object: "simulated".to_owned(), problem, since: None, cause: None }
            }));
        }
        if self.skipped.contains(&SkippableCheck::NplusoneMem) {
            part.findings.retain(|finding| finding.problem.code != Code::NodeN1);
        }
        if self.skipped.contains(&SkippableCheck::HvparamAssessment) {
            part.assessment.clear();
        }
        for Finding { problem, .. } in &mut part.findings {
            problem.is_error &= !self.ignored.contains(&problem.code);
        }
    }

    /// Formats `part`. Call [`Self::apply`] on it first.
    #[must_use]
    pub fn format_part(&self, part: &VerifyReportPart, now: Timestamp) -> Vec<String> {
        let mut lines = Vec::new();
        let Some(group) = &part.group else {
            self.format_sections(CLUSTER_SECTIONS, part, now, &mut lines);
            lines.extend(part.notes.iter().map(|note| format!("  - NOTICE: {note}")));
            return lines;
        };
        lines.push(format!("* Verifying group '{group}'"));
        if part.nodes.is_empty() && part.findings.is_empty() {
            lines.push("* Empty node group, skipping verification".to_owned());
            return lines;
        }
        let oldest = part
            .nodes
            .iter()
            .filter_map(|(_, checked_at)| *checked_at)
            .min()
            .filter(|checked_at| *checked_at < now);
        let oldest = oldest
            .map(|checked_at| format!(", oldest result from {} ago", format_age(checked_at, now)));
        let n_nodes = part.nodes.len();
        let oldest = oldest.unwrap_or_default();
        lines.push(format!("* Gathering data ({n_nodes} nodes{oldest})"));
        for (node, checked_at) in part.nodes.iter().filter(|_| self.verbose) {
            lines.push(match checked_at {
                Some(checked_at) => {
                    format!("* Node {node} was examined {} ago", format_age(*checked_at, now))
                }
                None => format!("* Node {node} was not examined"),
            });
        }
        self.format_sections(GROUP_SECTIONS, part, now, &mut lines);
        if !self.skipped.contains(&SkippableCheck::HvparamAssessment) {
            lines.push("* Assessing cluster hypervisor parameters".to_owned());
            lines.extend(part.assessment.iter().map(|advice| format!("  - {advice}")));
        }
        lines.push("* Other Notes".to_owned());
        lines.extend(part.notes.iter().map(|note| format!("  - NOTICE: {note}")));
        lines
    }

    fn format_sections(
        &self,
        sections: &[(Section, &str)],
        part: &VerifyReportPart,
        now: Timestamp,
        lines: &mut Vec<String>,
    ) {
        for (section, heading) in sections {
            if *section == Section::Redundancy
                && self.skipped.contains(&SkippableCheck::NplusoneMem)
            {
                continue;
            }
            lines.push((*heading).to_owned());
            for finding in
                part.findings.iter().filter(|finding| finding.problem.code.section() == *section)
            {
                lines.push(self.format_finding(finding));
                let Some(since) = finding.since.filter(|_| !self.error_codes) else { continue };
                let after = finding.cause.as_ref().map(|cause| format!(", after {cause}"));
                let age = format_age(since, now);
                let after = after.unwrap_or_default();
                lines.push(replace_control_chars(&format!("    first seen {age} ago{after}")));
            }
        }
    }

    /// Formats one finding.
    #[must_use]
    pub fn format_finding(&self, finding: &Finding) -> String {
        let Finding { object, problem: Problem { code, is_error, text, fix, .. }, .. } = finding;
        let level = if *is_error { "ERROR" } else { "WARNING" };
        let kind = code.object_type().as_str();
        let text = if fix.is_empty() { text.clone() } else { format!("{text}; {fix}") };
        replace_control_chars(&if self.error_codes {
            format!("  - {level}:{}:{kind}:{object}:{text}", code.as_str())
        } else {
            format!("  - {level}: {kind} {object}: {text}")
        })
    }
}

impl VerifyReportPart {
    /// Whether no finding is an error.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.findings.iter().all(|finding| !finding.problem.is_error)
    }
}

/// Replaces control characters. Nodes supply parts of a line, and must not be able to inject lines.
fn replace_control_chars(line: &str) -> String {
    line.replace(char::is_control, " ")
}

/// Formats the time since `then` in one unit, such as `12 min`.
#[must_use]
pub fn format_age(then: Timestamp, now: Timestamp) -> String {
    match now.seconds().saturating_sub(then.seconds()) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(600_000_000);

    fn part(code: Code, text: &str) -> VerifyReportPart {
        let problem = Problem::new(code, text.into(), "run `it`".into());
        let since = Some(Timestamp(0));
        let cause = Some("job 7".into());
        VerifyReportPart {
            group: Some("default".parse().expect("valid")),
            findings: vec![Finding { object: "node2".into(), problem, since, cause }],
            ..VerifyReportPart::default()
        }
    }

    fn render(wording: ReportOptions<'_>, mut part: VerifyReportPart) -> (Vec<String>, bool) {
        wording.apply(&mut part);
        let lines =
            wording.format_part(&part, NOW).into_iter().filter(|line| !line.starts_with('*'));
        (lines.collect(), part.is_healthy())
    }

    #[test]
    fn a_finding_shows_its_fix_and_age() {
        let lines =
            ["  - ERROR: node node2: bad; run `it`", "    first seen 10 min ago, after job 7"];
        assert_eq!(render(ReportOptions::default(), part(Code::NodeRpc, "bad")).0, lines);
    }

    // covers: C10 V54
    #[test]
    fn an_ignored_error_is_a_warning_and_a_node_cannot_add_lines() {
        let wording = ReportOptions {
            error_codes: true,
            ignored: &[Code::NodeHv],
            ..ReportOptions::default()
        };
        let line = "  - WARNING:ENODEHV:node:node2:a b; run `it`".to_owned();
        assert_eq!(render(wording, part(Code::NodeHv, "a\nb")), (vec![line], true));
        assert!(!render(wording, part(Code::NodeRpc, "bad")).1);
    }

    // covers: V53 O114
    #[test]
    fn a_skipped_check_finds_nothing() {
        let wording =
            ReportOptions { skipped: &[SkippableCheck::NplusoneMem], ..ReportOptions::default() };
        assert_eq!(render(wording, part(Code::NodeN1, "full")), (Vec::new(), true));
    }

    // covers: V54
    #[test]
    fn simulated_errors_fail_a_healthy_cluster() {
        let wording = ReportOptions { simulate_errors: true, ..ReportOptions::default() };
        assert!(!render(wording, VerifyReportPart::default()).1);
    }
}
