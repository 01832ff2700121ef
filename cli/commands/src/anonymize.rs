//! Replaces the names and addresses of a cluster, for documents that leave its site.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use gantry_framework::output::values::{entries, items};
use serde_json::{Value, json};

/// The objects whose keys are names. All other keys are field names.
const KEYED_BY_NAME: [&str; 6] =
    ["/groups", "/nodes", "/instances", "/networks", OS_PARAMETERS, OS_HVPARAMS];
const OS_PARAMETERS: &str = "/cluster/settings/os/parameters";
const OS_HVPARAMS: &str = "/cluster/settings/os/hvparams";

/// The maximum length of a host name.
const NAME_BYTES_MAX: usize = 255;

/// What is replaced.
pub(crate) struct Scope<'a> {
    pub(crate) names: bool,
    pub(crate) ips: bool,
    pub(crate) os_names: bool,
    pub(crate) volumes: bool,
    /// The domain of the new names.
    pub(crate) domain: &'a str,
}

/// Rewrites a configuration. Returns the replacements, which other texts can then get too.
pub(crate) fn anonymize(config: &mut Value, scope: &Scope<'_>) -> Replacements {
    let mut replacements = Replacements { replaces_ips: scope.ips, ..Replacements::default() };
    let domain = format!(".{}", scope.domain);
    let instances = || entries(&config["instances"]).map(|(_, instance)| instance);
    if scope.names {
        replacements.add_names("cluster", &domain, config["cluster"]["name"].as_str());
        let kinds = [("node", &*domain), ("instance", &domain), ("group", ""), ("network", "")];
        for (kind, suffix) in kinds {
            let names = entries(&config[format!("{kind}s")]).map(|(name, _)| name.as_str());
            // Keep "default": every cluster has such a group, and it is also a parameter value.
            replacements.add_names(kind, suffix, names.filter(|name| *name != "default"));
        }
        let owners = entries(&config["disks"]).filter_map(|(_, disk)| disk["owner"].as_str());
        replacements.add_names("former", &domain, owners);
        let addresses = entries(&config["nodes"]).filter_map(|(_, node)| node["address"].as_str());
        let hosts = addresses.map(gantry_model::config::host_of);
        replacements.add_names(
            "host",
            &domain,
            hosts.filter(|host| host.parse::<IpAddr>().is_err()),
        );
    }
    if scope.os_names {
        let settings = &config["cluster"]["settings"]["os"];
        let listed = ["hidden", "blacklisted"].into_iter().flat_map(|list| items(&settings[list]));
        let used =
            instances().map(|instance| &instance["os"]).chain(listed).filter_map(Value::as_str);
        let keyed =
            [OS_PARAMETERS, OS_HVPARAMS].into_iter().filter_map(|path| config.pointer(path));
        let systems = used.chain(keyed.flat_map(entries).map(|(name, _)| name.as_str()));
        let systems = systems.filter_map(|os| os.trim_start_matches("image:").split('+').next());
        replacements.add_names("os", "", systems);
        let images = items(&config["cluster"]["images"]);
        replacements.add_names(
            "image",
            "",
            images.iter().filter_map(|image| image["name"].as_str()),
        );
    }
    if scope.volumes {
        let disks = instances().flat_map(|instance| items(&instance["disks"]));
        let locations =
            disks.flat_map(|disk| entries(&disk["location"])).map(|(_, location)| location);
        let volumes = locations.filter(|location| location.get("group").is_some());
        let names = volumes.flat_map(|volume| [&volume["name"], &volume["meta_name"]]);
        replacements.add_names("volume", "", names.filter_map(Value::as_str));
    }
    // The certificate contains the cluster's name.
    config["cluster"]["ca_certificate"] = json!("");
    // Free text may name people and customers, which no replacement would find.
    let instances = config.get_mut("instances").and_then(Value::as_object_mut);
    for instance in instances.into_iter().flat_map(|instances| instances.values_mut()) {
        if let Some(notes) = instance.pointer_mut("/settings/notes") {
            *notes = json!("");
        }
    }
    replacements.apply(config);
    for path in KEYED_BY_NAME {
        if let Some(Value::Object(objects)) = config.pointer_mut(path) {
            let renamed = std::mem::take(objects).into_iter();
            objects
                .extend(renamed.map(|(name, object)| (replacements.replace_text(&name), object)));
        }
    }
    replacements
}

/// Maps the original names and addresses to anonymous ones.
#[derive(Default)]
pub(crate) struct Replacements {
    words: BTreeMap<String, String>,
    short_names: BTreeMap<String, String>,
    replaces_ips: bool,
    /// A number for each /16 of IPv4, and each /64 and /112 of IPv6. The last 16 bits are kept, so
    /// an address stays inside or outside of a network of the usual sizes.
    subnets: BTreeMap<IpAddr, u16>,
}

