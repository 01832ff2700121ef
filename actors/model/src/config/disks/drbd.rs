//! The `drbd` template: DRBD on a data volume and a metadata volume on each of two nodes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    Backing, DiskKind, DiskLocation, DiskTemplate, Features, NewDisk, Reach, Rules, plain,
};
use crate::ids::NodeUuid;
use crate::params::{InheritedValue, REDACTED, inherited_params};
use crate::units::MiB;

/// The first TCP port for replication and displays, as in Ganeti. Firewalls rely on this range.
pub const PORT_FIRST: u16 = 11_000;
/// The last port of that range.
pub const PORT_LAST: u16 = 14_999;
/// The last port that replication may use when the normal range is full. Linux assigns higher ports
/// to outgoing connections.
pub const PORT_SPARE_LAST: u16 = 32_767;

inherited_params! {
    /// The parameters of `drbd` disks. See drbd.conf(5) for those with DRBD's names.
    DrbdParams, DrbdOverrides {
        /// In tenths of a second.
        c_delay_target "c-delay-target": u64 = 1;
        /// In sectors.
        c_fill_target "c-fill-target": u64 = 0;
        /// In KiB/s.
        c_max_rate "c-max-rate": u64 = 61_440;
        /// In KiB/s.
        c_min_rate "c-min-rate": u64 = 4_096;
        /// In tenths of a second.
        c_plan_ahead "c-plan-ahead": u64 = 20;
        /// Over how many physical volumes the data is striped.
        data_stripes "data-stripes": u64 = 1;
        disk_barriers "disk-barriers": DrbdBarriers = DrbdBarriers::default();
        /// More options for `drbdsetup attach`.
        disk_custom "disk-custom": String = String::new();
        /// Whether the `c-` parameters control a resync, instead of `resync-rate`.
        dynamic_resync "dynamic-resync": bool = false;
        /// Whether flushes of the metadata are disabled.
        meta_barriers "meta-barriers": bool = false;
        /// Over how many physical volumes the metadata is striped.
        meta_stripes "meta-stripes": u64 = 1;
        /// The volume group for metadata. By default, the data's volume group is used.
        metavg "metavg": String = "xenvg".to_owned();
        /// More options for `drbdsetup connect`.
        net_custom "net-custom": String = String::new();
        protocol "protocol": DrbdProtocol = DrbdProtocol::C;
        /// In KiB/s.
        resync_rate "resync-rate": u64 = 61_440;
    }
}

/// When DRBD reports a write as complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum DrbdProtocol {
    /// When it is on the local disk and in the send buffer.
    A,
    /// When it is on the local disk and has reached the peer.
    B,
    /// When it is on both disks.
    C,
}

impl InheritedValue for DrbdProtocol {
    const EXPECTED: &'static str = "A, B or C";

    fn parse(text: &str) -> Option<Self> {
        [Self::A, Self::B, Self::C].into_iter().find(|protocol| protocol.to_text() == text)
    }

    fn to_text(&self) -> String {
        let letter = match self {
            Self::A => "A",
            Self::B => "B",
            Self::C => "C",
        };
        letter.to_owned()
    }
}

/// The methods of ordering writes that DRBD must not use. Ganeti writes their first letters, or
/// `n` for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrbdBarriers {
    pub no_barrier: bool,
    pub no_drain: bool,
    pub no_flushes: bool,
}

impl InheritedValue for DrbdBarriers {
    const EXPECTED: &'static str = "n, or some of the letters b, d and f";

    fn parse(text: &str) -> Option<Self> {
        let barriers = Self {
            no_barrier: text.contains('b'),
            no_drain: text.contains('d'),
            no_flushes: text.contains('f'),
        };
        let mut letters: Vec<char> = text.chars().collect();
        letters.sort_unstable();
        (String::from_iter(letters) == barriers.to_text()).then_some(barriers)
    }

    fn to_text(&self) -> String {
        let flags = [(self.no_barrier, 'b'), (self.no_drain, 'd'), (self.no_flushes, 'f')];
        let letters: String =
            flags.into_iter().filter_map(|(is_set, letter)| is_set.then_some(letter)).collect();
        if letters.is_empty() { "n".to_owned() } else { letters }
    }
}

