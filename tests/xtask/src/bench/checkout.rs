//! A clone of one commit, and the measured costs of building and testing it.

use std::fs;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::build::{BUILD_BENCHMARKS, BUILD_PROGRAM};
use crate::process::{command_line, read_stdout, repository, run};

const N_REBUILDS: usize = 3;

/// These would make a build or a test run differ from a newcomer's.
const DISTORTING_VARIABLES: [&str; 5] =
    ["CARGO_INCREMENTAL", "GANTRY_TEST_SHARD", "RUSTC_WRAPPER", "RUSTFLAGS", "RUST_TEST_THREADS"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Cost {
    ReleaseCpu,
    CompilerMemory,
    ProgramSize,
    Demo,
    Tests,
    RebuildOps,
    RebuildModel,
    Ci,
}

impl Cost {
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::CompilerMemory | Self::ProgramSize => "MB",
            _ => "s",
        }
    }
}

/// A directory with the clone in `source`, and one file for each cost that has been measured.
pub(super) struct Checkout {
    pub(super) commit: String,
    dir: PathBuf,
}

impl Checkout {
    pub(super) fn open(parent: &Path, revision: &str) -> Result<Self> {
        let commit = read_stdout(command_line("git rev-parse --verify --short=9").arg(revision))
            .context("cannot find the commit; a shallow clone needs `git fetch --unshallow`")?;
        let checkout = Self { dir: parent.join(&commit), commit };
        if !checkout.source().exists() {
            let mut clone = command_line("git clone --quiet --no-checkout");
            run(clone.arg(repository()).arg(checkout.source()))?;
        }
        checkout.reset()?;
        Ok(checkout)
    }

    /// Returns `None` if the cost has not been measured.
    pub(super) fn read(&self, cost: Cost) -> Result<Option<f64>> {
        let path = self.cost_path(cost);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text.trim().parse()?)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    pub(super) fn measure_release(&self) -> Result<()> {
        if self.read(Cost::ProgramSize)?.is_some() {
            return Ok(());
        }
        self.clean("target/release")?;
        let usage_path = self.dir.join("usage");
        let mut timed = self.command("/usr/bin/time --format %U,%S,%M --output");
        run(timed.arg(&usage_path).args(["cargo", "build", "--locked", "--release"]))?;
        let usage = fs::read_to_string(usage_path)?;
        let numbers: Vec<f64> =
            usage.trim().split(',').map(str::parse).collect::<Result<_, _>>()?;
        let [user_s, system_s, peak_kib] = numbers[..] else {
            bail!("cannot parse the output of time: {usage}");
        };
        let bytes = fs::metadata(self.source().join("target/release/gantry"))?.len();
        self.write(Cost::ReleaseCpu, user_s + system_s)?;
        self.write(Cost::CompilerMemory, peak_kib * 1024.0 / 1e6)?;
        self.write(Cost::ProgramSize, bytes as f64 / 1e6)
    }

    /// Returns the directory with `gantry` and `gantry-benches`.
    pub(super) fn build_benchmarks(&self) -> Result<PathBuf> {
        run(&mut self.command(BUILD_BENCHMARKS))?;
        Ok(self.source().join("target/release"))
    }

    pub(super) fn measure_development(&self) -> Result<()> {
        if self.read(Cost::RebuildModel)?.is_some() {
            return Ok(());
        }
        self.clean("target/debug")?;
        self.write(Cost::Demo, self.time_until_demo_begins()?)?;
        self.write(Cost::Tests, time(&mut self.command(&self.read_test_command()?))?)?;
        self.write(Cost::RebuildOps, self.time_rebuild("actors/ops/src/lib.rs")?)?;
        self.write(Cost::RebuildModel, self.time_rebuild("actors/model/src/lib.rs")?)?;
        // A later part must not build the changed lines.
        self.reset()
    }

    pub(super) fn measure_ci(&self) -> Result<()> {
        if self.read(Cost::Ci)?.is_some() {
            return Ok(());
        }
        run(&mut self.command("git clean --quiet -dx --force --exclude /target/release"))?;
        let lab = self.source().join("target/lab");
        self.write(Cost::Ci, time(self.command("bash .ci/run").env("GANTRY_LAB_DIR", lab))?)
    }

    /// The README's second command, which differs between commits.
    fn read_test_command(&self) -> Result<String> {
        let readme = fs::read_to_string(self.source().join("README.md"))?;
        let mut commands = readme.lines().filter(|line| line.starts_with("    cargo "));
        Ok(commands.nth(1).context("the README has no second command")?.trim().to_owned())
    }

    /// Runs the whole demo. Cargo writes only to stderr, so the first line on stdout is the demo's.
    fn time_until_demo_begins(&self) -> Result<f64> {
        let start = Instant::now();
        let mut demo = self.command("cargo xtask demo").stdout(Stdio::piped()).spawn()?;
        let mut output = BufReader::new(demo.stdout.take().context("the demo has no output")?);
        output.fill_buf()?;
        let seconds = start.elapsed().as_secs_f64();
        io::copy(&mut output, &mut io::stdout())?;
        ensure!(demo.wait()?.success(), "the demo of {} has failed", self.commit);
        Ok(seconds)
    }

    /// Changes the body of a function at the end of `file`. Returns the median of several builds.
    fn time_rebuild(&self, file: &str) -> Result<f64> {
        let path = self.source().join(file);
        let original = fs::read_to_string(&path)?;
        let mut times = Vec::new();
        for n in 0..N_REBUILDS {
            fs::write(
                &path,
                format!("{original}/// Changed.\npub fn changed() -> u8 {{ {n} }}\n"),
            )?;
            times.push(time(&mut self.command(BUILD_PROGRAM))?);
        }
        times.sort_by(f64::total_cmp);
        Ok(times[N_REBUILDS / 2])
    }

    /// Removes a build, and downloads the dependencies, so that the network is not measured.
    fn clean(&self, build: &str) -> Result<()> {
        self.reset()?;
        run(self.command("rm -rf").arg(build))?;
        run(&mut self.command("cargo fetch --locked"))
    }

    fn reset(&self) -> Result<()> {
        run(self.command("git checkout --quiet --force --detach").arg(&self.commit))
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command_line(line);
        command.current_dir(self.source()).env("CARGO_TARGET_DIR", self.source().join("target"));
        for variable in DISTORTING_VARIABLES {
            command.env_remove(variable);
        }
        command
    }

    fn write(&self, cost: Cost, value: f64) -> Result<()> {
        let path = self.cost_path(cost);
        fs::write(&path, format!("{value}\n"))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    fn cost_path(&self, cost: Cost) -> PathBuf {
        self.dir.join(format!("{cost:?}"))
    }

    fn source(&self) -> PathBuf {
        self.dir.join("source")
    }
}

/// Returns the seconds that a successful command has taken.
fn time(command: &mut Command) -> Result<f64> {
    let start = Instant::now();
    run(command)?;
    Ok(start.elapsed().as_secs_f64())
}
