//! An address that goes from machine to machine: this one has it, or has not.
//!
//! It is put on an interface by `ip` for some seconds at a time, and the kernel takes it off when
//! nobody prolongs it, so a program that dies or hangs leaves none behind. It is marked as not to
//! be used for what this machine sends (`preferred_lft 0`), as in Ganeti: an address without that
//! mark is the machine's own and never touched. Deliberately absent: who is to have it.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::net::announce::announce;
use crate::{Command, CommandError, CommandRunner};

/// Places of iproute2.
const IP_PROGRAMS: [&str; 4] = ["/usr/sbin/ip", "/sbin/ip", "/usr/bin/ip", "/bin/ip"];

/// How long `ip` may take. It asks the kernel, which answers within a millisecond; lower gives up
/// on a machine that is buried under work, higher keeps an address that is not prolonged.
const IP_TIME_MAX: Duration = Duration::from_secs(5);

/// Longest name of an interface, the label of an address included (`IFNAMSIZ` less one).
const LABEL_BYTES_MAX: usize = 15;

/// The address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovingAddress {
    /// The address.
    pub ip: IpAddr,
    /// Length of its prefix.
    pub prefix: u8,
    /// The interface that is to have it; nothing for the one through which it is reached.
    pub interface: Option<String>,
}

/// Why this machine cannot have the address, or still has it.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// iproute2 is missing.
    #[error("{} is missing: install iproute2", IP_PROGRAMS[0])]
    NoProgram,
    /// `ip` failed.
    #[error("{attempted} {ip}")]
    Ip {
        /// What.
        attempted: &'static str,
        /// The ip concerned.
        ip: IpAddr,
        /// What it said.
        #[source]
        source: CommandError,
    },
    /// It is not one that moves.
    #[error(
        "{ip} is one of this machine's own addresses (on {interface}), so it cannot move between \
         machines; choose an unused one"
    )]
    Own {
        /// The address.
        ip: IpAddr,
        /// What has it.
        interface: String,
    },
    /// No interface was named, and none is in its network.
    #[error("no interface of this machine is in the network of {0}: name the interface")]
    NoInterface(IpAddr),
}

/// Where an address was found.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Found {
    interface: String,
    prefix: u8,
    /// Marked as one that moves.
    moves: bool,
}

impl MovingAddress {
    /// Puts it on its interface for `term` from now on, and takes it off any other one; gives the
    /// interface. Done again, it prolongs that.
    ///
    /// # Errors
    /// When it is this machine's own, no interface fits, or `ip` fails.
    pub async fn hold(
        &self,
        runner: &dyn CommandRunner,
        term: Duration,
    ) -> Result<String, AddressError> {
        let found = self.find(runner).await?;
        let interface = self.chosen(runner, &found).await?;
        let is_it = |found: &&Found| found.interface == interface && found.prefix == self.prefix;
        for elsewhere in found.iter().filter(|found| !is_it(found)) {
            self.delete(runner, elsewhere).await?;
        }
        let address = format!("{}/{}", self.ip, self.prefix);
        let term = term.as_secs().to_string();
        let label = format!("{interface}:0");
        let mut words = vec!["address", "replace", &address, "dev", &interface];
        match self.ip {
            IpAddr::V4(_) if label.len() <= LABEL_BYTES_MAX => words.extend(["label", &label]),
            IpAddr::V4(_) => {}
            // Whoever had it may have it for a moment yet; the kernel would not use it at all.
            IpAddr::V6(_) => words.push("nodad"),
        }
        words.extend(["valid_lft", &term, "preferred_lft", "0"]);
        self.run(runner, "put up", &words).await?;
        Ok(interface)
    }

    /// The interface that has it or is to have it, whoever puts it up.
    ///
    /// # Errors
    /// When none fits, or `ip` fails.
    pub async fn interface(&self, runner: &dyn CommandRunner) -> Result<String, AddressError> {
        let found = match self.interface {
            Some(_) => Vec::new(),
            None => self.look(runner).await?,
        };
        self.chosen(runner, &found).await
    }

