//! Opcodes that only read. Ganeti's programs submit them; our commands ask the master directly.

use super::declare::opcode;
use crate::names::InstanceName;

opcode! {
    /// Answers with the settings of the cluster, as `/2/info` has them (O3).
    #[derive(Default)]
    ClusterQuery {}
}

opcode! {
    /// Answers with the table of the cluster (O17).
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
    /// Answers with the definitions of the fields of a table (O18).
    QueryFields(what) {
        /// Which table, such as `instance`.
        what: String,
        /// If empty, all.
        fields: Vec<String>,
    }
}

opcode! {
    /// Answers with the way to the console of a running instance (O43).
    InstanceConsole(instance_name) {
        instance_name: InstanceName as Existing,
    }
}

opcode! {
    /// Answers with all details of instances, by name (O47). It takes no locks.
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
    /// Answers with the tags of an object (O62).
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
    /// Answers with pairs of an object's path and a tag in which a pattern is found (O63).
    TagsSearch(pattern) {
        /// A regular expression.
        pattern: String,
    }
}
