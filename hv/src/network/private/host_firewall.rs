//! Finds the rules of other programs that drop the packets of private networks.
//!
//! A packet must pass every table, so Gantry's own cannot override them. It does not change them
//! either, because their owners would undo that. This only reads which chains end by dropping, and
//! whether any rule on the way names the bridges.

use std::collections::BTreeSet;

use gantry_host::CommandRunner;
use gantry_model::config::private_network::{BRIDGE_PREFIX, VXLAN_PORT};
use gantry_model::verify::{Code, Problem};

use super::rules::TABLE_PREFIX;
use super::tools::{IPTABLES_LEGACY_SAVE, NFT};
use crate::error::HvError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hook {
    Input,
    Forward,
}

/// A table that sees IPv4 packets.
#[derive(Debug, Default)]
struct Table {
    /// As nftables names it, such as `inet filter`; empty for the old iptables.
    name: String,
    chains: Vec<Chain>,
}

#[derive(Debug, Default)]
struct Chain {
    name: String,
    hook: Option<Hook>,
    drops_by_default: bool,
    rules: Vec<String>,
}

/// The program that manages a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    Ufw,
    Firewalld,
    Docker,
    Iptables,
    Nftables,
}

/// Parses the output of `nft list ruleset`, which includes the rules of `iptables-nft`.
fn parse_nft(text: &str) -> Vec<Table> {
    let mut tables: Vec<Table> = Vec::new();
    let mut is_in_chain = false;
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("table ") {
            tables.push(Table { name: name.trim_end_matches(" {").to_owned(), chains: Vec::new() });
        }
        let Some(table) = tables.last_mut() else { continue };
        if let Some(name) = line.strip_prefix("\tchain ") {
            table
                .chains
                .push(Chain { name: name.trim_end_matches(" {").to_owned(), ..Chain::default() });
            is_in_chain = true;
        } else if line == "\t}" {
            is_in_chain = false;
        } else if let Some(chain) = table.chains.last_mut().filter(|_| is_in_chain) {
            match line.trim().strip_prefix("type filter hook ") {
                Some(rest) => {
                    chain.hook = parse_hook(rest.split(' ').next().unwrap_or_default());
                    chain.drops_by_default = rest.contains("policy drop");
                }
                None => chain.rules.push(line.trim().to_owned()),
            }
        }
    }
    tables.retain(|table| {
        let (family, name) = table.name.split_once(' ').unwrap_or_default();
        ["ip", "inet"].contains(&family) && !name.starts_with(TABLE_PREFIX)
    });
    tables
}

/// Parses the output of `iptables-save -t filter`.
fn parse_iptables(text: &str) -> Table {
    let mut table = Table::default();
    for line in text.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["-A", name, ref rule @ ..] => {
                let chain = table.chains.iter_mut().find(|chain| chain.name == name);
                chain.into_iter().for_each(|chain| chain.rules.push(rule.join(" ")));
            }
            [name, policy, ..] if name.starts_with(':') => table.chains.push(Chain {
                name: name[1..].to_owned(),
                hook: parse_hook(&name[1..].to_lowercase()),
                drops_by_default: policy == "DROP",
                rules: Vec::new(),
            }),
            _ => {}
        }
    }
    table
}

fn parse_hook(name: &str) -> Option<Hook> {
    match name {
        "input" => Some(Hook::Input),
        "forward" => Some(Hook::Forward),
        _ => None,
    }
}

impl Chain {
    /// Whether a packet that matches no rule is dropped.
    fn is_closed(&self) -> bool {
        let is_counter = |word: &&str| {
            ["counter", "packets", "bytes", "-j"].contains(word) || word.parse::<u64>().is_ok()
        };
        let verdict =
            self.rules.last().and_then(|rule| rule.split(' ').find(|word| !is_counter(word)));
        self.drops_by_default
            || verdict
                .is_some_and(|word| ["drop", "reject"].contains(&word.to_lowercase().as_str()))
    }
}

impl Table {
    fn owner(&self, hook: Hook) -> Owner {
        let has_chain =
            |prefix: &str| self.chains.iter().any(|chain| chain.name.starts_with(prefix));
        if has_chain("ufw-") {
            Owner::Ufw
        } else if self.name.ends_with(" firewalld") {
            Owner::Firewalld
        } else if has_chain("DOCKER-USER") && hook == Hook::Forward {
            Owner::Docker
        } else if self.name.is_empty()
            || (self.name == "ip filter" && (has_chain("INPUT") || has_chain("FORWARD")))
        {
            Owner::Iptables
        } else {
            Owner::Nftables
        }
    }

