//! Generates the nftables script for the NICs of a node.
//!
//! The fixed chains are in the `.nft` files. They find a NIC through hashed maps and sets, so the
//! cost of a packet does not depend on the number of NICs. Only typed values are formatted.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;

use gantry_hv::kvm::tap_name;
use gantry_model::config::firewall::{Action, AntiSpoof, Direction, Protocol, Rule};
use gantry_model::config::{Nic, PacketFilter, Vlans};
use gantry_model::ids::NodeUuid;

/// The families of the tables for bridged and for routed NICs.
pub(super) const FAMILIES: [&str; 2] = ["bridge", "inet"];

/// The name of a node's tables. It differs between daemons on one machine, such as a demo.
pub(super) fn table_name(node: NodeUuid) -> String {
    format!("gantry_{}", &node.0.simple().to_string()[..8])
}

/// The firewall rules of all guests on a node.
#[derive(Debug)]
pub struct Ruleset {
    /// Input for `nft -f` that replaces the node's tables, and touches no others.
    pub script: String,
    /// Identifies the rules. `None` if no NIC is filtered; the script then only removes the tables.
    pub version: Option<String>,
}

impl Ruleset {
    /// Generates the rules for NICs whose parameters and rules are filled in.
    #[must_use]
    pub fn new<'a>(node: NodeUuid, nics: impl IntoIterator<Item = &'a Nic>) -> Self {
        let mut nics: Vec<&Nic> = nics.into_iter().filter(|nic| nic.firewall.filters()).collect();
        nics.sort_by_key(|nic| nic.uuid);
        let mut bridge = Table::new(include_str!("bridge.nft"));
        let mut inet = Table::new(include_str!("inet.nft"));
        for nic in &nics {
            if nic.nicparams.mode.and_then(|mode| mode.features().filter)
                == Some(PacketFilter::Inet)
            {
                inet.add_nic(nic);
            } else {
                bridge.add_nic(nic);
                if nic.firewall.checks_source() && !is_trunk(nic) {
                    bridge.add_element("untagged", format!("\"{}\"", tap_name(nic)));
                }
                inet.add_element("ports", format!("\"{}\"", tap_name(nic)));
            }
        }

        let mut hasher = DefaultHasher::new();
        for table in [&bridge, &inet] {
            table.chains.hash(&mut hasher);
            table.elements.hash(&mut hasher);
        }
        let version = (!nics.is_empty()).then(|| format!("{:016x}", hasher.finish()));

        let mut script = String::new();
        for (family, table) in FAMILIES.into_iter().zip([bridge, inet]) {
            let name = format!("{family} {}", table_name(node));
            // Only a table that exists can be deleted.
            script += &format!("table {name}\ndelete table {name}\n");
            if let Some(version) = &version {
                script += &table.into_script(&name, version);
            }
        }
        Self { script, version }
    }
}

/// The content of one table.
struct Table<'a> {
    chains: String,
    /// By the name of the set or map.
    elements: BTreeMap<&'static str, Vec<String>>,
    /// The number of each rule list's chains, which NICs with the same rules share.
    rule_lists: HashMap<&'a [Rule], usize>,
}

impl<'a> Table<'a> {
    fn new(family_chains: &str) -> Self {
        let chains = [include_str!("antispoof.nft"), family_chains].concat();
        Self { chains, elements: BTreeMap::new(), rule_lists: HashMap::new() }
    }

    fn add_element(&mut self, set: &'static str, element: String) {
        self.elements.entry(set).or_default().push(element);
    }

    fn add_chain(&mut self, name: &str, rules: &[String]) {
        self.chains += &format!("  chain {name} {{\n    {}\n  }}\n", rules.join("\n    "));
    }

