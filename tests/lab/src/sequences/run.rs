//! Carries out the steps of one sequence.

use fastrand::Rng;

use super::actions::{self, Chooser, Command};
use super::model::Model;
use super::{Failure, Site};
use crate::Output;

/// What is wrong with the cluster.
pub(super) type Problem = String;

pub(super) struct Run<'a> {
    pub(super) site: &'a mut dyn Site,
    pub(super) model: Model,
    /// What was done so far, for the report.
    commands: Vec<String>,
}

impl<'a> Run<'a> {
    pub(super) fn check(site: &'a mut dyn Site, steps: &[u64]) -> Result<(), Failure> {
        let mut run = Self { site, model: Model::default(), commands: Vec::new() };
        let mut n_steps = 0;
        let result = run.set_up().and_then(|()| {
            for seed in steps {
                n_steps += 1;
                run.step(Rng::with_seed(*seed))?;
            }
            run.check_everything_and_remove_it()
        });
        result.map_err(|problem| Failure { n_steps, commands: run.commands, problem })
    }

    fn set_up(&mut self) -> Result<(), Problem> {
        let dir = self.site.shared_dir();
        let script = format!(
            "truncate -s 1M {dir}/netinst.iso
             printf CD001 | dd of={dir}/netinst.iso bs=1 seek=32769 conv=notrunc
             gantry repository add --key-file {dir}/key --keep-last 2 main {dir}/repository
             gantry project add shop"
        );
        self.query(1, &script)?;
        for action in [actions::toggle_iso, actions::toggle_network, actions::create] {
            let command = action(&mut self.chooser(Rng::with_seed(0)));
            self.run_alone(command.expect("it needs no object"))?;
        }
        Ok(())
    }

