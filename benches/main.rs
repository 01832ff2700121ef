//! The benchmark runner, whose arguments `README.md` describes.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use gantry_benches::{
    BENCHMARKS, Benchmark, Options, Report, ResultsDir, RunRecord, compare_builds, serve,
};

/// The first argument with which the harness runs itself as a child process.
const SERVE: &str = "serve";
/// The directory of `RESULTS.md`, relative to the root of the repository.
const RESULTS_DIR: &str = "benches";

struct Invocation {
    benchmarks: Vec<&'static Benchmark>,
    options: Options,
    json: bool,
    /// Whether the run replaces `RESULTS.md`.
    write: bool,
    /// The directory of another build, which replaces the peers.
    against: Option<PathBuf>,
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match args.split_first() {
        Some((first, rest)) if first == SERVE => serve(rest),
        Some((first, [])) if first == "--render" => {
            ResultsDir::open(Path::new(RESULTS_DIR)).and_then(|dir| render(&dir))
        }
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
    let mut invocation = Invocation {
        benchmarks: Vec::new(),
        options: Options::default(),
        json: false,
        write: false,
        against: None,
    };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--quick" => invocation.options.quick = true,
            "--json" => invocation.json = true,
            "--write" => invocation.write = true,
            "--render" => bail!("--render cannot be combined with other arguments"),
            "--against" => {
                let dir = args.next().context("--against needs a directory")?;
                invocation.against = Some(dir.into());
            }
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
    if invocation.write && invocation.against.is_some() {
        bail!("--write cannot be combined with --against");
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
    let mut recording = None;
    if invocation.write {
        let dir = ResultsDir::open(Path::new(RESULTS_DIR))?;
        recording = Some((dir, RunRecord::begin(&invocation.options)?));
    }
    for benchmark in &invocation.benchmarks {
        let result = match &invocation.against {
            Some(dir) => compare_builds(benchmark.name, dir, &invocation.options),
            None => (benchmark.run)(&invocation.options),
        };
        if let Some((_, record)) = &mut recording {
            record.set_outcome(benchmark.name, &result);
        }
        match result.with_context(|| format!("question {}", benchmark.name)) {
            Ok(figures) => {
                if !invocation.json {
                    print!("{}", Report::format_table(benchmark.name, &figures));
                }
                report.add(benchmark.name, figures);
            }
            Err(error) => {
                let _returned_at_the_end = fail(&error);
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
    if let Some((dir, mut record)) = recording {
        record.add_condition(format!("Average {}.", report.format_load()));
        dir.store(&record)?;
        render(&dir)?;
    }
    outcome.context("not every question was answered")
}

#[expect(clippy::print_stderr, reason = "the author of the notes must see what is missing")]
fn render(dir: &ResultsDir) -> anyhow::Result<()> {
    for warning in dir.render()? {
        eprintln!("gantry-benches: warning: {warning}");
    }
    Ok(())
}