    /// The rules of a chain and of all chains that it can jump to.
    fn reachable_rules<'a>(&'a self, start: &'a Chain) -> Vec<&'a str> {
        let mut rules = Vec::new();
        let mut seen = BTreeSet::from([start.name.as_str()]);
        let mut pending = vec![start];
        while let Some(chain) = pending.pop() {
            rules.extend(chain.rules.iter().map(String::as_str));
            for word in chain.rules.iter().flat_map(|rule| rule.split([' ', ','])) {
                let target = self.chains.iter().find(|chain| chain.name == word);
                pending.extend(target.filter(|target| seen.insert(&target.name)));
            }
        }
        rules
    }

    /// The closed chains in which no rule contains one of `markers`, each with its hook.
    fn blocking_chains<'a>(
        &'a self,
        markers: &'a [String],
    ) -> impl Iterator<Item = (&'a Chain, Hook)> {
        let closed = self.chains.iter().filter(|chain| chain.is_closed());
        closed.filter_map(|chain| Some((chain, chain.hook?))).filter(|(chain, _)| {
            let rules = self.reachable_rules(chain);
            !rules.iter().any(|rule| markers.iter().any(|marker| rule.contains(marker)))
        })
    }

    /// The command `iptables` may belong to either version.
    fn iptables_program(&self) -> &'static str {
        if self.name.is_empty() { "iptables-legacy" } else { "iptables" }
    }

    fn describe_owner(&self, hook: Hook) -> String {
        match self.owner(hook) {
            Owner::Ufw => "ufw".to_owned(),
            Owner::Firewalld => "firewalld".to_owned(),
            Owner::Docker => "Docker's firewall".to_owned(),
            Owner::Iptables => self.iptables_program().to_owned(),
            Owner::Nftables => format!("the nftables table {}", self.name),
        }
    }

    fn find_problems(&self) -> Vec<Problem> {
        let markers = [format!("\"{BRIDGE_PREFIX}"), format!("-i {BRIDGE_PREFIX}")];
        let problem = |(chain, hook): (&Chain, Hook)| {
            let what = match hook {
                Hook::Input => "the DHCP and DNS requests of guests in private networks",
                Hook::Forward => "the packets that private networks exchange with the outside",
            };
            let text = format!("{} drops {what}", self.describe_owner(hook));
            Problem::new(Code::NodeNet, text, self.bridge_fix(chain, hook))
        };
        self.blocking_chains(&markers).map(problem).collect()
    }

    fn bridge_fix(&self, chain: &Chain, hook: Hook) -> String {
        let bridges = format!("{BRIDGE_PREFIX}+");
        let program = self.iptables_program();
        let iptables =
            |chain: &str, side: &str| format!("{program} -I {chain} -{side} {bridges} -j ACCEPT");
        let nft = |side: &str| {
            format!(
                "nft insert rule {} {} {side}ifname '\"{BRIDGE_PREFIX}*\"' accept",
                self.name, chain.name
            )
        };
        let permanent =
            |command: String| format!("run `{command}` there, and repeat that at every boot");
        match (self.owner(hook), hook) {
            (Owner::Ufw, Hook::Input) => format!("run `ufw allow in on {bridges}` there"),
            (Owner::Ufw, Hook::Forward) => {
                format!(
                    "run `ufw route allow in on {bridges} && ufw route allow out on {bridges}` \
                     there"
                )
            }
            (Owner::Firewalld, _) => format!(
                "run `firewall-cmd --permanent --zone trusted --add-interface {bridges} && \
                 firewall-cmd --reload` there"
            ),
            (Owner::Docker, _) => permanent(format!(
                "{} && {}",
                iptables("DOCKER-USER", "i"),
                iptables("DOCKER-USER", "o")
            )),
            (Owner::Iptables, Hook::Input) => permanent(iptables("INPUT", "i")),
            (Owner::Iptables, Hook::Forward) => {
                permanent(format!("{} && {}", iptables("FORWARD", "i"), iptables("FORWARD", "o")))
            }
            (Owner::Nftables, Hook::Input) => permanent(nft("i")),
            (Owner::Nftables, Hook::Forward) => permanent(format!("{} && {}", nft("i"), nft("o"))),
        }
    }

    /// The command that lets tunnel packets in, if the table may be dropping them.
    fn tunnel_command(&self) -> Option<String> {
        let markers = [VXLAN_PORT.to_string()];
        let (chain, hook) =
            self.blocking_chains(&markers).find(|(_, hook)| *hook == Hook::Input)?;
        Some(match self.owner(hook) {
            Owner::Ufw => format!("ufw allow {VXLAN_PORT}/udp"),
            Owner::Firewalld => {
                format!(
                    "firewall-cmd --permanent --add-port {VXLAN_PORT}/udp && firewall-cmd --reload"
                )
            }
            Owner::Docker | Owner::Iptables => {
                let program = self.iptables_program();
                format!("{program} -I INPUT -p udp --dport {VXLAN_PORT} -j ACCEPT")
            }
            Owner::Nftables => format!(
                "nft insert rule {} {} udp dport {VXLAN_PORT} accept",
                self.name, chain.name
            ),
        })
    }
}

