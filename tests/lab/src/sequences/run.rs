//! Carries out the steps of one sequence.

use fastrand::Rng;

use super::actions::{self, Chooser, Command};
use super::model::Model;
use super::{Failure, Outcome, Problem, Site};

const ISO_SIGNATURE_OFFSET: u64 = 32_769;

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
        self.query(&format!(
            "repository add --key-file {dir}/key --keep-last 2 main {dir}/repository"
        ))?;
        self.query("project add shop")?;
        let iso = format!("{dir}/netinst.iso");
        self.site.write_sector(1, &iso, (1 << 20) - 512, "")?;
        self.site.write_sector(1, &iso, ISO_SIGNATURE_OFFSET, "CD001")?;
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
            0..4 => self.maintain(node, rng.fork())?,
            4..8 => self.lose_node(node)?,
            8..10 => self.lose_disk(rng.fork())?,
            10..27 => self.write(rng.fork())?,
            27..33 => self.change_and_undo(rng.fork())?,
            _ => self.run_random(&mut rng)?,
        }
        let transcript = self.commands[n_before..].join("\n");
        if transcript.is_empty() { Ok(()) } else { self.compare(&transcript) }
    }

    fn run_random(&mut self, rng: &mut Rng) -> Result<(), Problem> {
        let choose =
            |rng: &mut Rng| (0..10).find_map(|_| actions::choose(&mut self.chooser(rng.fork())));
        let Some(command) = choose(rng) else { return Ok(()) };
        let second = choose(rng).filter(|second| second.line != command.line);
        let wants_race = rng.u8(..3) == 0;
        match second {
            Some(second) if command.commutes && second.commutes => {
                // The other command may have changed the template first.
                let refusals =
                    ["has template", "are not on one node", "instance move", "does not allow"];
                self.run_together([command, second], &refusals)
            }
            // Either may take away what the other needs, but a failure must change nothing.
            Some(second) if wants_race && command.can_race(&second, &self.model) => {
                self.run_together([command, second], &[""])
            }
            _ if command.is_job && command.preparations.is_empty() && rng.u8(..8) == 0 => {
                self.run_with_crash(command, rng.usize(1..=3), rng.u64(..))
            }
            _ => self.run_alone(command),
        }
    }

    pub(super) fn record(&mut self, command: String) {
        println!("{command}");
        self.commands.push(command);
    }

    /// Runs a command of `gantry` that must succeed, and returns its output.
    pub(super) fn query(&self, line: &str) -> Result<String, Problem> {
        let outcome = self.site.run(line);
        if outcome.succeeded { Ok(outcome.stdout.trim().into()) } else { Err(outcome.to_string()) }
    }

    /// Like [`Self::query`], and records the command.
    pub(super) fn gantry(&mut self, line: &str) -> Result<(), Problem> {
        self.record(format!("gantry {line}"));
        self.query(line).map(drop)
    }

    /// Also checks that the command succeeds exactly if its plan is accepted.
    pub(super) fn run_alone(&mut self, command: Command) -> Result<(), Problem> {
        for line in &command.preparations {
            self.record(format!("gantry {line}"));
            let outcome = self.site.run(line);
            if !outcome.succeeded {
                return self.judge(command, &outcome);
            }
        }
        let line = &command.line;
        self.record(format!("gantry {line}"));
        let plan = command.is_job.then(|| self.site.run(&format!("{line} --plan")));
        let outcome = self.site.run(line);
        if let Some(plan) = plan.filter(|plan| plan.succeeded != outcome.succeeded) {
            return Err(format!("the plan and the job disagree:\n{plan}\n{outcome}"));
        }
        self.judge(command, &outcome)
    }

    fn run_together(
        &mut self,
        commands: [Command; 2],
        refusals: &[&'static str],
    ) -> Result<(), Problem> {
        self.record(format!("gantry {} & gantry {}", commands[0].line, commands[1].line));
        for (slot, command) in commands.iter().enumerate() {
            self.site.start(slot, &command.line);
        }
        for (slot, mut command) in commands.into_iter().enumerate() {
            command.refusals.extend(refusals);
            let outcome = self.site.wait(slot);
            self.judge(command, &outcome)?;
        }
        Ok(())
    }

    /// Kills the daemon of `node` at a moment that `seed` selects.
    pub(super) fn run_with_crash(
        &mut self,
        command: Command,
        node: usize,
        seed: u64,
    ) -> Result<(), Problem> {
        self.record(format!("gantry {}  # the daemon of node {node} crashes", command.line));
        let option = if command.is_job { "--print-jobid" } else { "" };
        self.site.start(0, &format!("{} {option}", command.line));
        self.site.wait_for_crash_point(node, seed);
        self.site.crash_daemon(node);
        let outcome = self.site.wait(0);
        if command.is_live && !outcome.succeeded {
            return Ok(());
        }
        self.judge(command, &outcome)
    }

    fn judge(&mut self, command: Command, outcome: &Outcome) -> Result<(), Problem> {
        if outcome.succeeded {
            (command.effect)(&mut self.model);
        } else if command.refusals.iter().any(|refusal| outcome.mentions(refusal)) {
            println!("    (refused)");
        } else {
            return Err(format!("it had to succeed, but {outcome}"));
        }
        Ok(())
    }

    /// Writes a word to a disk, or erases one. QEMU would not see that, so its guest is stopped.
    fn write(&mut self, mut rng: Rng) -> Result<(), Problem> {
        let is_simulated = self.site.is_simulated();
        let chosen =
            self.chooser(rng.fork()).instance(|instance| is_simulated || !instance.is_running);
        let Some((name, instance)) = chosen else { return Ok(()) };
        let index = rng.usize(..instance.disks.len());
        let erased = rng.choice(instance.disks[index].keys().copied()).filter(|_| rng.u8(..4) == 0);
        let offset = erased.unwrap_or_else(|| rng.u64(1..32) * (self.site.disk_mib() << 15));
        let word = erased.map_or_else(|| format!("word{}", rng.u32(..)), |_| String::new());
        self.record(format!("# write \"{word}\" to disk {index} of {name} at byte {offset}"));
        let (node, devices) = self.activate_disks(&name)?;
        self.site.write_sector(node, &devices[index], offset, &word)?;
        let disk = &mut self.model.instance(&name).disks[index];
        match erased {
            Some(_) => disk.remove(&offset),
            None => disk.insert(offset, word),
        };
        Ok(())
    }
}