    fn add_nic(&mut self, nic: &'a Nic) {
        let tap = tap_name(nic);
        if nic.firewall.checks_source() {
            self.add_antispoof(&tap, nic);
        }
        if let Some(rules) = &nic.firewall.rules {
            let number = self.add_rule_list(rules);
            self.add_element("rules_out", format!("\"{tap}\" : goto out_{number}"));
            self.add_element("rules_in", format!("\"{tap}\" : goto in_{number}"));
        }
    }

    fn add_antispoof(&mut self, tap: &str, nic: &Nic) {
        let mac = nic.mac;
        self.add_element("macs", format!("\"{tap}\" . {mac}"));
        if nic.firewall.antispoof != Some(AntiSpoof::Ip) {
            self.add_element("antispoof", format!("\"{tap}\" : goto check_mac"));
            return;
        }
        self.add_element("antispoof", format!("\"{tap}\" : goto check_ip"));
        let mut targets = Vec::new();
        for address in nic.addresses().chain([IpAddr::V6(nic.link_local_address())]) {
            let set = if address.is_ipv4() { "ipv4" } else { "ipv6" };
            self.add_element(set, format!("\"{tap}\" . {address}"));
            if let IpAddr::V6(address) = address {
                // The target of neighbour discovery, for which nftables 1.0.6 has no name.
                targets.push(format!("@th,64,128 {:#x} accept", address.to_bits()));
            }
        }
        targets.push("drop".to_owned());
        self.add_chain(&format!("targets_{tap}"), &targets);
        self.add_element("targets", format!("\"{tap}\" : goto targets_{tap}"));
    }

    /// Adds the chains for a list of rules unless they exist, and returns their number.
    fn add_rule_list(&mut self, rules: &'a [Rule]) -> usize {
        if let Some(number) = self.rule_lists.get(rules) {
            return *number;
        }
        let number = self.rule_lists.len();
        self.rule_lists.insert(rules, number);
        // These chains turn on connection tracking, which anti-spoofing alone does not need.
        if number == 0 {
            self.chains += include_str!("rules.nft");
        }
        for direction in [Direction::Out, Direction::In] {
            let (name, default) = match direction {
                Direction::Out => ("out", "accept"),
                Direction::In => ("in", "drop"),
            };
            let mut lines = vec![format!("jump always_{name}")];
            lines.extend(rules.iter().filter(|rule| rule.direction == direction).map(format_rule));
            lines.push(default.to_owned());
            self.add_chain(&format!("{name}_{number}"), &lines);
        }
        number
    }

    fn into_script(mut self, name: &str, version: &str) -> String {
        self.add_chain("version", &[format!("counter comment \"{version}\"")]);
        let mut script = format!("table {name} {{\n{}}}\n", self.chains);
        // The elements come last, because they refer to the chains.
        for (set, elements) in &self.elements {
            script += &format!("add element {name} {set} {{ {} }}\n", elements.join(", "));
        }
        script
    }
}

fn is_trunk(nic: &Nic) -> bool {
    let vlans = nic.nicparams.vlan.as_ref().and_then(|text| text.parse::<Vlans>().ok());
    vlans.is_some_and(|vlans| !vlans.tagged.is_empty())
}

