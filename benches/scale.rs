//! Checks that a cluster of 300 daemons and 20,000 running fake guests keeps its master in storms.
//!
//! It runs `verify --live`, restarts all regular nodes at once, and kills the master. It fails if
//! the master changes at any other time, or if a guest is missing. Smaller clusters run first, for
//! the plots. `GANTRY_BENCH_NODES` selects a single size, and `GANTRY_BENCH_INSTANCES` the number
//! of instances in the largest cluster.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use gantry_client::Client;
use gantry_model::config::DiskTemplate;
use gantry_model::names::NodeName;
use gantry_model::opcodes::{InstanceCreate, OpRequest};
use gantry_model::params::BackendOverrides;
use gantry_model::query::Resource;
use gantry_model::units::Millis;
use tokio::time::Instant;

use crate::daemon_fixture::{block_on, instance_name};
use crate::harness::{Budget, Figure, Options, read};
use crate::timed_jobs::time_many_jobs_ms;
use crate::voters_fixture::VoterCluster;

const VOTERS: usize = 3;
/// The member that is the master until it is killed.
const MASTER: usize = 0;
/// The voter through which all requests go.
const ENTRY_NODE: usize = 1;
/// Instances added per request.
const BATCH: usize = 500;
/// How long the cluster may take to recover from a storm, with all daemons on a few cores.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);
/// Listing 20,000 instances more often would add noticeably to the load.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// What a daemon logs when it has taken over.
const TAKEOVER_LINE: &str = "this node is now the master";

struct LargeCluster {
    daemons: VoterCluster,
    client: Client,
    n_nodes: usize,
    n_instances: usize,
    /// The number of takeovers that earlier phases have accounted for.
    n_takeovers: usize,
    figures: Vec<Figure>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let sizes = match read_size("GANTRY_BENCH_NODES")? {
        Some(n_nodes) => vec![n_nodes],
        None if options.quick => vec![10],
        None => vec![30, 100, 300],
    };
    let n_nodes_max = sizes[sizes.len() - 1];
    ensure!(n_nodes_max > VOTERS, "GANTRY_BENCH_NODES must be more than {VOTERS}");
    let n_instances_max =
        read_size("GANTRY_BENCH_INSTANCES")?.unwrap_or(if options.quick { 200 } else { 20_000 });
    let mut figures = Vec::new();
    for n_nodes in sizes {
        let measured = measure(n_nodes, n_instances_max * n_nodes / n_nodes_max);
        figures.extend(measured.with_context(|| format!("with {n_nodes} nodes"))?);
    }
    Ok(figures)
}

fn measure(n_nodes: usize, n_instances: usize) -> anyhow::Result<Vec<Figure>> {
    block_on(async {
        let mut cluster = LargeCluster::start(n_nodes, n_instances).await?;
        cluster.add_instances().await.context("add the instances")?;
        cluster.verify_live("verify --live")?;
        cluster.restart_regular_nodes().await.context("restart the regular nodes")?;
        cluster.kill_master().await.context("kill the master")?;
        // This asks the hypervisors, so it also finds a guest that only the master believes in.
        cluster.verify_live("verify --live afterwards")?;
        Ok(cluster.figures)
    })
}

fn read_size(variable: &str) -> anyhow::Result<Option<usize>> {
    let Some(text) = std::env::var_os(variable) else { return Ok(None) };
    text.to_string_lossy().parse().map(Some).with_context(|| format!("{variable} must be a number"))
}

impl LargeCluster {
    async fn start(n_nodes: usize, n_instances: usize) -> anyhow::Result<Self> {
        let mut daemons = VoterCluster::start(VOTERS).await?;
        let pool = format!("--candidate-pool-size={VOTERS}");
        let backends = ["--enabled-hypervisors=fake", "--enabled-disk-templates=diskless"];
        daemons.run_gantry(MASTER, &["cluster", "modify", &pool, backends[0], backends[1]])?;
        for _ in VOTERS..n_nodes {
            daemons.add_member().await?;
        }
        let client = daemons.connect_to(ENTRY_NODE).await?;
        // The watcher would restart a missing guest, and thereby hide it.
        client.pause_watcher(Some(Millis(24 * 3_600_000))).await?;
        // The founder's election counts as the first takeover.
        Ok(Self { daemons, client, n_nodes, n_instances, n_takeovers: 1, figures: Vec::new() })
    }