pub(crate) const RULES: Rules = Rules {
    features: Features {
        backing: Backing::VolumeGroup,
        user_snapshots: true,
        snapshots_are_volumes: true,
        network_replication: true,
        in_place_conversion: Some(DiskTemplate::Plain),
        pool_setting: Some("vg_name"),
        ..Features::NONE
    },
    ganeti_name: "drbd",
    reach: Reach::Pair,
    kind: DiskKind::BlockDevice,
    locate,
    pool_of: |location| location.logical_volumes().first().map_or("", |(group, _)| group),
    id,
    ..plain::RULES
};

/// How the two replicas of a disk reach each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrbdLink {
    /// The DRBD minor on both nodes, which never changes. It also reserves the port
    /// [`PORT_FIRST`] + `minor`, so that one reservation covers both. With `ganeti_minors`, it
    /// follows the port, and only a node that gets a new replica uses it.
    pub minor: u16,
    /// Set if the link follows Ganeti's conventions, which a running resource cannot leave: a minor
    /// for each node, the name `resourceMINOR`, MD5, and `salt` as its secret. The state machine
    /// keeps the primary node first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ganeti_minors: Option<[(NodeUuid, u16); 2]>,
    /// The TCP port on both nodes; 0 until it is chosen. A new secondary node comes with a new port
    /// and secret, which lock the old one out.
    pub port: u16,
    /// Random, and new for each pair of replicas. The master derives `secret` from it.
    pub salt: SharedSecret,
    /// Set only in calls to nodes, never in the log.
    pub secret: Option<SharedSecret>,
    /// The replication addresses of the primary and the secondary node. The state machine keeps
    /// this up to date.
    pub addresses: [String; 2],
    /// The node whose replica has DRBD 9 node id 0, and whether it is the primary node. Its peer
    /// has id 1; a new secondary node inherits the id of the old one. The state machine keeps this
    /// up to date.
    pub first: Option<(NodeUuid, bool)>,
    /// The parameters that the cluster or the group sets. The state machine keeps this up to date.
    pub parameters: DrbdOverrides,
    /// The cluster's usermode helper, if it has one. The state machine keeps this up to date.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usermode_helper: Option<String>,
}

/// The secret with which the replicas of a disk authenticate each other.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SharedSecret(pub String);

impl fmt::Debug for SharedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl DrbdLink {
    /// DRBD's `shared-secret`. A master without the cluster key can only offer the salt.
    #[must_use]
    pub fn shared_secret(&self) -> &str {
        &self.secret.as_ref().unwrap_or(&self.salt).0
    }

    /// Whether the link follows Ganeti's conventions.
    pub fn is_ganeti_style(&self) -> bool {
        self.ganeti_minors.is_some()
    }

    /// The minors on the primary and the secondary node.
    pub fn minors(&self) -> [u16; 2] {
        self.ganeti_minors.map_or([self.minor; 2], |minors| minors.map(|(_, minor)| minor))
    }

    /// The ports from which a new link would derive one of this link's minors.
    pub fn minor_ports(&self) -> [u16; 2] {
        self.minors().map(|minor| PORT_FIRST.saturating_add(minor))
    }

    /// Records the primary and the secondary node. A node that has a replica keeps its minor.
    pub fn set_nodes(&mut self, nodes: [NodeUuid; 2]) {
        let Some(old) = self.ganeti_minors else { return };
        let find = |node| old.into_iter().find(|(known, _)| *known == node);
        self.ganeti_minors = Some(nodes.map(|node| find(node).unwrap_or((node, self.minor))));
    }

    /// The ports that the link reserves.
    pub fn ports(&self) -> impl Iterator<Item = u16> + use<> {
        let minor_port =
            Some(PORT_FIRST.saturating_add(self.minor)).filter(|port| *port != self.port);
        let is_chosen = self.port != 0;
        minor_port.into_iter().chain([self.port]).filter(move |_| is_chosen)
    }
}

/// The size of Ganeti's metadata, whatever the size of the disk or of their volume.
pub const GANETI_METADATA_SIZE: MiB = MiB(128);

/// Bytes of a disk that one byte of DRBD's bitmap describes.
const BITMAP_RATIO: u64 = 32_768;

/// The metadata size for a disk. Metadata cannot grow safely, so it covers twice the disk size.
#[must_use]
pub fn drbd_metadata_size(size: MiB) -> MiB {
    MiB((2 * size.0.div_ceil(BITMAP_RATIO) + 1).max(128))
}

