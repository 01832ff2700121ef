//! Parses the output of `drbdsetup events2 --now --statistics` and `drbdsetup show`.
//!
//! Unknown lines and keys are ignored, because other versions of the tools print more.

use std::collections::{BTreeMap, BTreeSet};

use gantry_model::config::ReplicaProblem;
use gantry_model::config::disks::DiskProblem;
use gantry_model::config::replicas::DataState;
use gantry_model::units::MiB;

/// A resource that exists in the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) name: String,
    pub(super) is_primary: bool,
    /// Whether the fencing policy has suspended writes.
    pub(super) is_suspended: bool,
    /// The peer's node id in DRBD 9.
    pub(super) peer_id: Option<u8>,
    /// `None` until the resource has a device.
    pub(super) minor: Option<u16>,
    pub(super) disk: DiskState,
    pub(super) connection: Connection,
    /// Only known while the replica is connected.
    pub(super) peer_is_primary: bool,
    pub(super) peer_disk: DiskState,
    pub(super) size_kib: u64,
    /// The amount of data that differs between the replicas.
    pub(super) out_of_sync_kib: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DiskState {
    /// Not attached, or detached after an error.
    #[default]
    Diskless,
    /// The target of a resync that has not finished.
    Inconsistent,
    /// Attached, but outdated or unknown.
    Outdated,
    UpToDate,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Connection {
    /// The replica is not trying to connect.
    #[default]
    StandAlone,
    Connecting,
    Connected,
}

impl From<DiskState> for DataState {
    fn from(state: DiskState) -> Self {
        match state {
            DiskState::Diskless => Self::Diskless,
            DiskState::Inconsistent => Self::Inconsistent,
            DiskState::Outdated => Self::Outdated,
            DiskState::UpToDate => Self::UpToDate,
        }
    }
}

fn parse_disk_state(word: &str) -> DiskState {
    match word {
        "UpToDate" => DiskState::UpToDate,
        "Diskless" | "Failed" => DiskState::Diskless,
        "Inconsistent" => DiskState::Inconsistent,
        _ => DiskState::Outdated,
    }
}

impl Status {
    /// Parses the output of `drbdsetup events2`. Returns `None` if there is no such resource.
    pub(super) fn parse(events: &str) -> Option<Self> {
        let mut status = Self::default();
        let mut exists = false;
        let mut are_compared = false;
        for line in events.lines() {
            let mut words = line.split_whitespace().skip(1);
            let object = words.next().unwrap_or_default();
            exists |= object == "resource";
            are_compared |= object == "peer-device"
                && !words
                    .clone()
                    .any(|word| ["replication:Off", "peer-disk:DUnknown"].contains(&word));
            for (key, value) in words.filter_map(|word| word.split_once(':')) {
                status.set_field(object, key, value);
            }
        }
        // DRBD reports "Connected" before it has compared the replicas. At that point an outdated
        // replica still claims to be up to date.
        if status.connection == Connection::Connected && !are_compared {
            status.connection = Connection::Connecting;
        }
        exists.then_some(status)
    }

    /// Parses the status of every resource.
    pub(super) fn parse_all(events: &str) -> Vec<Self> {
        let mut lines: BTreeMap<&str, String> = BTreeMap::new();
        for line in events.lines() {
            if let Some(name) = line.split_whitespace().find_map(|word| word.strip_prefix("name:"))
            {
                lines.entry(name).or_default().extend([line, "\n"]);
            }
        }
        lines.values().filter_map(|text| Self::parse(text)).collect()
    }

    /// The problem with either replica, as seen from this node.
    pub(super) fn disk_problem(&self) -> Option<DiskProblem> {
        let missing = MiB(self.out_of_sync_kib.div_ceil(1024));
        Some(match (self.replica_problem(), self.disk, self.peer_disk) {
            (Some(ReplicaProblem::StorageFailed), ..) => DiskProblem::Failed,
            (Some(ReplicaProblem::Disconnected), ..) => DiskProblem::Disconnected,
            (Some(ReplicaProblem::StandAlone), ..) => DiskProblem::StandAlone,
            (None, _, DiskState::Diskless) => DiskProblem::PeerFailed,
            (None, DiskState::UpToDate, DiskState::UpToDate) => return None,
            (None, ..) => DiskProblem::Syncing { missing },
        })
    }

    fn set_field(&mut self, object: &str, key: &str, value: &str) {
        match (object, key) {
            ("resource", "name") => value.clone_into(&mut self.name),
            ("resource", "role") => self.is_primary = value == "Primary",
            ("resource", "suspended") => self.is_suspended = value.contains("fencing"),
            ("connection", "peer-node-id") => self.peer_id = value.parse().ok(),
            ("connection", "role") => self.peer_is_primary = value == "Primary",
            ("connection", "connection") => {
                self.connection = match value {
                    "StandAlone" => Connection::StandAlone,
                    "Connected" => Connection::Connected,
                    _ => Connection::Connecting,
                };
            }
            ("device", "minor") => self.minor = value.parse().ok(),
            ("device", "disk") => self.disk = parse_disk_state(value),
            ("device", "size") => self.size_kib = value.parse().unwrap_or_default(),
            ("peer-device", "peer-disk") => self.peer_disk = parse_disk_state(value),
            ("peer-device", "out-of-sync") => {
                self.out_of_sync_kib = value.parse().unwrap_or_default();
            }
            _ => {}
        }
    }

    pub(super) fn replica_problem(&self) -> Option<ReplicaProblem> {
        match (self.disk, self.connection) {
            (DiskState::Diskless, _) => Some(ReplicaProblem::StorageFailed),
            (_, Connection::StandAlone) => Some(ReplicaProblem::StandAlone),
            (_, Connection::Connecting) => Some(ReplicaProblem::Disconnected),
            (_, Connection::Connected) => None,
        }
    }
}

/// The network settings of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NetworkSettings {
    /// The local and remote endpoints, in `drbdsetup`'s syntax: `ipv4:192.0.2.1:11000`.
    pub(super) endpoints: [String; 2],
    pub(super) allows_two_primaries: bool,
    /// Whether DRBD 9 has a peer defined. It keeps the peer in the `StandAlone` state.
    pub(super) has_peer: bool,
    /// The settings that differ from DRBD's defaults, as `--name=value`.
    options: BTreeSet<String>,
}

