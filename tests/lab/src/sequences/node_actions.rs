//! The steps that take a node or a disk away and bring it back.

use fastrand::Rng;

use super::Problem;
use super::actions::Command;
use super::checks::{PLAIN, expect_equal};
use super::run::Run;

impl Run<'_> {
    /// The names of the instances whose primary node is `node`.
    fn list_instances_on(&self, node: &str) -> Result<Vec<String>, Problem> {
        let list = self.query(&format!("instance list {PLAIN} -o name,pnode"))?;
        let rows = list.lines().filter_map(|line| line.split_once(':'));
        Ok(rows.filter(|(_, primary)| *primary == node).map(|(name, _)| name.into()).collect())
    }

    /// Checks that `verify` names an instance exactly while a missing disk keeps it from starting.
    pub(super) fn lose_disk(&mut self, mut rng: Rng) -> Result<(), Problem> {
        let chosen = self
            .chooser(rng.fork())
            .instance(|instance| !instance.is_running && instance.template.ends_with("file"));
        let Some((name, _)) = chosen else { return Ok(()) };
        let (node, devices) = self.activate_disks(&name)?;
        let path = &devices[rng.usize(..devices.len())];
        let elsewhere = format!("{}/lost-disk", self.site.shared_dir());
        self.record(format!("# {path} of {name} disappears for a while"));
        self.site.rename(node, path, &elsewhere)?;
        expect_equal("verify names", &self.list_unhealthy_instances()?, &vec![name.clone()])?;
        let start = self.site.run(&format!("instance startup {name}"));
        if start.succeeded {
            return Err(start.to_string());
        }
        self.site.rename(node, &elsewhere, path)?;
        self.gantry(&format!("instance shutdown {name}"))
    }

    /// Checks that the node can be emptied, or that the plan names a guest and a way out which it
    /// then accepts. Returns the options that it needs.
    pub(super) fn plan_maintenance(&self, node: &str) -> Result<&'static str, Problem> {
        const WAY_OUT: &str = "--stop-instances";
        let plan = self.site.run(&format!("node maintain --plan {node}"));
        if plan.succeeded {
            return Ok("");
        }
        let names_local_guest = self.model.instances.iter().any(|(name, instance)| {
            instance.is_running && instance.has_local_disks() && plan.stderr.contains(name)
        });
        if !(self.site.is_simulated() && names_local_guest && plan.mentions(WAY_OUT)) {
            return Err(plan.to_string());
        }
        self.query(&format!("node maintain --plan {WAY_OUT} {node}")).map(|_| WAY_OUT)
    }

    /// Empties a node, and brings its instances back.
    pub(super) fn maintain(&mut self, node: usize, mut rng: Rng) -> Result<(), Problem> {
        let node = self.site.node_name(node);
        let before = self.list_instances_on(&node)?;
        let options = self.plan_maintenance(&node)?;
        let line = format!("node maintain -f {options} {node}");
        if self.site.is_simulated() && rng.bool() {
            let command =
                Command { is_job: false, is_live: true, ..Command::new(line.clone(), |_| {}) };
            self.run_with_crash(command, rng.usize(1..=3), rng.u64(..))?;
            // The command refuses a node whose new daemon has not reported yet.
            for _ in 0..10 {
                if !self
                    .site
                    .run(&format!("node maintain --plan {node}"))
                    .mentions("does not answer")
                {
                    break;
                }
                self.query("debug delay 1")?;
            }
        }
        // After a crash, it must be enough to repeat the command.
        self.gantry(&line)?;
        let left = self.list_instances_on(&node)?;
        if !left.is_empty() {
            return Err(format!("{left:?} are still on {node}"));
        }
        self.gantry(&format!("node maintain -f --revert {options} {node}"))?;
        let after = self.list_instances_on(&node)?;
        if after == before {
            Ok(())
        } else {
            Err(format!("{after:?} have returned, not {before:?}"))
        }
    }

    /// The recovery must move exactly those instances whose disks another node has.
    pub(super) fn lose_node(&mut self, number: usize) -> Result<(), Problem> {
        // The model does not know how old a replica is.
        for (name, _) in self.model.instances.clone().iter().filter(|(_, one)| one.has_replica) {
            self.gantry(&format!("instance modify -f --replicate-to none {name}"))?;
            self.model.instance(name).has_replica = false;
        }
        let node = self.site.node_name(number);
        let mut stranded = self.list_instances_on(&node)?;
        stranded.retain(|name| self.model.instances[name].has_local_disks());
        self.record(format!("# {node} loses its power"));
        self.site.power_off(number);
        self.gantry(&format!("node modify -f --offline yes {node}"))?;
        // The command fails if it has to leave instances behind.
        let evacuate = format!("node evacuate -f --primary-only {node}");
        self.record(format!("gantry {evacuate}"));
        let outcome = self.site.run(&evacuate);
        let left = self.list_instances_on(&node)?;
        if left != stranded {
            return Err(format!(
                "{left:?} are still on {node}, instead of {stranded:?}: {outcome}"
            ));
        }
        let mut named = self.list_unhealthy_instances()?;
        // Those on DRBD can start, but have lost a replica.
        named.retain(|name| self.model.instances[name].template != "drbd");
        expect_equal("verify names", &named, &stranded)?;

        self.record(format!("# {node} returns"));
        self.site.power_on(number);
        self.gantry(&format!("node modify -f --offline no {node}"))?;
        for (name, instance) in self.model.instances.clone() {
            if instance.template == "drbd" {
                self.gantry(&format!("instance activate-disks --wait-for-sync {name}"))?;
            }
            if instance.is_running && stranded.contains(&name) {
                self.gantry(&format!("instance startup {name}"))?;
            }
        }
        Ok(())
    }
}
