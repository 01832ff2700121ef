//! The serial console of a demo guest: commands for its shell, and the check of its count.

use std::time::Duration;

use gantry_client::Client;
use gantry_daemon::DaemonError;
use gantry_hv::test_guest::TINY_GUEST_UP;
use gantry_model::ids::InstanceUuid;
use tokio::time::Instant;

use super::Printer;
use super::cluster::DemoCluster;
use super::initramfs::PROMPT;

/// How long a guest may take to print what is expected. An emulated Linux boots in five seconds,
/// but needs several times as long on a busy machine.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(90);

/// How long one read waits for output. It only delays the error after [`OUTPUT_TIMEOUT`].
const READ_WAIT: Duration = Duration::from_secs(1);

/// What a guest has printed on one node. The node keeps that even after the guest has left.
pub(super) struct Console {
    client: Client,
    instance: InstanceUuid,
    offset: u64,
    text: String,
}

impl Console {
    pub(super) async fn open(
        cluster: &DemoCluster,
        node: usize,
        name: &str,
    ) -> Result<Self, DaemonError> {
        let client = Client::discover(cluster.state_dir(node), None).await;
        let client = client.map_err(DaemonError::context("connect to a daemon"))?;
        let instance = client.find_instance_uuid(name).await;
        let instance = instance.map_err(DaemonError::context("ask for the instance"))?;
        Ok(Self { client, instance, offset: 0, text: String::new() })
    }

    /// Waits for the boot sector's greeting, and prints it.
    pub(super) async fn show_boot_message(
        &mut self,
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        let find = |text: &str| {
            complete_lines(text).find(|line| line.contains(TINY_GUEST_UP)).map(str::to_owned)
        };
        print(&format!("  {}", self.wait_for("its greeting", find).await?));
        Ok(())
    }

    /// Types a command at the next prompt, and prints its output.
    pub(super) async fn run_in_shell(
        &mut self,
        command: &str,
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        self.start_in_shell(command, print).await?;
        let find = |text: &str| text.split_once(PROMPT).map(|(output, _)| output.to_owned());
        // The first line is the echo of the command.
        for line in complete_lines(&self.wait_for("a prompt", find).await?).skip(1) {
            print(&format!("  {line}"));
        }
        Ok(())
    }

    /// Types a command at the next prompt.
    pub(super) async fn start_in_shell(
        &mut self,
        command: &str,
        print: Printer<'_>,
    ) -> Result<(), DaemonError> {
        self.wait_for("a prompt", |text| text.find(PROMPT)).await?;
        self.text.clear();
        print(&format!("  {PROMPT}{command}"));
        let keys = format!("{command}\n").into_bytes();
        let written = self.client.write_local_console(self.instance, keys).await;
        written.map_err(DaemonError::context("write to the console"))
    }

    async fn wait_for<T>(
        &mut self,
        expected: &str,
        find: impl Fn(&str) -> Option<T>,
    ) -> Result<T, DaemonError> {
        let deadline = Instant::now() + OUTPUT_TIMEOUT;
        let mut is_gone = false;
        loop {
            if let Some(found) = find(&self.text) {
                return Ok(found);
            }
            if is_gone || Instant::now() > deadline {
                let seen = gantry_host::tail(self.text.as_bytes());
                let text = format!("the guest did not print {expected}; its console ends:\n{seen}");
                return Err(DaemonError::Input(text));
            }
            is_gone = self.read(READ_WAIT).await?;
        }
    }

    /// Appends new output to the text. Returns whether the guest is gone from this node.
    async fn read(&mut self, wait: Duration) -> Result<bool, DaemonError> {
        let chunk = self.client.read_local_console(self.instance, self.offset, wait).await;
        let chunk = chunk.map_err(DaemonError::context("read the console"))?;
        self.offset = chunk.offset + chunk.bytes.len() as u64;
        self.text.push_str(&String::from_utf8_lossy(&chunk.bytes));
        Ok(chunk.closed)
    }
}

/// Follows a guest that prints `TICK 1`, `TICK 2` and so on, and fails if it skips or restarts.
pub(super) struct Counter {
    console: Console,
    /// How many numbers have been returned.
    n_seen: usize,
}

impl Counter {
    pub(super) fn new(console: Console) -> Self {
        Self { console, n_seen: 0 }
    }

    /// Waits for at least `n_more` new numbers, and returns all that are new.
    pub(super) async fn wait_for_more(&mut self, n_more: usize) -> Result<Vec<u64>, DaemonError> {
        let n_wanted = self.n_seen + n_more;
        let has_enough = |text: &str| (parse_ticks(text).len() >= n_wanted).then_some(());
        self.console.wait_for("its next number", has_enough).await?;
        let numbers = parse_ticks(&self.console.text);
        check_count(&numbers)?;
        let new = numbers[self.n_seen..].to_vec();
        self.n_seen = numbers.len();
        Ok(new)
    }

    /// Continues on the guest's new node. Returns all numbers that it printed on the old one.
    pub(super) async fn follow_to(&mut self, mut next: Console) -> Result<Vec<u64>, DaemonError> {
        self.console.read(Duration::ZERO).await?;
        let numbers = parse_ticks(&self.console.text);
        self.n_seen = numbers.len();
        // The guest may have moved in the middle of a line.
        next.text = std::mem::take(&mut self.console.text);
        self.console = next;
        Ok(numbers)
    }
}

fn complete_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(str::trim)
}

fn parse_ticks(text: &str) -> Vec<u64> {
    complete_lines(text).filter_map(|line| line.strip_prefix("TICK ")?.parse().ok()).collect()
}

fn check_count(numbers: &[u64]) -> Result<(), DaemonError> {
    match numbers.windows(2).find(|pair| pair[0].checked_add(1) != Some(pair[1])) {
        Some(pair) => {
            Err(DaemonError::Input(format!("the guest counted {} after {}", pair[1], pair[0])))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_lines_with_a_number_count() {
        assert_eq!(parse_ticks("# echo TICK $i\r\nTICK 9\r\nTICK 10\r\nTICK 1"), [9, 10]);
    }

    #[test]
    fn a_gap_or_a_restart_fails_the_demo() {
        assert!(check_count(&[1, 2, 3]).is_ok());
        assert!(check_count(&[1, 2, 4]).is_err());
        assert!(check_count(&[1, 2, 1]).is_err());
    }
}
