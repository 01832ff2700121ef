//! The benchmark runner: `gantry-benches [benchmark ...] [--passes N] [--quick] [--json]`.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use gantry_benches::{BENCHMARKS, Benchmark, Options, Report, serve};

/// The first argument with which the harness runs itself as a child process.
const SERVE: &str = "serve";

struct Invocation {
    benchmarks: Vec<&'static Benchmark>,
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

fn parse(args: &[String]) -> anyhow::Result<Invocation> {
    let mut invocation =
        Invocation { benchmarks: Vec::new(), options: Options::default(), json: false };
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
                    || BENCHMARKS.iter().map(|known| known.name).collect::<Vec<_>>().join(", ");
                let benchmark = BENCHMARKS.iter().find(|benchmark| benchmark.name == name);
                let unknown = || format!("no question {name:?}; there are: {}", known());
                invocation.benchmarks.push(benchmark.with_context(unknown)?);
            }
        }
    }
    if invocation.benchmarks.is_empty() {
        invocation.benchmarks = BENCHMARKS.iter().collect();
    }
    Ok(invocation)
}

/// Runs every selected benchmark, even after one fails. Returns the first error.
#[expect(clippy::print_stdout, reason = "the report goes to stdout")]
fn measure(invocation: &Invocation) -> anyhow::Result<()> {
    let mut outcome = Ok(());
    let mut report = Report::begin()?;
    for benchmark in &invocation.benchmarks {
        let result = (benchmark.run)(&invocation.options)
            .with_context(|| format!("question {}", benchmark.name));
        match result {
            Ok(figures) => {
                if !invocation.json {
                    print!("{}", Report::format_table(benchmark.name, &figures));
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
        println!("{}", report.to_json());
    } else {
        println!("{}", report.format_load());
    }
    outcome.context("not every question was answered")
}