impl Replacements {
    fn add_names<'a>(
        &mut self,
        kind: &str,
        suffix: &str,
        names: impl IntoIterator<Item = &'a str>,
    ) {
        let mut number = 0;
        for name in names.into_iter().filter(|name| !name.is_empty()) {
            if self.words.contains_key(name) {
                continue;
            }
            number += 1;
            self.words.insert(name.to_owned(), format!("{kind}{number}{suffix}"));
            // Also replace the host name without its domain, unless it is just the word "cluster".
            let short = name.split_once('.').map(|(short, _)| short);
            if let Some(short) = short.filter(|short| !suffix.is_empty() && *short != kind) {
                self.short_names.entry(short.to_owned()).or_insert(format!("{kind}{number}"));
            }
        }
    }

    /// Adds names that the configuration may lack, such as that of an instance that was refused.
    pub(crate) fn add_other_names<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        let is_new = |name: &&str| *name != "default" && !self.short_names.contains_key(*name);
        let names: Vec<&str> = names.into_iter().filter(is_new).collect();
        self.add_names("other", "", names);
    }

    /// Rewrites every string in a document, but not its keys.
    pub(crate) fn apply(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.replace_text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.apply(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.apply(field)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// Replaces names and addresses in a text. At each word start, the longest match that ends at a
    /// word boundary wins.
    fn replace_text(&mut self, mut rest: &str) -> String {
        let mut output = String::new();
        while let Some(first) = rest.chars().next() {
            let breaks = rest
                .char_indices()
                .filter(|(index, character)| *index > 0 && !character.is_alphanumeric());
            let ends = breaks.map(|(index, _)| index).chain([rest.len()]);
            let ends: Vec<usize> = ends.take_while(|end| *end <= NAME_BYTES_MAX).collect();
            let found =
                ends.iter().rev().find_map(|&end| Some((end, self.replace_word(&rest[..end])?)));
            let (end, word) = found.unwrap_or_else(|| {
                let end = ends.first().filter(|_| first.is_alphanumeric());
                let end = end.copied().unwrap_or(first.len_utf8());
                (end, rest[..end].to_owned())
            });
            output.push_str(&word);
            rest = &rest[end..];
        }
        output
    }

    fn replace_word(&mut self, word: &str) -> Option<String> {
        let known = self.words.get(word).or(self.short_names.get(word)).cloned();
        known.or_else(|| self.replace_address(word.parse().ok()?))
    }

    fn replace_address(&mut self, ip: IpAddr) -> Option<String> {
        if !self.replaces_ips || ip.is_loopback() || ip.is_unspecified() {
            return None;
        }
        Some(match ip {
            IpAddr::V4(ip) => {
                let subnet = self.number_subnet(Ipv4Addr::from_bits(ip.to_bits() & !0xffff));
                let [high, low] = subnet.to_be_bytes();
                let [_, _, third, fourth] = ip.octets();
                Ipv4Addr::new(high.saturating_add(10), low, third, fourth).to_string()
            }
            IpAddr::V6(ip) => {
                let [link, block] = [u128::MAX << 64, u128::MAX << 16]
                    .map(|mask| self.number_subnet(Ipv6Addr::from_bits(ip.to_bits() & mask)));
                let block = if block == link { 0 } else { block };
                Ipv6Addr::new(0x2001, 0xdb8, link, 0, 0, 0, block, ip.segments()[7]).to_string()
            }
        })
    }

    fn number_subnet(&mut self, subnet: impl Into<IpAddr>) -> u16 {
        let next = u16::try_from(self.subnets.len()).unwrap_or(u16::MAX);
        *self.subnets.entry(subnet.into()).or_insert(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_replaced_inside_other_texts() {
        let mut replacements = Replacements { replaces_ips: true, ..Replacements::default() };
        replacements.add_names("node", ".example.com", ["a-1.corp", "b.corp"]);
        for (old, expected) in [
            ("/srv/b.corp/disk", "/srv/node2.example.com/disk"),
            ("home:a-1.corp", "home:node1.example.com"),
            ("ab.corp", "ab.corp"),
            ("192.0.2.7:1811", "10.0.2.7:1811"),
            ("198.51.100.1-198.51.100.9", "10.1.100.1-10.1.100.9"),
            ("192.0.2.0/24", "10.0.2.0/24"),
            ("[fd00:1::5]:1811", "[2001:db8:2::5]:1811"),
            ("backup-b.corp.img dns:a-1", "backup-node2.example.com.img dns:node1"),
            ("gw:fd00:1::6 ip_192.0.2.8", "gw:2001:db8:2::6 ip_10.0.2.8"),
            ("fd00:1::aa:bb:cc:7", "2001:db8:2::3:7"),
            ("172.20.16.0/20 has 172.20.29.255", "10.4.16.0/20 has 10.4.29.255"),
            ("aa:00:00:12:34:56", "aa:00:00:12:34:56"),
            ("127.0.0.1", "127.0.0.1"),
        ] {
            assert_eq!(replacements.replace_text(old), expected);
        }
    }
}
