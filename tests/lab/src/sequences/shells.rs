//! Reaches a real cluster through shells on its nodes.

use super::site::{Access, Outcome, Problem, needs_gantrys_dialect};
use crate::Shell;

/// A cluster with a shell on each node. That provides [`Access`].
pub trait Shells {
    /// A shell on a node, numbered from 1. On node 1, `gantry` reaches the cluster.
    fn shell(&self, node: usize) -> &Shell;

    /// See [`Access::shared_dir`].
    fn directory(&self) -> String;
}

fn query(shell: &Shell, script: &str) -> Result<String, Problem> {
    let output = shell.try_run(script);
    if output.succeeded() { Ok(output.text().to_owned()) } else { Err(output.to_string()) }
}

fn to_script(line: &str) -> String {
    let variable = if needs_gantrys_dialect(line) { "GANTRY_DIALECT=gantry " } else { "" };
    format!("{variable}gantry {line}")
}

fn output_file(site: &impl Shells, slot: usize) -> String {
    format!("{}/output{slot}", site.directory())
}

impl<S: Shells> Access for S {
    fn shared_dir(&self) -> String {
        self.directory()
    }

    fn run(&self, line: &str) -> Outcome {
        self.shell(1).try_run(&to_script(line)).into_outcome(line)
    }

    fn start(&self, slot: usize, line: &str) {
        let file = output_file(self, slot);
        let command = to_script(line);
        let script = format!(
            "rm -f {file}.status; : >{file}
             {{ set +e; {command}; echo $? >{file}.new; mv {file}.new {file}.status; }} \
             >{file} 2>&1 </dev/null &"
        );
        query(self.shell(1), &script).expect("it starts");
    }

    fn wait(&self, slot: usize) -> Outcome {
        let file = output_file(self, slot);
        let script = format!(
            "until [ -e {file}.status ]; do sleep 0.01; done; cat {file}; exit $(<{file}.status)"
        );
        self.shell(1).try_run(&script).into_outcome("...")
    }

    /// Waits until the command has printed up to three lines.
    fn wait_for_crash_point(&self, _node: usize, seed: u64) {
        let file = output_file(self, 0);
        let is_due = format!("[ -e {file}.status ] || [ $(wc -l <{file}) -gt {} ]", seed % 3);
        query(self.shell(1), &format!("until {is_due}; do sleep 0.01; done")).expect("it waits");
    }

    fn write_sector(
        &self,
        node: usize,
        path: &str,
        offset: u64,
        word: &str,
    ) -> Result<(), Problem> {
        let script = format!(
            "{{ printf '{word}'; head -c {} /dev/zero; }} | \
             dd of={path} bs=512 seek={offset} oflag=seek_bytes iflag=fullblock conv=notrunc,fsync",
            512 - word.len(),
        );
        query(self.shell(node), &script).map(drop)
    }

    fn read_nonzero_bytes(&self, node: usize, path: &str) -> Result<Vec<(u64, u8)>, Problem> {
        // `cmp` fails in any case, because the disk ends first.
        let script = format!(
            "dd if={path} bs=1M iflag=direct | {{ cmp -l - /dev/zero || true; }} | sed -n 1,9999p"
        );
        // Each line has a position from 1, and a value in octal.
        let parse = |line: &str| {
            let mut fields = line.split_whitespace();
            let position: u64 = fields.next()?.parse().ok()?;
            Some((position - 1, u8::from_str_radix(fields.next()?, 8).ok()?))
        };
        let lines = query(self.shell(node), &script)?;
        lines.lines().map(|line| parse(line).ok_or_else(|| format!("cmp: {line}"))).collect()
    }

    fn rename(&self, node: usize, from: &str, to: &str) -> Result<(), Problem> {
        query(self.shell(node), &format!("mv {from} {to}")).map(drop)
    }
}
