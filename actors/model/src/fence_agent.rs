//! The settings of a fence agent, one of the programs of ClusterLabs that switch the power of a
//! machine through IPMI, Redfish or a PDU. See the manual page of an agent, such as
//! fence_ipmilan(8), under "STDIN PARAMETERS".

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::NodeParams;
use crate::params::{InheritedValue, PrivateParams};

/// Where distributions install the agents.
const AGENTS_DIR: &str = "/usr/sbin";

/// The parameters of agents that are credentials. Nodes know how to keep exactly these off the
/// command lines of the tools that agents call.
pub const FENCE_SECRET_NAMES: [&str; 3] = ["community", "password", "snmp_priv_passwd"];

/// The other parameters that `fence_options` must not contain.
const RESERVED_OPTIONS: [&str; 13] = [
    // Gantry sets these, some under a newer name.
    "action",
    "ip",
    "ipaddr",
    "login",
    "plug",
    "port",
    "username",
    // These are credentials, or write them to a file.
    "debug",
    "debug_file",
    "hexadecimal_kg",
    "passwd",
    // With these, "off" would not prove that a machine is off.
    "missing_as_off",
    "plug_separator",
];

/// Everything that is needed to call the agent of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FenceAgent {
    /// The absolute path of the agent.
    pub program: String,
    /// The agent's parameters, except for the action and the credentials.
    pub options: BTreeMap<String, String>,
    /// The credentials. They are sealed except on their way to the node that runs the agent.
    pub secrets: PrivateParams,
}

impl FenceAgent {
    /// The agent that these node parameters describe, if they name one.
    #[must_use]
    pub fn from_parameters(params: NodeParams, secrets: PrivateParams) -> Option<Self> {
        let program = params.fence_agent.path()?;
        let mut options = params.fence_options.0;
        let common = [
            ("ip", params.fence_address),
            ("plug", params.fence_plug),
            ("username", params.fence_user),
        ];
        for (name, value) in common {
            if !value.is_empty() {
                options.insert(name.to_owned(), value);
            }
        }
        Some(Self { program, options, secrets })
    }
}

/// The node parameter `fence_agent`. It is empty or `!` for none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AgentName(String);

impl AgentName {
    /// The absolute path of the agent, if there is one.
    #[must_use]
    pub fn path(&self) -> Option<String> {
        match self.0.as_str() {
            "" | "!" => None,
            path if path.starts_with('/') => Some(path.to_owned()),
            name => Some(format!("{AGENTS_DIR}/{name}")),
        }
    }
}

impl InheritedValue for AgentName {
    const EXPECTED: &'static str = "a name such as fence_ipmilan, an absolute path, or ! for none";

    fn parse(text: &str) -> Option<Self> {
        let is_name = text.starts_with("fence_") && is_identifier(text);
        let is_valid = is_name || text.starts_with('/') || ["", "!"].contains(&text);
        <String as InheritedValue>::parse(text).filter(|_| is_valid).map(Self)
    }

    fn to_text(&self) -> String {
        self.0.clone()
    }
}

/// The node parameter `fence_options`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AgentOptions(BTreeMap<String, String>);

impl InheritedValue for AgentOptions {
    const EXPECTED: &'static str = "a list of NAME=VALUE, separated by spaces, without the action, \
        address, plug, user, credentials, debug_file, missing_as_off and plug_separator";

    fn parse(text: &str) -> Option<Self> {
        let mut options = BTreeMap::new();
        for pair in <String as InheritedValue>::parse(text)?.split_whitespace() {
            let (name, value) = pair.split_once('=')?;
            let is_reserved =
                RESERVED_OPTIONS.contains(&name) || FENCE_SECRET_NAMES.contains(&name);
            if is_reserved || !is_identifier(name) {
                return None;
            }
            options.insert(name.to_owned(), value.to_owned());
        }
        Some(Self(options))
    }

    fn to_text(&self) -> String {
        let pairs: Vec<_> = self.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
        pairs.join(" ")
    }
}

fn is_identifier(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    !text.is_empty() && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_cannot_hold_credentials_or_weaken_the_proof() {
        let parsed = AgentOptions::parse("lanplus=1  cipher=3").expect("valid");
        assert_eq!(parsed.to_text(), "cipher=3 lanplus=1");
        for text in ["password=x", "action=on", "missing_as_off=1", "missing-as-off=1", "lanplus"] {
            assert_eq!(AgentOptions::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_bare_name_must_be_that_of_an_agent() {
        let path = |text| AgentName::parse(text).map(|name| name.path());
        assert_eq!(path("fence_redfish"), Some(Some("/usr/sbin/fence_redfish".to_owned())));
        assert_eq!(path("!"), Some(None));
        assert_eq!(path("reboot"), None);
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;

    /// A line break would let an option set the agent's action.
    #[test]
    fn accepted_options_round_trip_and_have_no_line_break() {
        const PIECES: [&str; 8] = ["a", "a=", "=", " ", "\n", "\r", "\u{85}", "action"];
        bolero::check!().for_each(|bytes: &[u8]| {
            let text: String = bytes.iter().map(|byte| PIECES[usize::from(*byte) % 8]).collect();
            let Some(options) = AgentOptions::parse(&text) else { return };
            assert!(!options.to_text().contains(char::is_control));
            assert_eq!(AgentOptions::parse(&options.to_text()), Some(options));
        });
    }
}
