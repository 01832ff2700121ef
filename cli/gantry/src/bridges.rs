//! Finds this machine's network bridges and picks the default link for guest NICs.

use std::path::Path;

use gantry_model::config::NicParams;
use gantry_model::config::private_network::is_private_bridge;

/// Returns the sorted names of the bridges in `/sys/class/net` or a directory with that layout.
pub(crate) fn list_bridges(sysfs_dir: &Path) -> Vec<String> {
    let interfaces = std::fs::read_dir(sysfs_dir).into_iter().flatten().flatten();
    let mut bridges: Vec<String> = interfaces
        .filter(|interface| interface.path().join("bridge").exists())
        .map(|interface| interface.file_name().to_string_lossy().into_owned())
        .filter(|name| !is_private_bridge(name))
        .collect();
    bridges.sort();
    bridges
}

/// The default NIC parameters, with one of this machine's bridges as the link if possible.
pub(crate) fn default_nic_params() -> NicParams {
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    match select_bridge(list_bridges(Path::new("/sys/class/net")), &routes) {
        Some(link) => NicParams { link, ..NicParams::default() },
        None => NicParams::default(),
    }
}

/// Picks the bridge with the default route, or else the only bridge. With several other bridges
/// there is no safe guess, because most of them belong to containers.
fn select_bridge(bridges: Vec<String>, routes: &str) -> Option<String> {
    let has_default_route = |name: &str| {
        let mut lines = routes.lines().map(|line| line.split_ascii_whitespace());
        lines.any(|mut words| words.next() == Some(name) && words.next() == Some("00000000"))
    };
    match bridges.iter().find(|name| has_default_route(name)) {
        Some(name) => Some(name.clone()),
        None if bridges.len() == 1 => bridges.into_iter().next(),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_the_bridge_with_the_default_route_or_the_only_bridge() {
        let routes = "Iface\tDestination\tGateway\nbr1\t000200C0\t0\nbr2\t00000000\t010200C0\n";
        let bridges = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(select_bridge(bridges(&["br1", "br2"]), routes).as_deref(), Some("br2"));
        assert_eq!(select_bridge(bridges(&["br1"]), routes).as_deref(), Some("br1"));
        assert_eq!(select_bridge(bridges(&["br0", "br1"]), routes), None);
        assert_eq!(select_bridge(Vec::new(), routes), None);
    }
}
