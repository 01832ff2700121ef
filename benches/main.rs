//! The benchmark runner: `gantry-benches [benchmark ...] [--passes N] [--quick] [--json]`.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use gantry_benches::{Options, QUESTIONS, Question, Report, serve};

/// The first argument with which the harness runs itself as a child process.
const SERVE: &str = "serve";

struct Wanted {
    questions: Vec<&'static Question>,
    options: Options,
    json: bool,
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match args.split_first() {
        Some((first, rest)) if first == SERVE => serve(rest),
        _ => parse(&args).and_then(|invocation| measure(&invocation)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

#[expect(clippy::print_stderr, reason = "the program must report why it failed")]
fn fail(error: &anyhow::Error) -> ExitCode {
    eprintln!("gantry-benches: {error:#}");
    ExitCode::FAILURE
}

fn parse(args: &[String]) -> anyhow::Result<Wanted> {
    let mut invocation = Wanted { questions: Vec::new(), options: Options::default(), json: false };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--quick" => invocation.options.quick = true,
            "--json" => invocation.json = true,
            "--passes" => {
                let n = args.next().context("--passes needs a number")?;
                let n = n.parse().with_context(|| format!("--passes {n}"))?;
                if n == 0 {
                    bail!("--passes 0: at least 1 is needed");
                }
                invocation.options.n_passes = Some(n);
            }
            name => {
                let known =
                    || QUESTIONS.iter().map(|known| known.name).collect::<Vec<_>>().join(", ");
                let benchmark = QUESTIONS.iter().find(|benchmark| benchmark.name == name);
                let unknown = || format!("no question {name:?}; there are: {}", known());
                invocation.questions.push(benchmark.with_context(unknown)?);
            }
        }
    }
    if invocation.questions.is_empty() {
        invocation.questions = QUESTIONS.iter().collect();
    }
    Ok(invocation)
}

/// Runs every selected benchmark, even after one fails. Returns the first error.
#[expect(clippy::print_stdout, reason = "the report goes to stdout")]
fn measure(invocation: &Wanted) -> anyhow::Result<()> {
    let mut outcome = Ok(());
    let mut report = Report::begin()?;
    for benchmark in &invocation.questions {
        let result = (benchmark.run)(&invocation.options)
            .with_context(|| format!("question {}", benchmark.name));
        match result {
            Ok(figures) => {
                if !invocation.json {
                    print!("{}", Report::table(benchmark.name, &figures));
                }
                report.add(benchmark.name, figures);
            }
            Err(error) => {
                fail(&error);
                outcome = outcome.and(Err(error));
            }
        }
    }
    report.end()?;
    if invocation.json {
        println!("{}", report.json())
    } else {
        println!("{}", report.machine())
    }
    outcome.context("not every question was answered")
}
