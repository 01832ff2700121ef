//! Finds lost writes in the console output of `hv/guest/writer.S`.

use std::collections::BTreeSet;

use crate::shell::{Output, Shell, poll};

/// What the guest has reported so far. A console repeats its history after each reconnect.
#[derive(Debug, Default)]
pub struct WriteLog {
    last_acknowledged: u64,
    current_boot: u64,
    checked_boots: BTreeSet<u64>,
    errors: BTreeSet<String>,
    n_fenced_guests: usize,
}

impl WriteLog {
    /// Takes the next complete line.
    ///
    /// # Panics
    /// If the line shows that an acknowledged block is missing or damaged.
    pub fn record(&mut self, line: &str) {
        if line.starts_with("LOST") {
            self.errors.insert(line.to_owned());
            assert!(self.errors.len() <= self.n_fenced_guests, "the guest reports {line}");
        }
        let Some((word, number)) = line.trim().rsplit_once(' ') else { return };
        let Ok(number) = number.parse() else { return };
        match word {
            "ACK" => self.last_acknowledged = self.last_acknowledged.max(number),
            // A reset can interrupt a line.
            _ if word.ends_with("BOOT") => self.current_boot = number,
            "FOUND" if self.checked_boots.insert(self.current_boot) => {
                let expected = self.last_acknowledged;
                assert!(number >= expected, "the disk ends at block {number} of {expected}");
            }
            _ => {}
        }
    }

    /// Lets the next boot lack the blocks that were acknowledged after `block`.
    pub fn accept_loss_after(&mut self, block: u64) {
        self.last_acknowledged = self.last_acknowledged.min(block);
    }

    /// Lets one more guest report an error: a console also shows the earlier guests of its node. A
    /// guest stops after an error, so an error of the running guest is still noticed.
    pub fn accept_error_of_fenced_guest(&mut self) {
        self.n_fenced_guests += 1;
    }

    /// The number of the last block whose write has returned.
    pub fn last_acknowledged(&self) -> u64 {
        self.last_acknowledged
    }

    /// How many boots have found all blocks.
    pub fn n_boots(&self) -> usize {
        self.checked_boots.len()
    }
}

/// Follows the writes of `web1`.
#[derive(Default)]
pub struct Writer(pub WriteLog);

impl Writer {
    /// Waits until the guest has acknowledged another write.
    ///
    /// # Panics
    /// If it has lost one, or does not write.
    #[track_caller]
    pub fn assert_continues(&mut self, master: &Shell) {
        self.read_console(master);
        let before = self.0.last_acknowledged();
        let last = poll(|| self.read_console(master), |last| *last > before);
        assert!(last > before, "the guest writes nothing after block {before}");
    }

    /// Reads what the guest has printed, and returns the last write that it has acknowledged.
    pub fn read_console(&mut self, master: &Shell) -> u64 {
        let console: Output = master.run("timeout 3 gantry instance console web1 || true");
        // The last line may be incomplete.
        let complete = console.text().rsplit_once('\n').map_or("", |(lines, _)| lines);
        complete.lines().for_each(|line| self.0.record(line));
        self.0.last_acknowledged()
    }

    /// Restarts the guest, which then reads all its blocks back.
    #[track_caller]
    pub fn assert_nothing_is_lost(&mut self, master: &Shell) {
        self.assert_continues(master);
        master.run("gantry instance reboot --shutdown-timeout 0 web1");
        self.assert_boots(master);
    }

    /// Waits until the guest has booted once more, and has found all its blocks.
    #[track_caller]
    pub fn assert_boots(&mut self, master: &Shell) {
        let n_boots = self.0.n_boots();
        let count_boots = || {
            self.read_console(master);
            self.0.n_boots()
        };
        assert!(poll(count_boots, |now| *now > n_boots) > n_boots, "it does not boot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replay(lines: &str) -> WriteLog {
        let mut log = WriteLog::default();
        lines.split(", ").for_each(|line| log.record(line));
        log
    }

    #[test]
    #[should_panic(expected = "block 8 of 9")]
    fn a_boot_from_an_older_disk_is_a_loss() {
        replay("BOOT 1, FOUND 0, ACK 9, ACK 1BOOT 2, FOUND 8");
    }

    #[test]
    fn repeated_and_truncated_lines_are_no_loss() {
        let log = replay("BOOT 1, FOUND 0, ACK 19, BOOT 1, FOUND 0, BOOT 2, FOUND 1 was cut");
        assert_eq!((log.last_acknowledged(), log.n_boots()), (19, 1));
    }
}