fn format_rule(rule: &Rule) -> String {
    let mut words = Vec::new();
    if let Some(peer) = rule.peer {
        let family = if peer.is_ipv4() { "ip" } else { "ip6" };
        let side = if rule.direction == Direction::In { "saddr" } else { "daddr" };
        words.push(format!("{family} {side} {peer}"));
    }
    // Protocols are numbers, because their names depend on /etc/protocols.
    words.extend(rule.protocol.map(|protocol| match protocol {
        Protocol::Tcp => "meta l4proto 6".to_owned(),
        Protocol::Udp => "meta l4proto 17".to_owned(),
        Protocol::Icmp => "meta l4proto { 1, 58 }".to_owned(),
        Protocol::Number(number) => format!("meta l4proto {number}"),
    }));
    words.extend(rule.ports.map(|ports| format!("th dport {ports}")));
    words.push(match rule.action {
        Action::Accept => "accept".to_owned(),
        Action::Drop => "drop".to_owned(),
    });
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use gantry_host::{Command, CommandRunner as _, RealRunner};
    use serde_json::{Value, json};
    use uuid::Uuid;

    use super::*;

    const NODE: NodeUuid = NodeUuid(Uuid::nil());

    fn nic(number: u8, mode: &str, firewall: Value) -> Nic {
        let nic = json!({
            "uuid": Uuid::from_bytes([number; 16]).to_string(),
            "mac": format!("aa:00:00:00:00:{number:02x}"),
            "ip": format!("192.0.2.{number}"),
            "nicparams": { "mode": mode },
            "firewall": firewall,
        });
        serde_json::from_value(nic).expect("valid")
    }

    #[test]
    fn without_filtered_nics_there_are_no_tables() {
        let ruleset = Ruleset::new(NODE, &[nic(1, "bridged", json!({ "antispoof": "off" }))]);
        assert_eq!(ruleset.version, None);
        assert!(!ruleset.script.contains("chain"), "{}", ruleset.script);
    }

    #[test]
    fn anti_spoofing_alone_needs_no_connection_tracking() {
        let ruleset = Ruleset::new(NODE, &[nic(1, "bridged", json!({ "antispoof": "ip" }))]);
        assert!(ruleset.script.contains(r#""tap010101010101" . fe80::a800:ff:fe00:1"#));
        assert!(!ruleset.script.contains("ct state"), "{}", ruleset.script);
    }

    #[test]
    fn only_a_trunk_may_send_vlan_tags() {
        for (vlan, may_tag) in [("", false), ("100", false), (":100", true), (".10:100", true)] {
            let mut nic = nic(1, "bridged", json!({ "antispoof": "mac" }));
            nic.nicparams.vlan = Some(vlan.to_owned());
            let script = Ruleset::new(NODE, [&nic]).script;
            assert_eq!(script.contains("untagged { \"tap"), !may_tag, "{vlan:?}");
        }
    }

    #[test]
    fn the_version_depends_on_the_rules_and_not_on_the_order_of_the_nics() {
        let with_rule = |number, rule: &str| nic(number, "bridged", json!({ "rules": [rule] }));
        let version = |nics: [Nic; 2]| Ruleset::new(NODE, &nics).version;
        let first = version([with_rule(1, "in:accept"), with_rule(2, "out:drop")]);
        assert_eq!(first, version([with_rule(2, "out:drop"), with_rule(1, "in:accept")]));
        assert_ne!(first, version([with_rule(1, "in:accept"), with_rule(2, "in:drop")]));
    }

    /// The bridged NICs have no rules, because not every kernel tracks connections on bridges.
    #[tokio::test]
    #[ignore = "needs root and nftables"]
    async fn nftables_accepts_every_kind_of_rule() {
        let rules = [
            "in:accept,proto=tcp,port=22,peer=192.0.2.0/24",
            "in:drop,proto=udp,port=1-65535,peer=::/0",
            "in:accept,proto=icmp,peer=2001:db8::1",
            "out:accept,proto=58,peer=0.0.0.0/0",
            "out:drop",
        ];
        let nics = [
            nic(1, "bridged", json!({ "antispoof": "ip" })),
            nic(2, "bridged", json!({ "antispoof": "mac" })),
            nic(3, "routed", json!({ "antispoof": "ip", "rules": rules })),
            nic(4, "routed", json!({ "rules": [] })),
        ];
        let mut file = tempfile::NamedTempFile::new().expect("created");
        file.write_all(Ruleset::new(NODE, &nics).script.as_bytes()).expect("written");
        let command = Command::new("/usr/bin/unshare").args(["--net", "/usr/sbin/nft", "-f"]);
        RealRunner.run(command.arg(file.path())).await.expect("loaded");
    }
}
