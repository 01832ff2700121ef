//! The step that changes an instance and undoes that, so that the model stays as it is.

use fastrand::Rng;

use super::Problem;
use super::run::Run;

impl Run<'_> {
    pub(super) fn change_and_undo(&mut self, mut rng: Rng) -> Result<(), Problem> {
        let Some((name, instance)) = self.chooser(rng.fork()).instance(|_| true) else {
            return Ok(());
        };
        let is_stopped = !instance.is_running;
        let last = instance.disks.len() - 1;
        let changes = [
            (true, format!("instance delete --yes --shutdown-timeout 0 {name}")),
            (instance.is_running, format!("instance shutdown --timeout 0 {name}")),
            (is_stopped, format!("instance rename {name} renamed.test")),
            (
                is_stopped && instance.network.is_some(),
                format!("instance set --yes --net 0:remove {name}"),
            ),
            (
                is_stopped && last > 0 && !instance.has_snapshot_of(last),
                format!("instance set --yes --disk {last}:remove {name}"),
            ),
            (
                is_stopped,
                format!("instance set --yes --disk add:size={}M {name}", self.site.disk_mib()),
            ),
        ];
        let possible = changes.into_iter().filter(|(is_possible, _)| *is_possible);
        let (_, line) = rng.choice(Vec::from_iter(possible)).expect("one is always possible");
        self.record(format!("gantry {line}"));
        let output = self.query(&format!("{line} --print-jobid"))?;
        let job = output.lines().find_map(|line| line.parse::<u64>().ok());
        let job = job.ok_or_else(|| format!("no job in {output:?}"))?;
        self.gantry(&format!("undo --yes {job}"))?;
        if !line.contains("--disk add") {
            return Ok(());
        }
        let bin = self.query("bin list --no-headers -o id,what")?;
        let disk = bin.lines().find_map(|line| line.split_once(" disk "));
        let (id, _) = disk.ok_or_else(|| format!("the new disk is not in the bin: {bin:?}"))?;
        self.gantry(&format!("bin purge --yes {id}"))
    }
}
