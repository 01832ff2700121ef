//! The `gantry doctor` command.

use std::io::Write as _;

use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::machine::{Finding, Verdict};
use owo_colors::OwoColorize as _;
use serde_json::json;

/// Check this machine and its daemon, and show how to fix problems
///
/// The command checks the programs, devices and limits that guests need, the state directory with
/// its disk and certificates, and the daemon. It changes nothing. If a check fails, the exit code
/// is 1.
///
/// Example: gantry doctor --state-dir /var/lib/gantry
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Show only warnings and failures
    #[arg(short, long)]
    quiet: bool,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let machine = ctx.machine.clone();
    let state_dir = ctx.state_dir();
    let json = ctx.json();
    let coloured = ctx.io.stdout_is_terminal && ctx.io.var("NO_COLOR").is_none();
    let mut findings = Vec::new();
    let out = if json { &mut ctx.io.stderr } else { &mut ctx.io.stdout };
    // Print each finding at once, because some checks take a while.
    let mut report = |finding: Finding| {
        let is_hidden = json || (args.quiet && finding.verdict == Verdict::Ok);
        if !is_hidden {
            // If the output is closed, the exit code still reports the result.
            drop(write_finding(out, &finding, coloured).and_then(|()| out.flush()));
        }
        findings.push(finding);
    };
    machine.run_doctor(state_dir, &mut report).await?;
    let count = |verdict| findings.iter().filter(|finding| finding.verdict == verdict).count();
    let n_failed = count(Verdict::Failed);
    let n_warnings = count(Verdict::Warning);
    let rows: Vec<_> = findings
        .iter()
        .map(|finding| {
            json!({
                "check": finding.check,
                "verdict": finding.verdict.as_str(),
                "found": finding.detail,
                "advice": finding.advice,
            })
        })
        .collect();
    ctx.set_document(json!({"failed": n_failed, "warnings": n_warnings, "checks": rows}));
    if !json {
        let n_checks = findings.len();
        ctx.print_line(&format!("{n_checks} checks: {n_failed} failed, {n_warnings} warnings"))?;
    }
    match n_failed {
        0 => Ok(()),
        _ => Err(CommandError::new(CommandErrorKind::Failed, Failure::Checks { n_failed })),
    }
}

fn write_finding(
    out: &mut (dyn std::io::Write + Send),
    finding: &Finding,
    coloured: bool,
) -> std::io::Result<()> {
    let word = format!("{:<7}", finding.verdict.as_str());
    let word = match (coloured, finding.verdict) {
        (false, _) => word,
        (true, Verdict::Ok) => word.green().to_string(),
        (true, Verdict::Warning) => word.yellow().to_string(),
        (true, Verdict::Failed) => word.red().to_string(),
    };
    writeln!(out, "{word}  {:<16}  {}", finding.check, finding.detail)?;
    match &finding.advice {
        Some(advice) => writeln!(out, "{:27}{advice}", ""),
        None => Ok(()),
    }
}