    async fn add_instances(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let numbers: Vec<usize> = (0..self.n_instances).collect();
        for batch in numbers.chunks(BATCH) {
            let ops = batch.iter().map(|number| self.create_op(*number));
            time_many_jobs_ms(&self.client, ops.collect::<anyhow::Result<_>>()?).await?;
        }
        self.wait_until_running(self.n_instances).await?;
        let n_per_node = self.n_instances.div_ceil(self.n_nodes);
        self.record_time(&format!("adding {n_per_node} running instances per node"), began);
        self.check_takeovers("adding nodes and instances", 0)
    }

    fn create_op(&self, number: usize) -> anyhow::Result<OpRequest> {
        let small = Some(4);
        Ok(OpRequest::from(InstanceCreate {
            pnode: Some(NodeName::new(self.daemons.name(number % self.n_nodes))?),
            beparams: BackendOverrides {
                maxmem: small,
                minmem: small,
                ..BackendOverrides::default()
            },
            os_type: Some("noop".to_owned()),
            ignore_ipolicy: true,
            ..InstanceCreate::new(instance_name(number)?, DiskTemplate::Diskless)
        }))
    }

    /// Runs `verify --live`, which must find no error.
    fn verify_live(&mut self, label: &str) -> anyhow::Result<()> {
        let began = Instant::now();
        self.daemons.run_gantry(ENTRY_NODE, &["cluster", "verify", "--live"])?;
        self.record_time(label, began);
        self.check_takeovers(label, 0)
    }

    async fn restart_regular_nodes(&mut self) -> anyhow::Result<()> {
        let regular = VOTERS..self.n_nodes;
        let began = Instant::now();
        for number in regular.clone() {
            self.daemons.kill(number)?;
        }
        for number in regular.clone() {
            self.daemons.spawn_daemon(number)?;
        }
        for number in regular {
            self.daemons.wait_until_started(number).await?;
        }
        self.wait_until_running(self.n_instances).await?;
        self.record_time("restart of all regular nodes, until all guests are listed", began);
        self.check_takeovers("restart of all regular nodes", 0)
    }

    async fn kill_master(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        self.daemons.kill(MASTER)?;
        // The client repeats its request until there is a master.
        let mut info = self.client.query_cluster().await?;
        self.record_time("killed master, until another one answers", began);
        while info.unreported_nodes.len() > 1 {
            ensure!(began.elapsed() < RECOVERY_TIMEOUT, "no report: {:?}", info.unreported_nodes);
            tokio::time::sleep(POLL_INTERVAL).await;
            info = self.client.query_cluster().await?;
        }
        let n_on_old_master = self.n_instances.div_ceil(self.n_nodes);
        self.wait_until_running(self.n_instances - n_on_old_master).await?;
        self.record_time("killed master, until all other nodes have reported", began);
        self.daemons.restart(MASTER).await?;
        self.wait_until_running(self.n_instances).await?;
        self.check_takeovers("killed master", 1)
    }

    async fn wait_until_running(&self, n_expected: usize) -> anyhow::Result<()> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            let statuses = self.client.list_column::<String>(Resource::Instance, "status", &[]);
            let n_running = statuses.await?.iter().filter(|status| *status == "running").count();
            if n_running >= n_expected {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "only {n_running} of {n_expected} guests run");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn record_time(&mut self, what: &str, began: Instant) {
        let figure = Figure::without_peer(what, "s", began.elapsed().as_secs_f64());
        self.figures.push(figure.at_size(self.n_nodes, "nodes"));
    }

    /// Fails unless the master has changed `n_expected` times since the last call.
    fn check_takeovers(&mut self, what: &str, n_expected: usize) -> anyhow::Result<()> {
        let mut n_total = 0;
        for voter in 0..VOTERS {
            n_total += read(&self.daemons.log_path(voter))?.matches(TAKEOVER_LINE).count();
        }
        let n_new = n_total.checked_sub(self.n_takeovers).context("no takeover is logged")?;
        self.n_takeovers = n_total;
        ensure!(n_new == n_expected, "{what}: {n_new} master changes instead of {n_expected}");
        let label = format!("{what}, master changes, with {} nodes", self.n_nodes);
        let figure = Figure::without_peer(label, "", n_new as f64);
        self.figures.push(figure.with_budget(Budget::Max(n_expected as f64)));
        Ok(())
    }
}