    pub(super) fn chooser(&self, rng: Rng) -> Chooser<'_> {
        Chooser { rng, model: &self.model, site: self.site }
    }

    fn step(&mut self, mut rng: Rng) -> Result<(), Problem> {
        let n_before = self.commands.len();
        let node = if rng.u8(..4) == 0 { 3 } else { 2 };
        match rng.u8(..100) {
            0..4 => self.maintain(node)?,
            4..8 => self.lose_node(node)?,
            8..25 => self.write(rng.fork())?,
            _ => self.run_random(&mut rng)?,
        }
        let transcript = self.commands[n_before..].join("\n");
        if transcript.is_empty() { Ok(()) } else { self.compare(&transcript) }
    }

    fn run_random(&mut self, rng: &mut Rng) -> Result<(), Problem> {
        let choose =
            |rng: &mut Rng| (0..10).find_map(|_| actions::choose(&mut self.chooser(rng.fork())));
        let Some(command) = choose(rng) else { return Ok(()) };
        let second = choose(rng).filter(|second| command.commutes && second.commutes);
        match second.filter(|second| second.line != command.line) {
            Some(second) => self.run_together([command, second]),
            None if command.is_job && rng.u8(..8) == 0 => {
                self.run_with_crash(command, rng.usize(1..=3), rng.usize(1..4))
            }
            None => self.run_alone(command),
        }
    }

    pub(super) fn record(&mut self, command: String) {
        println!("{command}");
        self.commands.push(command);
    }

    /// Runs a script that must succeed, and returns its output.
    pub(super) fn query(&self, node: usize, script: &str) -> Result<String, Problem> {
        let output = self.site.shell(node).try_run(script);
        if output.succeeded() { Ok(output.text().to_owned()) } else { Err(output.to_string()) }
    }

    /// Records and runs a command of `gantry` that must succeed.
    pub(super) fn gantry(&mut self, line: &str) -> Result<(), Problem> {
        self.record(format!("gantry {line}"));
        self.query(1, &format!("gantry {line}")).map(drop)
    }

    /// Also checks that the command succeeds exactly if its plan is accepted.
    pub(super) fn run_alone(&mut self, command: Command) -> Result<(), Problem> {
        let line = format!("gantry {}", command.line);
        self.record(line.clone());
        let shell = self.site.shell(1);
        let plan = command.is_job.then(|| shell.try_run(&format!("{line} --plan")));
        let output = shell.try_run(&line);
        if let Some(plan) = plan.filter(|plan| plan.succeeded() != output.succeeded()) {
            return Err(format!("the plan and the job disagree:\n{plan}\n{output}"));
        }
        self.judge(command, &output)
    }

    fn run_together(&mut self, commands: [Command; 2]) -> Result<(), Problem> {
        self.record(format!("gantry {} & gantry {}", commands[0].line, commands[1].line));
        for (slot, command) in commands.iter().enumerate() {
            self.start(slot, command)?;
        }
        for (slot, mut command) in commands.into_iter().enumerate() {
            // The other command may have changed the template first.
            command.refusals.extend(["has template", "are not on one node", "instance move"]);
            let output = self.wait(slot);
            self.judge(command, &output)?;
        }
        Ok(())
    }

    /// Kills the daemon of `node` once the command has printed `n_lines` lines or has ended.
    fn run_with_crash(
        &mut self,
        mut command: Command,
        node: usize,
        n_lines: usize,
    ) -> Result<(), Problem> {
        self.record(format!("gantry {}  # the daemon of node {node} crashes", command.line));
        command.line.push_str(" --print-jobid");
        self.start(0, &command)?;
        let file = self.output_file(0);
        let is_due = format!("[ -e {file}.status ] || [ $(wc -l <{file}) -ge {n_lines} ]");
        self.query(1, &format!("until {is_due}; do sleep 0.01; done"))?;
        self.site.crash_daemon(node);
        let output = self.wait(0);
        if command.is_live && !output.succeeded() {
            return Ok(());
        }
        self.judge(command, &output)
    }

    fn output_file(&self, slot: usize) -> String {
        format!("{}/output{slot}", self.site.shared_dir())
    }

    fn start(&self, slot: usize, Command { line, .. }: &Command) -> Result<(), Problem> {
        let file = self.output_file(slot);
        let script = format!(
            "rm -f {file}.status; : >{file}
             {{ set +e; gantry {line}; echo $? >{file}.new; mv {file}.new {file}.status; }} \
             >{file} 2>&1 </dev/null &"
        );
        self.query(1, &script).map(drop)
    }

    fn wait(&self, slot: usize) -> Output {
        let file = self.output_file(slot);
        self.site.shell(1).try_run(&format!(
            "until [ -e {file}.status ]; do sleep 0.01; done; cat {file}; exit $(<{file}.status)"
        ))
    }

    fn judge(&mut self, command: Command, output: &Output) -> Result<(), Problem> {
        if output.succeeded() {
            (command.effect)(&mut self.model);
        } else if command.refusals.iter().any(|refusal| output.error_text().contains(refusal)) {
            println!("    (refused)");
        } else {
            return Err(format!("it had to succeed, but {output}"));
        }
        Ok(())
    }

    /// Writes a word to a disk of a stopped instance, or erases one.
    fn write(&mut self, mut rng: Rng) -> Result<(), Problem> {
        let chosen = self.chooser(rng.fork()).instance(|instance| !instance.is_running);
        let Some((name, instance)) = chosen else { return Ok(()) };
        let index = rng.usize(..instance.disks.len());
        let erased = rng.choice(instance.disks[index].keys().copied()).filter(|_| rng.u8(..4) == 0);
        let offset = erased.unwrap_or_else(|| rng.u64(1..32) << 18);
        let word = erased.map_or_else(|| format!("word{}", rng.u32(..)), |_| String::new());
        self.record(format!("# write \"{word}\" to disk {index} of {name} at byte {offset}"));
        let (node, devices) = self.activate_disks(&name)?;
        let script = format!(
            "{{ printf '{word}'; head -c {} /dev/zero; }} | \
             dd of={} bs=512 seek={} iflag=fullblock conv=notrunc,nocreat,fsync",
            512 - word.len(),
            devices[index],
            offset / 512
        );
        self.query(node, &script)?;
        let disk = &mut self.model.instance(&name).disks[index];
        match erased {
            Some(_) => disk.remove(&offset),
            None => disk.insert(offset, word),
        };
        Ok(())
    }
}
