//! The `san` template: logical volumes in a volume group that all nodes see. Not in Ganeti.

use serde::{Deserialize, Serialize};

use super::{
    DiskKind, DiskLocation, Features, Lookup, NewDisk, Reach, Rules, check_group_name, volume_name,
};
use crate::config::Defaults;
use crate::params::{InheritedValue, inherited_params};

const GROUP_DEFAULT: &str = "san";

inherited_params! {
    /// The parameters of new `san` disks.
    SanParams, SanOverrides {
        vg "vg": SanGroupName = SanGroupName(GROUP_DEFAULT.to_owned());
    }
}

/// The name of a volume group on a SAN.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SanGroupName(String);

impl InheritedValue for SanGroupName {
    const EXPECTED: &'static str = "the name of a volume group";

    fn parse(text: &str) -> Option<Self> {
        check_group_name(text).ok().map(|()| Self(text.to_owned()))
    }

    fn to_text(&self) -> String {
        self.0.clone()
    }
}

pub(super) fn group_for_new_disks(defaults: Defaults<'_>) -> String {
    defaults.disk_overrides().san().filled().vg.0
}

pub(crate) const RULES: Rules = Rules {
    features: Features { lookup: Lookup::Remote, ..Features::NONE },
    ganeti_name: "ext",
    reach: Reach::Everywhere,
    kind: DiskKind::BlockDevice,
    pool: |cluster| {
        cluster.settings.diskparams.san.vg.as_ref().map_or(GROUP_DEFAULT, |group| &group.0)
    },
    locate,
    pool_of: |location| group_and_name(location).0,
    id: |location| {
        let (group, name) = group_and_name(location);
        vec![("VG", group.to_owned()), ("ID", name.to_owned())]
    },
};

fn locate(new: &NewDisk<'_>) -> DiskLocation {
    let name = volume_name(new.uuid, new.index);
    DiskLocation::San { group: group_for_new_disks(new.defaults), name }
}

fn group_and_name(location: &DiskLocation) -> (&str, &str) {
    if let DiskLocation::San { group, name } = location { (group, name) } else { ("", "") }
}