/// The largest disk that metadata of this size describes. DRBD truncates larger ones silently.
#[must_use]
pub fn drbd_size_max(metadata: MiB) -> MiB {
    MiB(metadata.0.saturating_sub(1) * BITMAP_RATIO)
}

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let metavg = new.defaults.disk_overrides().drbd().metavg;
    DiskLocation::Drbd {
        group: new.pool.to_owned(),
        name: format!("{}.disk{}_data", new.uuid, new.index),
        meta_group: metavg.unwrap_or_else(|| new.pool.to_owned()),
        meta_name: format!("{}.disk{}_meta", new.uuid, new.index),
        link: Box::default(),
    }
}

fn id(location: &DiskLocation) -> Vec<(&'static str, String)> {
    let DiskLocation::Drbd { group, name, meta_group, meta_name, link } = location else {
        return Vec::new();
    };
    vec![
        ("VG", group.clone()),
        ("ID", name.clone()),
        ("META_VG", meta_group.clone()),
        ("META_ID", meta_name.clone()),
        ("PORT", link.port.to_string()),
        ("MINOR", link.minors()[0].to_string()),
        ("SECONDARY_MINOR", link.minors()[1].to_string()),
    ]
}

impl DiskLocation {
    /// The replication link, if this is a DRBD disk.
    #[must_use]
    pub fn link(&self) -> Option<&DrbdLink> {
        if let Self::Drbd { link, .. } = self { Some(link) } else { None }
    }

    /// The mutable replication link, if this is a DRBD disk.
    pub fn link_mut(&mut self) -> Option<&mut DrbdLink> {
        if let Self::Drbd { link, .. } = self { Some(link) } else { None }
    }

    /// The ports that the disk reserves.
    pub fn ports(&self) -> impl Iterator<Item = u16> + use<> {
        self.link().map(DrbdLink::ports).into_iter().flatten()
    }

    /// Removes the secrets, which views must not show.
    pub fn redact(&mut self) {
        if let Some(link) = self.link_mut() {
            REDACTED.clone_into(&mut link.salt.0);
            link.secret = None;
        }
    }

    /// The disk's logical volumes on each node, as volume group and name. The data volume is first.
    #[must_use]
    pub fn logical_volumes(&self) -> Vec<(&str, &str)> {
        match self {
            Self::Plain { group, name, .. } | Self::Thin { group, name } => vec![(group, name)],
            Self::Drbd { group, name, meta_group, meta_name, .. } => {
                vec![(group, name), (meta_group, meta_name)]
            }
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: D81
    #[test]
    fn metadata_covers_twice_the_disk_size_and_stays_within_the_measured_limit() {
        assert_eq!(drbd_metadata_size(MiB(50 * 1024)), MiB(128));
        assert!(drbd_size_max(MiB(128)) <= MiB(4_193_152));
        for tebibytes in [1, 2, 4, 5, 64] {
            let size = MiB(tebibytes << 20);
            assert!(drbd_size_max(drbd_metadata_size(size)).0 >= 2 * size.0, "{size}");
        }
    }

    // covers: D53 D54
    #[test]
    fn the_port_of_a_minor_stays_reserved_when_the_link_gets_another_port() {
        let ports = |minor, port| DrbdLink { minor, port, ..DrbdLink::default() }.ports();
        assert_eq!(ports(0, 0).count(), 0);
        assert_eq!(ports(7, 11_007).collect::<Vec<_>>(), [11_007]);
        assert_eq!(ports(7, 12_000).collect::<Vec<_>>(), [11_007, 12_000]);
    }

    #[test]
    fn each_node_keeps_its_minor_and_a_new_one_gets_the_reserved_minor() {
        let [one, two, three] = [1, 2, 3].map(|id| NodeUuid(uuid::Uuid::from_u128(id)));
        let ganeti_minors = Some([(one, 0), (two, 5)]);
        let mut link = DrbdLink { minor: 70, ganeti_minors, ..DrbdLink::default() };
        link.set_nodes([two, one]);
        assert_eq!(link.minors(), [5, 0]);
        link.set_nodes([two, three]);
        assert_eq!(link.minors(), [5, 70]);
    }
}