    async fn chosen(
        &self,
        runner: &dyn CommandRunner,
        found: &[Found],
    ) -> Result<String, AddressError> {
        match (&self.interface, found.first()) {
            (Some(interface), _) => Ok(interface.clone()),
            (None, Some(found)) => Ok(found.interface.clone()),
            (None, None) => self.reached_through(runner).await,
        }
    }

    /// Tells the neighbours that it is here now.
    ///
    /// # Errors
    /// What the system says.
    pub fn announce(&self, interface: &str) -> std::io::Result<()> {
        announce(interface, self.ip)
    }

    /// Takes it off whatever interface has it.
    ///
    /// # Errors
    /// When `ip` fails.
    pub async fn release(&self, runner: &dyn CommandRunner) -> Result<(), AddressError> {
        match self.find(runner).await {
            Ok(found) => {
                for found in found {
                    self.delete(runner, &found).await?;
                }
                Ok(())
            }
            // It was never put up.
            Err(AddressError::Own { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn look(&self, runner: &dyn CommandRunner) -> Result<Vec<Found>, AddressError> {
        let single = format!("{}/{}", self.ip, if self.ip.is_ipv6() { 128 } else { 32 });
        let said = self.run(runner, "look for", &["-o", "address", "show", "to", &single]).await?;
        Ok(said.lines().filter_map(|line| found_in(line, self.ip)).collect())
    }

    /// Where it is as one that moves.
    async fn find(&self, runner: &dyn CommandRunner) -> Result<Vec<Found>, AddressError> {
        let found = self.look(runner).await?;
        match found.iter().find(|found| !found.moves) {
            Some(own) => Err(AddressError::Own { ip: self.ip, interface: own.interface.clone() }),
            None => Ok(found),
        }
    }

    async fn reached_through(&self, runner: &dyn CommandRunner) -> Result<String, AddressError> {
        let ip = self.ip.to_string();
        let none = || AddressError::NoInterface(self.ip);
        let said = match self.run(runner, "find the route to", &["-o", "route", "get", &ip]).await {
            Ok(said) => said,
            // The kernel's way to say that there is none.
            Err(AddressError::Ip { source: CommandError::Failed { .. }, .. }) => {
                return Err(none());
            }
            Err(error) => return Err(error),
        };
        direct_interface(&said).ok_or_else(none)
    }

    async fn delete(&self, runner: &dyn CommandRunner, found: &Found) -> Result<(), AddressError> {
        let address = format!("{}/{}", self.ip, found.prefix);
        let words = ["address", "del", &address, "dev", &found.interface];
        match self.run(runner, "take down", &words).await {
            Ok(_) => Ok(()),
            // Its time may have run out between the look and this.
            Err(error) => {
                if self.find(runner).await?.contains(found) {
                    Err(error)
                } else {
                    Ok(())
                }
            }
        }
    }

    async fn run(
        &self,
        runner: &dyn CommandRunner,
        attempted: &'static str,
        words: &[&str],
    ) -> Result<String, AddressError> {
        let command = Command::new(program(runner)?).args(words).timeout(IP_TIME_MAX);
        let ran = runner.run(command).await;
        let output = ran.map_err(|source| AddressError::Ip { attempted, ip: self.ip, source })?;
        Ok(output.text())
    }
}

fn program(runner: &dyn CommandRunner) -> Result<PathBuf, AddressError> {
    let mut places = IP_PROGRAMS.iter().map(Path::new);
    places.find(|path| runner.has_program(path)).map(Path::to_owned).ok_or(AddressError::NoProgram)
}

/// A line of `ip -o address show`: `2: eth0    inet 192.0.2.9/32 scope global deprecated …`.
fn found_in(line: &str, ip: IpAddr) -> Option<Found> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let at = words.iter().position(|word| matches!(*word, "inet" | "inet6"))?;
    let (address, prefix) = words.get(at + 1)?.split_once('/')?;
    let found = Found {
        interface: (*words.get(1)?).to_owned(),
        prefix: prefix.parse().ok()?,
        moves: words.contains(&"deprecated"),
    };
    (address.parse() == Ok(ip)).then_some(found)
}

/// The interface in what `ip -o route get` says, if there is nobody between.
fn direct_interface(said: &str) -> Option<String> {
    let mut words = said.split_whitespace();
    let is_direct = !said.split_whitespace().any(|word| matches!(word, "via" | "local"));
    words.find(|word| *word == "dev")?;
    words.next().filter(|_| is_direct).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ScriptedRunner;

    const TERM: Duration = Duration::from_secs(10);
    const SHOW: &str = "-o address show to 192.0.2.9/32";
    const PUT: &str =
        "address replace 192.0.2.9/24 dev eth0 label eth0:0 valid_lft 10 preferred_lft 0";

    fn address(interface: Option<&str>) -> MovingAddress {
        let ip = "192.0.2.9".parse().expect("an address");
        MovingAddress { ip, prefix: 24, interface: interface.map(str::to_owned) }
    }

    /// Answers of `ip` to these words.
    fn script(lines: &[(&str, &str)]) -> ScriptedRunner {
        let line = |runner: ScriptedRunner, (words, says): &(&str, &str)| {
            runner.prints(format!("{} {words}", IP_PROGRAMS[0]), says)
        };
        lines.iter().fold(ScriptedRunner::new(), line)
    }

    fn shown(interface: &str, prefix: u8, mark: &str) -> String {
        format!(
            "2: {interface}    inet 192.0.2.9/{prefix} scope global {mark} {interface}:0\\  x\n"
        )
    }

    // covers: C265
    #[tokio::test]
    async fn it_is_put_on_the_interface_through_which_it_is_reached() {
        let way = ("-o route get 192.0.2.9", "192.0.2.9 dev eth0 src 192.0.2.1 uid 0 \\    cache ");
        let runner = script(&[(SHOW, ""), way, (PUT, "")]);
        assert_eq!(address(None).hold(&runner, TERM).await.expect("put up"), "eth0");
    }

    // covers: C265
    #[tokio::test]
    async fn what_is_there_is_prolonged_and_nothing_else() {
        let there = shown("eth0", 24, "deprecated dynamic");
        let runner = script(&[(SHOW, &there), (PUT, "")]);
        address(Some("eth0")).hold(&runner, TERM).await.expect("prolonged");
    }

    // covers: P63
    #[tokio::test]
    async fn it_leaves_another_interface_and_another_prefix() {
        let elsewhere = shown("br0", 24, "deprecated") + &shown("eth0", 32, "deprecated");
        let lines = [
            (SHOW, elsewhere.as_str()),
            ("address del 192.0.2.9/24 dev br0", ""),
            ("address del 192.0.2.9/32 dev eth0", ""),
            (PUT, ""),
        ];
        let runner = script(&lines);
        address(Some("eth0")).hold(&runner, TERM).await.expect("moved");
    }

    #[tokio::test]
    async fn the_machines_own_address_is_never_touched() {
        let own = shown("eth0", 24, "");
        let runner = script(&[(SHOW, &own), (SHOW, &own)]);
        let refused = address(None).hold(&runner, TERM).await.expect_err("its own");
        assert!(matches!(refused, AddressError::Own { .. }), "{refused}");
        address(None).release(&runner).await.expect("nothing to take down");
    }

    #[tokio::test]
    async fn nothing_is_taken_down_where_it_is_not() {
        let runner = script(&[(SHOW, "")]);
        address(None).release(&runner).await.expect("it is not there");
    }

    #[test]
    fn an_address_behind_a_gateway_is_on_no_interface() {
        let said = "192.0.2.9 via 10.0.0.1 dev eth0 src 10.0.0.2 uid 0 \\    cache ";
        assert_eq!(direct_interface(said), None);
        let said = "fd00::9 from :: dev eth1 proto kernel src fd00::1 metric 256 pref medium";
        assert_eq!(direct_interface(said).as_deref(), Some("eth1"));
    }
}
