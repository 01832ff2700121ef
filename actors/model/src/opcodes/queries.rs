//! Read-only opcodes. Ganeti's programs submit them; Gantry's commands query the master directly.

use super::declare::opcode;
use crate::names::InstanceName;

opcode! {
    /// Returns the cluster's settings in the format of `/2/info`.
    #[derive(Default)]
    ClusterQuery {}
}

opcode! {
    /// Returns fields of the cluster as a table.
    Query(what) {
        /// Must be `cluster`.
        what: String,
        fields: Vec<String>,
    }
    only {
        qfilter: (),
    }
    either {
        use_locking: false,
    }
}

opcode! {
    /// Returns the field definitions of a table.
    QueryFields(what) {
        /// Which table, such as `instance`.
        what: String,
        /// If empty, all.
        fields: Vec<String>,
    }
}

opcode! {
    /// Returns how to connect to the console of a running instance.
    InstanceConsole(instance_name) {
        instance_name: InstanceName as Existing,
    }
}

opcode! {
    /// Returns all details of instances, by name. It takes no locks.
    InstanceQueryData {
        /// If empty, all.
        instances: Vec<InstanceName> as Existing,
        /// Do not ask nodes. Ganeti's form of this field is `static`.
        is_static: bool as Static,
    }
    either {
        use_locking: false,
    }
}

opcode! {
    /// Returns the tags of an object.
    TagsGet(kind) {
        /// `cluster`, `node`, `nodegroup`, `instance` or `network`.
        kind: String,
        /// Not for the cluster.
        name: Option<String>,
    }
    either {
        use_locking: false,
    }
}

opcode! {
    /// Returns the tags that match a pattern, each with the path of its object.
    TagsSearch(pattern) {
        /// A regular expression.
        pattern: String,
    }
}

impl InstanceQueryData {
    /// Maximum number of instances in one result, which is stored in the log. Each takes about
    /// 4 KiB.
    pub const INSTANCES_MAX: usize = 1_000;
}
