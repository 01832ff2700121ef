//! The master IP options of `cluster init` and `cluster modify`.

use gantry_framework::options::Choice;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::number::whole_number;
use gantry_model::config::MasterIpChoice;
use gantry_model::params::is_interface;

/// Options for setting up the master IP. Each command has its own option for the address.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct MasterIpArgs {
    /// Network interface for the master IP; the default is the interface with a route to this
    /// address
    #[arg(long, value_name = "NETDEV", value_parser = parse_interface)]
    pub(crate) master_netdev: Option<String>,
    /// Prefix length of the master IP; the default is 32, or 128 for IPv6
    #[arg(long, value_name = "BITS",
        value_parser = whole_number::<u8>(0, 128, "a whole number from 1 to 32, or 128 with IPv6"))]
    pub(crate) master_netmask: Option<u8>,
    /// Let your own script `scripts/master-ip-setup` in /etc/gantry or /etc/ganeti set up the
    /// master IP
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    pub(crate) use_external_mip_script: Option<Choice>,
}

fn parse_interface(text: &str) -> Result<String, ParseError> {
    if is_interface(text) {
        Ok(text.to_owned())
    } else {
        Err(ParseError::new("interface", text, "the name of a network interface"))
    }
}

/// Parses an IP address or `none` for clap.
pub(crate) fn parse_master_ip(text: &str) -> Result<MasterIpChoice, ParseError> {
    text.parse().map_err(|_| ParseError::new("address", text, "an IP address, or none"))
}
