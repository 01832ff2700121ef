//! Node parameters, which Ganeti calls `ndparams`. See "NODE PARAMETERS" in ganeti(7).

use serde_json::{Value, json};

use super::StreamCount;
use super::policy::Ratio;
use crate::fence_agent::{AgentName, AgentOptions};
use crate::fencing::{RebootTimeout, ShutdownPolicy};
use crate::lease::WatchdogTimeout;
use crate::params::{InheritedValue, inherited_params};

inherited_params! {
    /// The parameters of a node.
    NodeParams, NodeOverrides {
        /// The speed of its CPUs, relative to those of the other nodes.
        cpu_speed "cpu_speed": Ratio = Ratio(1_000);
        /// Whether each disk on LVM gets whole physical volumes.
        exclusive_storage "exclusive_storage": bool = false;
        /// The host name or IP address of its management controller or PDU.
        fence_address "fence_address": String = String::new();
        /// The fence agent that controls its power. It takes precedence over `oob_program`.
        fence_agent "fence_agent": AgentName = AgentName::default();
        /// Further parameters of the fence agent.
        fence_options "fence_options": AgentOptions = AgentOptions::default();
        /// Its outlets on a PDU, separated by commas.
        fence_plug "fence_plug": String = String::new();
        /// The user name that the fence agent logs in with.
        fence_user "fence_user": String = String::new();
        /// The path of the program that controls its power. `!` disables an inherited one.
        oob_program "oob_program": String = String::new();
        /// Whether it uses Open vSwitch.
        ovs "ovs": bool = false;
        /// The interface that connects the switch to the network.
        ovs_link "ovs_link": String = String::new();
        /// The name of the switch.
        ovs_name "ovs_name": String = "switch1".to_owned();
        /// How many of its guests migrate away at the same time.
        parallel_migrations "parallel_migrations": u16 = 4;
        /// How long the master waits for it after an announced shutdown, before it fences it.
        reboot_timeout "reboot_timeout": RebootTimeout = RebootTimeout::DEFAULT;
        /// What happens to its guests when its machine shuts down.
        shutdown_policy "shutdown_policy": ShutdownPolicy = ShutdownPolicy::Stop;
        /// Its I/O capacity, in the unit of an instance's `spindle_use`.
        spindle_count "spindle_count": u64 = 1;
        /// The port of its ssh server. Only scripts use it.
        ssh_port "ssh_port": u16 = 22;
        /// The MiB per second of bulk data that it sends, and that it receives; 0 for no limit.
        transfer_bandwidth "transfer_bandwidth": u64 = 0;
        /// How many connections carry a disk or a guest's memory that it sends.
        transfer_streams "transfer_streams": StreamCount = StreamCount::DEFAULT;
        /// Whether it holds a lease that its watchdog enforces. Only a group can set this.
        watchdog "watchdog": bool = false;
        /// The timeout of its watchdog, and the length of its lease.
        watchdog_timeout "watchdog_timeout": WatchdogTimeout = WatchdogTimeout::DEFAULT;
    }
}

/// The parameters that only the cluster and node groups can set.
pub const CLUSTER_NODE_PARAMETERS: [&str; 3] =
    ["exclusive_storage", "watchdog", "watchdog_timeout"];

/// The cluster's node parameters have a setting that only a node group may have.
#[derive(Debug, thiserror::Error)]
#[error("watchdog and watchdog_timeout are set per node group; use `gnt-group modify`")]
pub struct GroupOnlyError;

impl NodeOverrides {
    /// Checks that these can be the parameters of the whole cluster.
    ///
    /// # Errors
    /// [`GroupOnlyError`] if they change how watchdogs are used.
    pub fn check_for_cluster(&self) -> Result<(), GroupOnlyError> {
        let params = self.filled();
        if params.watchdog || params.watchdog_timeout != WatchdogTimeout::DEFAULT {
            return Err(GroupOnlyError);
        }
        Ok(())
    }

    /// The timeout of the watchdogs in a group with these parameters, if it uses them.
    #[must_use]
    pub fn enabled_watchdog(&self) -> Option<WatchdogTimeout> {
        let timeout = self.watchdog_timeout.unwrap_or(WatchdogTimeout::DEFAULT);
        (self.watchdog == Some(true)).then_some(timeout)
    }
}

impl InheritedValue for Ratio {
    const EXPECTED: &'static str = "a number with at most three decimals";

    fn parse(text: &str) -> Option<Self> {
        Self::parse_decimal(text)
    }

    fn to_text(&self) -> String {
        self.to_string()
    }

    fn to_json(&self) -> Value {
        if self.0.is_multiple_of(1_000) { json!(self.0 / 1_000) } else { json!(f64::from(*self)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::disks::DISK_PARAMETERS;
    use crate::params::InheritedOverrides;

    // covers: P12 P15
    #[test]
    fn every_default_is_a_value_that_its_parameter_accepts() {
        let disk_specs = DISK_PARAMETERS.iter().flat_map(|(_, specs)| *specs);
        for spec in NodeParams::SPECS.iter().chain(disk_specs) {
            let default = (spec.default)();
            assert_eq!((spec.normalize)(&default), Some(default), "{}", spec.name);
        }
    }

    // covers: P12
    #[test]
    fn values_are_read_and_shown_with_their_types() {
        let mut overrides = NodeOverrides::default();
        for (name, text, value) in [
            ("ssh_port", "2222", json!(2222)),
            ("ovs", "yes", json!(true)),
            ("cpu_speed", "1.50", json!(1.5)),
            ("oob_program", "/bin/oob", json!("/bin/oob")),
        ] {
            overrides.set(name, text).expect(name);
            assert_eq!(overrides.to_json()[name], value);
        }
        for (name, bad) in [
            ("ssh_port", "x"),
            ("ssh_port", "0"),
            ("ssh_port", "65536"),
            ("ovs", "maybe"),
            ("cpu_speed", "-1"),
        ] {
            assert!(overrides.set(name, bad).is_err(), "{name}");
        }
    }

    #[test]
    fn an_unknown_parameter_cannot_be_decoded() {
        let decoded = serde_json::from_value::<NodeOverrides>(json!({ "colour": "red" }));
        assert!(decoded.expect_err("unknown").to_string().contains("colour"));
    }
}