async fn read_tables(runner: &dyn CommandRunner) -> Result<Vec<Table>, HvError> {
    let attempt = "read the host's firewall";
    let mut tables = parse_nft(&NFT.run(runner, attempt, &["--terse", "list", "ruleset"]).await?);
    // Asking for a table that is not loaded would create it.
    let loaded = runner.read_kernel_file("/proc/net/ip_tables_names".as_ref()).unwrap_or_default();
    if loaded.lines().any(|name| name == "filter")
        && let Ok(text) = IPTABLES_LEGACY_SAVE.run(runner, attempt, &["-t", "filter"]).await
    {
        tables.push(parse_iptables(&text));
    }
    Ok(tables)
}

/// Names each table that drops the packets of guests, with the command that lets them pass.
pub(super) async fn find_problems(runner: &dyn CommandRunner) -> Result<Vec<Problem>, HvError> {
    Ok(read_tables(runner).await?.iter().flat_map(Table::find_problems).collect())
}

/// The command that opens this node's firewall for tunnels, if it has one that may block them.
pub(super) async fn find_tunnel_command(runner: &dyn CommandRunner) -> Option<String> {
    read_tables(runner).await.ok()?.iter().find_map(Table::tunnel_command)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fixes(ruleset: &str) -> Vec<String> {
        let problems = parse_nft(ruleset).into_iter().flat_map(|table| table.find_problems());
        problems.map(|problem| problem.fix).collect()
    }

    /// A table whose input chain jumps to the chain `inner`, and then ends with `last`.
    fn table(name: &str, inner: &str, inner_rule: &str, last: &str) -> String {
        format!(
            "table {name} {{\n\tset s {{\n\t\ttype ifname\n\t}}\n\n\tchain INPUT {{\n\
             \t\ttype filter hook input priority filter; policy accept;\n\
             \t\tjump {inner}\n\t\t{last}\n\t}}\n\n\tchain {inner} {{\n\t\t{inner_rule}\n\t}}\n}}\n"
        )
    }

    #[test]
    fn a_chain_blocks_if_it_ends_by_dropping_everything() {
        for (last, n_problems) in [
            ("drop", 1),
            ("counter packets 3 bytes 120 drop", 1),
            ("reject with icmpx admin-prohibited", 1),
            ("tcp dport 23 drop", 0),
            ("accept", 0),
        ] {
            assert_eq!(fixes(&table("inet host", "x", "return", last)).len(), n_problems, "{last}");
        }
    }

    #[test]
    fn a_rule_for_the_bridges_counts_only_if_a_jump_leads_to_it() {
        let ruleset = table("inet host", "x", "iifname \"gantry*\" accept", "drop");
        assert_eq!(fixes(&ruleset), [""; 0]);
        assert_eq!(fixes(&ruleset.replace("jump x", "counter")).len(), 1);
    }

    #[test]
    fn the_fix_uses_the_program_that_owns_the_table() {
        for (name, inner, command) in [
            ("ip filter", "ufw-before-input", "`ufw allow in on gantry+`"),
            ("inet firewalld", "filter_INPUT_ZONES", "`firewall-cmd "),
            ("ip filter", "x", "`iptables -I INPUT "),
            ("inet host", "x", "`nft insert rule inet host INPUT "),
        ] {
            let fixes = fixes(&table(name, inner, "return", "drop"));
            assert!(fixes[0].contains(command), "{fixes:?}");
        }
    }

    #[test]
    fn gantrys_own_tables_are_no_problem() {
        assert_eq!(fixes(&table("inet gantry_net_1", "x", "return", "drop")), [""; 0]);
    }
}