impl NetworkSettings {
    pub(super) fn parse(output: &str) -> Self {
        let mut network = Self::default();
        let mut side = 0;
        for line in output.lines() {
            let words: Vec<&str> =
                line.split(';').next().unwrap_or(line).split_whitespace().collect();
            match words[..] {
                ["_peer_node_id", _] => network.has_peer = true,
                ["_this_host", family, address] => {
                    network.endpoints[0] = format!("{family}:{address}");
                }
                ["_remote_host", family, address] => {
                    network.endpoints[1] = format!("{family}:{address}");
                }
                ["_this_host", ..] => side = 0,
                ["_remote_host", ..] => side = 1,
                ["address", family, address] => {
                    network.endpoints[side] = format!("{family}:{address}");
                }
                [name, value] if value != "{" && name != "node-id" => {
                    network.options.insert(format!("--{name}={}", value.trim_matches('"')));
                }
                _ => {}
            }
        }
        network.allows_two_primaries = network.options.contains("--allow-two-primaries=yes");
        network
    }

    /// Whether `option` is in effect. False if `drbdsetup show` spells the option differently.
    pub(super) fn has_option(&self, option: &str) -> bool {
        match option {
            "--allow-two-primaries=no" => !self.allows_two_primaries,
            "--protocol=C" => !self.options.iter().any(|shown| shown.starts_with("--protocol=")),
            _ => self.options.contains(option),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: D84 D85
    #[test]
    fn a_sync_target_is_connected_but_inconsistent() {
        let events = "exists resource name:r role:Secondary suspended:no write-ordering:flush\n\
            exists connection name:r conn-name:peer connection:Connected role:Primary\n\
            exists device name:r volume:0 minor:7 disk:Inconsistent size:16384 read:0\n\
            exists peer-device name:r replication:SyncTarget peer-disk:UpToDate out-of-sync:4096\n\
            exists -\n";
        let expected = Status {
            is_suspended: false,
            peer_id: None,
            is_primary: false,
            minor: Some(7),
            disk: DiskState::Inconsistent,
            connection: Connection::Connected,
            peer_is_primary: true,
            peer_disk: DiskState::UpToDate,
            size_kib: 16_384,
            out_of_sync_kib: 4_096,
            name: "r".to_owned(),
        };
        assert_eq!(Status::parse(events), Some(expected));
        assert_eq!(Status::parse("exists -\n"), None);
    }

    #[test]
    fn replicas_that_have_not_been_compared_are_not_connected() {
        let events = "exists resource name:r role:Secondary\n\
            exists connection name:r connection:Connected role:Unknown\n\
            exists device name:r minor:7 disk:UpToDate\n";
        for peer in ["", "exists peer-device name:r replication:Off peer-disk:DUnknown\n"] {
            let status = Status::parse(&format!("{events}{peer}")).expect("exists");
            assert_eq!(status.replica_problem(), Some(ReplicaProblem::Disconnected), "{peer}");
        }
    }

    #[test]
    fn endpoints_are_parsed_into_the_syntax_of_drbdsetup() {
        let shown = "resource r {\n net {\n allow-two-primaries\tyes;\n }\n _remote_host {\n \
            address\t\tipv6 [fd00::2]:11000;\n }\n _this_host {\n address ipv6 [fd00::1]:11000;\n";
        let endpoints = ["ipv6:[fd00::1]:11000", "ipv6:[fd00::2]:11000"].map(String::from);
        let options = ["--allow-two-primaries=yes".to_owned()].into();
        let expected =
            NetworkSettings { endpoints, allows_two_primaries: true, has_peer: false, options };
        assert_eq!(NetworkSettings::parse(shown), expected);
        let v9 = "_this_host {\n node-id 0;\n }\n connection {\n _peer_node_id 1;\n path {\n \
            _this_host ipv6 [fd00::1]:11000;\n _remote_host ipv6 [fd00::2]:11000;\n }\n net {\n \
            allow-two-primaries\tyes;\n";
        assert_eq!(NetworkSettings::parse(v9), NetworkSettings { has_peer: true, ..expected });
    }

    #[test]
    fn options_are_found_whether_they_are_shown_or_are_defaults() {
        let shown = "net {\n ping-int\t2; # seconds\n shared-secret\t\"old\";\n }\n";
        for (option, is_set) in [
            ("--ping-int=2", true),
            ("--shared-secret=old", true),
            ("--protocol=C", true),
            ("--allow-two-primaries=no", true),
            ("--shared-secret=new", false),
            ("--protocol=A", false),
            ("--allow-two-primaries=yes", false),
        ] {
            assert_eq!(NetworkSettings::parse(shown).has_option(option), is_set, "{option}");
        }
        assert!(!NetworkSettings::parse("protocol\tA;\n").has_option("--protocol=C"));
    }

    #[test]
    fn any_output_can_be_read() {
        bolero::check!().with_type::<String>().for_each(|text| {
            let _read = (Status::parse_all(text), NetworkSettings::parse(text));
        });
    }
}
