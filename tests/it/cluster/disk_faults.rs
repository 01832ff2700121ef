//! Injects a failure before and after each effect of a disk operation: a daemon crash, a power
//! loss, or a failure of the replication link while the guest writes.
//!
//! The job may fail, but no write may be lost, nothing may be left behind, and the documented
//! commands must bring the instance back with identical replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use gantry_host::HookAction;
use gantry_model::opcodes::{InstanceReplaceDisks, JobStatus, OpCode, ReplaceMode};
use gantry_runtime::simulate;
use gantry_storage::fake::{FakeLink, FakeStore};
use gantry_tests::{CrashPlan, MachineNumber, SimCluster, ops, simulate_guest_writes};

use super::shard;

/// The master is also the target node of operations that need one.
const MASTER: MachineNumber = MachineNumber(1);
const PRIMARY: MachineNumber = MachineNumber(2);
const SECONDARY: MachineNumber = MachineNumber(3);

/// How long DRBD takes to notice a failed link on a replica that nobody writes to.
const LINK_FAILURE_DELAY: Duration = Duration::from_secs(10);

/// An operation under test, and the operations that prepare it.
struct Case {
    before: Vec<OpCode>,
    op: OpCode,
}

fn create_single() -> OpCode {
    ops::create("web1", PRIMARY).into()
}

fn create_mirrored() -> OpCode {
    ops::mirrored(ops::create("web1", PRIMARY), SECONDARY).into()
}

fn stop() -> OpCode {
    ops::shutdown("web1").into()
}

async fn set_links(disks: &FakeStore, link: FakeLink) {
    for disk in disks.disks().await.expect("an in-memory fake") {
        disks.set_link(disk.disk, link).await.expect("an in-memory fake");
    }
}

impl Case {
    async fn set_up(&self) -> SimCluster {
        let cluster = SimCluster::with_pool(11, 3, 1).await;
        for op in &self.before {
            cluster.client().run_ok(op.clone()).await;
        }
        cluster
    }

    fn submit(&self, cluster: &SimCluster) -> tokio::task::JoinHandle<JobStatus> {
        let client = cluster.client();
        let op = self.op.clone();
        tokio::task::spawn_local(async move { client.submit_and_wait(op).await.status })
    }

    /// The indexes of those failpoints of a machine that surround an effect.
    fn find_effect_failpoints(&self, victim: MachineNumber) -> Vec<usize> {
        let points = simulate(async {
            let cluster = self.set_up().await;
            cluster.arm(CrashPlan { victim, at: None, victim_runs_effects: false });
            cluster.client().run_ok(self.op.clone()).await;
            cluster.disarm().0
        });
        let effects: Vec<_> =
            (0..points.len()).filter(|at| points[*at].contains("Effect")).collect();
        assert!(effects.len() >= 2, "{points:?}");
        effects
    }

    async fn crash(&self, victim: MachineNumber, at: usize, loses_power: bool) {
        let mut cluster = self.set_up().await;
        cluster.arm(CrashPlan { victim, at: Some(at), victim_runs_effects: false });
        let job = self.submit(&cluster);
        cluster.wait_until("the victim crashes", |cluster| cluster.is_down(victim)).await;
        let context = format!("{victim:?}, power {loses_power}: {:?}", cluster.disarm().0.last());
        if loses_power {
            cluster.lose_power(victim, None).await;
        }
        cluster.restart(victim).await;
        let status = job.await.expect("no panic");
        assert!(loses_power || status == JobStatus::Success, "{context}: {status:?}");
        assert_repairable(&cluster, &context).await;
    }

