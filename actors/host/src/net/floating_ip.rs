//! A floating IP address, which moves between machines.
//!
//! `ip` adds the address with a lifetime of a few seconds, and the kernel removes it unless it is
//! renewed. A process that dies or hangs therefore leaves no address behind. As in Ganeti, the
//! address is deprecated (`preferred_lft 0`), so that it is not used as a source address. An
//! address without that flag belongs to the machine and is never touched. The caller decides which
//! machine should have the address.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::net::announce::announce;
use crate::{Command, CommandError, CommandRunner};

/// Where iproute2 may be installed.
const IP_PROGRAMS: [&str; 4] = ["/usr/sbin/ip", "/sbin/ip", "/usr/bin/ip", "/bin/ip"];

/// The timeout for `ip`, which normally finishes within a millisecond. A shorter one would fail on
/// an overloaded machine; a longer one would let the address expire while we wait.
const IP_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length of an interface name or address label (`IFNAMSIZ` minus one).
const LABEL_BYTES_MAX: usize = 15;

/// A floating IP address and the interface for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloatingIp {
    /// The IPv4 or IPv6 address.
    pub ip: IpAddr,
    /// The prefix length in bits.
    pub prefix: u8,
    /// The interface to put it on; `None` selects the one that routes to the address.
    pub interface: Option<String>,
}

/// Why the floating IP could not be added or removed.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// iproute2 is missing.
    #[error("{} is missing: install iproute2", IP_PROGRAMS[0])]
    NoProgram,
    /// `ip` failed.
    #[error("{attempted} {ip}")]
    Ip {
        /// The operation that failed.
        attempted: &'static str,
        /// The floating IP.
        ip: IpAddr,
        /// The error of the `ip` command.
        #[source]
        source: CommandError,
    },
    /// The address is one of the machine's permanent addresses.
    #[error(
        "{ip} is one of this machine's own addresses (on {interface}), so it cannot move between \
         machines; choose an unused one"
    )]
    Permanent {
        /// The address.
        ip: IpAddr,
        /// The interface that has the address.
        interface: String,
    },
    /// No interface was configured, and none is in the address's network.
    #[error("no interface of this machine is in the network of {0}: name the interface")]
    NoInterface(IpAddr),
}

/// An assignment of the address to a local interface.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Assignment {
    interface: String,
    prefix: u8,
    /// Whether the address is deprecated, which marks it as floating.
    is_floating: bool,
}

impl FloatingIp {
    /// Adds or renews the address for `lifetime`, and removes it from all other interfaces. Returns
    /// the interface that has it.
    ///
    /// # Errors
    /// [`AddressError::Permanent`] if it is a permanent address of this machine,
    /// [`AddressError::NoInterface`] if no interface fits, or an error from running `ip`.
    pub async fn acquire(
        &self,
        runner: &dyn CommandRunner,
        lifetime: Duration,
    ) -> Result<String, AddressError> {
        let assignments = self.list_floating_assignments(runner).await?;
        let interface = self.select_interface(runner, &assignments).await?;
        for assignment in &assignments {
            if assignment.interface != interface || assignment.prefix != self.prefix {
                self.delete(runner, assignment).await?;
            }
        }
        let address = format!("{}/{}", self.ip, self.prefix);
        let lifetime = lifetime.as_secs().to_string();
        let label = format!("{interface}:0");
        let mut args = vec!["address", "replace", &address, "dev", &interface];
        match self.ip {
            IpAddr::V4(_) if label.len() <= LABEL_BYTES_MAX => args.extend(["label", &label]),
            IpAddr::V4(_) => {}
            // The previous owner may briefly keep the address, and duplicate address detection
            // would then disable ours.
            IpAddr::V6(_) => args.push("nodad"),
        }
        args.extend(["valid_lft", &lifetime, "preferred_lft", "0"]);
        self.run(runner, "put up", &args).await?;
        Ok(interface)
    }

    /// The interface that has the address or should get it, regardless of who adds it.
    ///
    /// # Errors
    /// [`AddressError::NoInterface`] if no interface fits, or an error from running `ip`.
    pub async fn find_interface(&self, runner: &dyn CommandRunner) -> Result<String, AddressError> {
        let assignments = match self.interface {
            Some(_) => Vec::new(),
            None => self.list_assignments(runner).await?,
        };
        self.select_interface(runner, &assignments).await
    }

