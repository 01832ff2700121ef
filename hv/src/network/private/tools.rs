//! The programs with which a node sets up private networks.

use gantry_host::{Command, CommandRunner, check_tap_support};
use gantry_wire::ErrorChain;
use serde::de::DeserializeOwned;

use crate::error::HvError;
use crate::network::links::{IP_PROGRAMS, NETWORK_TIMEOUT, find_program};

/// A program, with the places where it may be installed and its Debian package.
#[derive(Clone, Copy)]
pub(super) struct Tool {
    paths: &'static [&'static str],
    package: &'static str,
}

pub(super) const IP: Tool = Tool { paths: &IP_PROGRAMS, package: "iproute2" };
pub(super) const BRIDGE: Tool =
    Tool { paths: &["/usr/sbin/bridge", "/sbin/bridge"], package: "iproute2" };
pub(super) const SS: Tool =
    Tool { paths: &["/usr/bin/ss", "/bin/ss", "/usr/sbin/ss"], package: "iproute2" };
pub(super) const NFT: Tool = Tool { paths: &["/usr/sbin/nft"], package: "nftables" };
pub(super) const DNSMASQ: Tool = Tool { paths: &["/usr/sbin/dnsmasq"], package: "dnsmasq-base" };
pub(super) const IPTABLES_LEGACY_SAVE: Tool =
    Tool { paths: &["/usr/sbin/iptables-legacy-save"], package: "iptables" };

/// Checks that this process could set up private networks.
///
/// # Errors
/// `PrivateNetwork`, which names the missing privilege or all missing packages.
pub fn check_support(runner: &dyn CommandRunner) -> Result<(), HvError> {
    if let Err(error) = check_tap_support() {
        return Err(HvError::PrivateNetwork { reason: ErrorChain(&error).to_string() });
    }
    let missing = [IP, NFT, DNSMASQ].into_iter().filter(|tool| tool.command(runner).is_err());
    let packages = missing.map(|tool| tool.package).collect::<Vec<_>>().join(" ");
    if packages.is_empty() {
        return Ok(());
    }
    Err(HvError::PrivateNetwork {
        reason: format!("programs are missing; run `apt install {packages}`"),
    })
}

impl Tool {
    fn command(self, runner: &dyn CommandRunner) -> Result<Command, HvError> {
        Ok(Command::new(find_program(runner, self.paths, self.package)?).timeout(NETWORK_TIMEOUT))
    }

    /// Runs the program and returns its output. `attempt` follows "could not" in an error.
    pub(super) async fn run(
        self,
        runner: &dyn CommandRunner,
        attempt: &'static str,
        args: &[&str],
    ) -> Result<String, HvError> {
        self.run_with_input(runner, attempt, args, "").await
    }

    pub(super) async fn run_with_input(
        self,
        runner: &dyn CommandRunner,
        attempt: &'static str,
        args: &[&str],
        input: &str,
    ) -> Result<String, HvError> {
        let command = self.command(runner)?.args(args.iter().copied()).input(input);
        match runner.run(command).await {
            Ok(output) => Ok(output.text()),
            Err(source) => Err(HvError::Tool { attempt, source: Box::new(source) }),
        }
    }

    /// Runs the commands of a program of iproute2 in one process.
    pub(super) async fn run_batch(
        self,
        runner: &dyn CommandRunner,
        attempt: &'static str,
        commands: &[String],
    ) -> Result<(), HvError> {
        if !commands.is_empty() {
            let input = commands.join("\n") + "\n";
            self.run_with_input(runner, attempt, &["-batch", "-"], &input).await?;
        }
        Ok(())
    }

    /// Reads a list from a program of iproute2.
    pub(super) async fn list<T: DeserializeOwned>(
        self,
        runner: &dyn CommandRunner,
        args: &[&str],
    ) -> Result<Vec<T>, HvError> {
        let args = [&["-json"], args].concat();
        let output = self.run(runner, "inspect the node's network", &args).await?;
        serde_json::from_str(&output).map_err(|error| HvError::PrivateNetwork {
            reason: format!(
                "the answer of iproute2 to `{}` is not understood: {error}",
                args.join(" ")
            ),
        })
    }
}