    /// From effect number `at` on, the guest writes at every effect, and no write crosses the link.
    async fn cut_link(&self, at: usize) {
        let cluster = self.set_up().await;
        let guests = cluster.guests().clone();
        let disks = cluster.disks().clone();
        let n_effects = AtomicUsize::new(0);
        let hook = Arc::new(move || {
            let step = async {
                if n_effects.fetch_add(1, Ordering::Relaxed) == at {
                    set_links(&disks, FakeLink::Failing).await;
                }
                simulate_guest_writes(&guests, &disks).await;
            };
            tokio::task::unconstrained(step).now_or_never().expect("in-memory fakes never block");
            HookAction::Continue
        });
        let disk_hook = hook.clone();
        cluster.guests().injector().set_crash_hook(Some(Arc::new(move |_, _| hook())));
        cluster.disks().injector().set_crash_hook(Some(Arc::new(move |_, _| disk_hook())));
        let job = self.submit(&cluster);
        for link in [FakeLink::Cut, FakeLink::Up] {
            tokio::time::sleep(LINK_FAILURE_DELAY).await;
            simulate_guest_writes(cluster.guests(), cluster.disks()).await;
            set_links(cluster.disks(), link).await;
        }
        job.await.expect("no panic");
        assert_repairable(&cluster, &format!("link cut at effect {at}")).await;
    }

    fn fail_at_every_effect(&self) {
        for victim in [MASTER, PRIMARY, SECONDARY] {
            let effects = self.find_effect_failpoints(victim);
            if victim == MASTER {
                for at in shard::select(0..effects.len()) {
                    simulate(self.cut_link(at));
                }
            }
            for at in shard::select(effects) {
                simulate(self.crash(victim, at, false));
                simulate(self.crash(victim, at, true));
            }
        }
    }
}

async fn assert_repairable(cluster: &SimCluster, context: &str) {
    cluster.wait_until_idle().await;
    let mut problems = cluster.repair_instances().await;
    if cluster.state().instances.values().any(|instance| instance.secondary.is_some()) {
        let end = cluster.client().submit_and_wait(ops::resync("web1")).await;
        problems.extend(end.fault.map(|fault| fault.one_line()));
    }
    problems.extend(cluster.check_invariants().await);
    assert!(problems.is_empty(), "{context}:\n{}", problems.join("\n"));
}

fn replace(mode: ReplaceMode) -> InstanceReplaceDisks {
    ops::replace_disks("web1", mode, MASTER)
}

macro_rules! cases {
    ($($name:ident: [$($before:expr),*] $op:expr;)*) => {$(
        #[test]
        fn $name() {
            Case { before: vec![$($before),*], op: $op.into() }.fail_at_every_effect();
        }
    )*};
}

cases! {
    create: [] create_mirrored();
    migrate: [create_mirrored()] ops::migrate("web1");
    failover: [create_mirrored()] ops::failover("web1");
    grow: [create_mirrored()] ops::grow("web1");
    replace_on_primary: [create_mirrored()] replace(ReplaceMode::OnPrimary);
    replace_on_secondary: [create_mirrored()] replace(ReplaceMode::OnSecondary);
    replace_the_node: [create_mirrored()] replace(ReplaceMode::NewSecondary);
    replace_the_node_with_early_release: [create_mirrored()]
        InstanceReplaceDisks { early_release: true, ..replace(ReplaceMode::NewSecondary) };
    convert_to_mirrored: [create_single(), stop()] ops::convert("web1", Some(SECONDARY));
    convert_to_single: [create_mirrored(), stop()] ops::convert("web1", None);
    move_to_another_node: [create_single()] ops::move_to("web1", SECONDARY);
}

/// The secondary replica still looks up to date for some seconds after the guest has stopped.
#[test]
fn the_last_writes_of_a_stopped_guest_are_not_lost() {
    for op in [OpCode::from(ops::failover("web1")), replace(ReplaceMode::OnPrimary).into()] {
        simulate(async {
            let cluster = Case { before: vec![create_mirrored()], op: op.clone() }.set_up().await;
            set_links(cluster.disks(), FakeLink::Failing).await;
            simulate_guest_writes(cluster.guests(), cluster.disks()).await;
            cluster.client().run_ok(stop()).await;
            assert_eq!(cluster.client().submit_and_wait(op).await.status, JobStatus::Error);
            set_links(cluster.disks(), FakeLink::Up).await;
            assert_repairable(&cluster, "a stopped guest").await;
        });
    }
}