    async fn select_interface(
        &self,
        runner: &dyn CommandRunner,
        assignments: &[Assignment],
    ) -> Result<String, AddressError> {
        match (&self.interface, assignments.first()) {
            (Some(interface), _) => Ok(interface.clone()),
            (None, Some(assignment)) => Ok(assignment.interface.clone()),
            (None, None) => self.find_route_interface(runner).await,
        }
    }

    /// Tells the neighbours on `interface` that the address is now on this machine.
    ///
    /// # Errors
    /// `NotFound` if the interface does not exist, or the OS error from sending.
    pub fn announce(&self, interface: &str) -> std::io::Result<()> {
        announce(interface, self.ip)
    }

    /// Removes the address from all interfaces. A permanent address is left alone.
    ///
    /// # Errors
    /// [`AddressError::NoProgram`] or [`AddressError::Ip`] if `ip` is missing or fails.
    pub async fn release(&self, runner: &dyn CommandRunner) -> Result<(), AddressError> {
        match self.list_floating_assignments(runner).await {
            Ok(assignments) => {
                for assignment in assignments {
                    self.delete(runner, &assignment).await?;
                }
                Ok(())
            }
            // The address is permanent, so we never added it.
            Err(AddressError::Permanent { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn list_assignments(
        &self,
        runner: &dyn CommandRunner,
    ) -> Result<Vec<Assignment>, AddressError> {
        let single = format!("{}/{}", self.ip, if self.ip.is_ipv6() { 128 } else { 32 });
        let stdout =
            self.run(runner, "look for", &["-o", "address", "show", "to", &single]).await?;
        Ok(stdout.lines().filter_map(|line| parse_assignment(line, self.ip)).collect())
    }

    /// Lists the assignments of the address, and fails if one of them is permanent.
    async fn list_floating_assignments(
        &self,
        runner: &dyn CommandRunner,
    ) -> Result<Vec<Assignment>, AddressError> {
        let assignments = self.list_assignments(runner).await?;
        match assignments.iter().find(|assignment| !assignment.is_floating) {
            Some(own) => {
                Err(AddressError::Permanent { ip: self.ip, interface: own.interface.clone() })
            }
            None => Ok(assignments),
        }
    }

    async fn find_route_interface(
        &self,
        runner: &dyn CommandRunner,
    ) -> Result<String, AddressError> {
        let ip = self.ip.to_string();
        let no_interface = || AddressError::NoInterface(self.ip);
        let stdout = match self.run(runner, "find the route to", &["-o", "route", "get", &ip]).await
        {
            Ok(stdout) => stdout,
            // `ip route get` fails if there is no route.
            Err(AddressError::Ip { source: CommandError::Failed { .. }, .. }) => {
                return Err(no_interface());
            }
            Err(error) => return Err(error),
        };
        parse_direct_interface(&stdout).ok_or_else(no_interface)
    }

    async fn delete(
        &self,
        runner: &dyn CommandRunner,
        assignment: &Assignment,
    ) -> Result<(), AddressError> {
        let address = format!("{}/{}", self.ip, assignment.prefix);
        let args = ["address", "del", &address, "dev", &assignment.interface];
        match self.run(runner, "take down", &args).await {
            Ok(_) => Ok(()),
            // The address may have expired since it was listed.
            Err(error) => {
                if self.list_floating_assignments(runner).await?.contains(assignment) {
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
        args: &[&str],
    ) -> Result<String, AddressError> {
        let command = Command::new(find_ip_program(runner)?).args(args).timeout(IP_TIMEOUT);
        let result = runner.run(command).await;
        let output =
            result.map_err(|source| AddressError::Ip { attempted, ip: self.ip, source })?;
        Ok(output.text())
    }
}

fn find_ip_program(runner: &dyn CommandRunner) -> Result<PathBuf, AddressError> {
    let mut candidates = IP_PROGRAMS.iter().map(Path::new);
    candidates
        .find(|path| runner.has_program(path))
        .map(Path::to_owned)
        .ok_or(AddressError::NoProgram)
}

/// Parses a line of `ip -o address show`: `2: eth0    inet 192.0.2.9/32 scope global deprecated …`.
fn parse_assignment(line: &str, ip: IpAddr) -> Option<Assignment> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let family_index = words.iter().position(|word| matches!(*word, "inet" | "inet6"))?;
    let (address, prefix) = words.get(family_index + 1)?.split_once('/')?;
    let assignment = Assignment {
        interface: (*words.get(1)?).to_owned(),
        prefix: prefix.parse().ok()?,
        is_floating: words.contains(&"deprecated"),
    };
    (address.parse() == Ok(ip)).then_some(assignment)
}

/// The interface in the output of `ip -o route get`, unless the route is local or uses a gateway.
fn parse_direct_interface(route: &str) -> Option<String> {
    let mut words = route.split_whitespace();
    let is_direct = !route.split_whitespace().any(|word| matches!(word, "via" | "local"));
    words.find(|word| *word == "dev")?;
    words.next().filter(|_| is_direct).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ScriptedRunner;

    const LIFETIME: Duration = Duration::from_secs(10);
    const SHOW: &str = "-o address show to 192.0.2.9/32";
    const REPLACE: &str =
        "address replace 192.0.2.9/24 dev eth0 label eth0:0 valid_lft 10 preferred_lft 0";

    fn address(interface: Option<&str>) -> FloatingIp {
        let ip = "192.0.2.9".parse().expect("an address");
        FloatingIp { ip, prefix: 24, interface: interface.map(str::to_owned) }
    }

    /// A runner that answers these `ip` arguments with these outputs.
    fn script(lines: &[(&str, &str)]) -> ScriptedRunner {
        let line = |runner: ScriptedRunner, (args, stdout): &(&str, &str)| {
            runner.expect_output(format!("{} {args}", IP_PROGRAMS[0]), stdout)
        };
        lines.iter().fold(ScriptedRunner::new(), line)
    }

    fn address_line(interface: &str, prefix: u8, mark: &str) -> String {
        format!(
            "2: {interface}    inet 192.0.2.9/{prefix} scope global {mark} {interface}:0\\  x\n"
        )
    }

    // covers: C265
    #[tokio::test]
    async fn address_is_added_to_the_interface_that_routes_to_it() {
        let route =
            ("-o route get 192.0.2.9", "192.0.2.9 dev eth0 src 192.0.2.1 uid 0 \\    cache ");
        let runner = script(&[(SHOW, ""), route, (REPLACE, "")]);
        assert_eq!(address(None).acquire(&runner, LIFETIME).await.expect("put up"), "eth0");
    }

    // covers: C265
    #[tokio::test]
    async fn existing_address_is_only_renewed() {
        let existing = address_line("eth0", 24, "deprecated dynamic");
        let runner = script(&[(SHOW, &existing), (REPLACE, "")]);
        address(Some("eth0")).acquire(&runner, LIFETIME).await.expect("prolonged");
    }

    // covers: P63
    #[tokio::test]
    async fn address_is_removed_from_other_interfaces_and_prefixes() {
        let elsewhere =
            address_line("br0", 24, "deprecated") + &address_line("eth0", 32, "deprecated");
        let lines = [
            (SHOW, elsewhere.as_str()),
            ("address del 192.0.2.9/24 dev br0", ""),
            ("address del 192.0.2.9/32 dev eth0", ""),
            (REPLACE, ""),
        ];
        let runner = script(&lines);
        address(Some("eth0")).acquire(&runner, LIFETIME).await.expect("moved");
    }

    #[tokio::test]
    async fn the_machines_own_address_is_never_touched() {
        let own = address_line("eth0", 24, "");
        let runner = script(&[(SHOW, &own), (SHOW, &own)]);
        let error = address(None).acquire(&runner, LIFETIME).await.expect_err("its own");
        assert!(matches!(error, AddressError::Permanent { .. }), "{error}");
        address(None).release(&runner).await.expect("nothing to take down");
    }

    #[tokio::test]
    async fn releasing_an_absent_address_does_nothing() {
        let runner = script(&[(SHOW, "")]);
        address(None).release(&runner).await.expect("it is not there");
    }

    #[test]
    fn an_address_behind_a_gateway_is_on_no_interface() {
        let route = "192.0.2.9 via 10.0.0.1 dev eth0 src 10.0.0.2 uid 0 \\    cache ";
        assert_eq!(parse_direct_interface(route), None);
        let route = "fd00::9 from :: dev eth1 proto kernel src fd00::1 metric 256 pref medium";
        assert_eq!(parse_direct_interface(route).as_deref(), Some("eth1"));
    }
}
