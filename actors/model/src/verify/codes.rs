//! Ganeti's error codes (rows V1 to V41). `docs/verify.md` explains each, also those that cannot
//! occur in Gantry: scripts pass them to `--ignore-errors`.

use serde::{Deserialize, Serialize};

/// The heading under which a code is printed, in the order of the output (row V50).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// The configuration.
    Config,
    /// The certificate authority.
    Certificates,
    /// The nodes of a group.
    Nodes,
    /// Its instances.
    Instances,
    /// Volumes without an owner.
    Orphans,
    /// N+1.
    Redundancy,
    /// The operator's own checks.
    Hooks,
}

macro_rules! codes {
    ($($name:ident $word:literal $object:literal $section:ident;)*) => {
        /// A kind of problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum Code {
            $(#[doc = $word] #[serde(rename = $word)] $name,)*
        }

        impl Code {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            fn row(self) -> (&'static str, &'static str, Section) {
                match self { $(Self::$name => ($word, $object, Section::$section),)* }
            }
        }
    };
}

codes! {
    ClusterCfg "ECLUSTERCFG" "cluster" Config;
    ClusterDanglingNodes "ECLUSTERDANGLINGNODES" "node" Config;
    ClusterDanglingInst "ECLUSTERDANGLINGINST" "node" Config;
    ClusterFileCheck "ECLUSTERFILECHECK" "cluster" Config;
    ClusterCert "ECLUSTERCERT" "cluster" Certificates;
    ClusterClientCert "ECLUSTERCLIENTCERT" "cluster" Nodes;
    NodeDrbd "ENODEDRBD" "node" Nodes;
    NodeDrbdVersion "ENODEDRBDVERSION" "node" Nodes;
    NodeDrbdHelper "ENODEDRBDHELPER" "node" Nodes;
    NodeFileCheck "ENODEFILECHECK" "node" Nodes;
    NodeHv "ENODEHV" "node" Nodes;
    NodeLvm "ENODELVM" "node" Nodes;
    NodeNet "ENODENET" "node" Nodes;
    NodeOs "ENODEOS" "node" Nodes;
    NodeOrphanInstance "ENODEORPHANINSTANCE" "node" Nodes;
    NodeRpc "ENODERPC" "node" Nodes;
    NodeSsh "ENODESSH" "node" Nodes;
    NodeVersion "ENODEVERSION" "node" Nodes;
    NodeSetup "ENODESETUP" "node" Nodes;
    NodeTime "ENODETIME" "node" Nodes;
    NodeOobPath "ENODEOOBPATH" "node" Nodes;
    NodeUserScripts "ENODEUSERSCRIPTS" "node" Nodes;
    NodeFileStoragePaths "ENODEFILESTORAGEPATHS" "node" Nodes;
    NodeFileStoragePathUnusable "ENODEFILESTORAGEPATHUNUSABLE" "node" Nodes;
    NodeSharedFileStoragePathUnusable "ENODESHAREDFILESTORAGEPATHUNUSABLE" "node" Nodes;
    NodeGlusterStoragePathUnusable "ENODEGLUSTERSTORAGEPATHUNUSABLE" "node" Nodes;
    GroupDifferentPvSize "EGROUPDIFFERENTPVSIZE" "group" Nodes;
    ExTags "EEXTAGS" "node" Nodes;
    InstanceBadNode "EINSTANCEBADNODE" "instance" Instances;
    InstanceDown "EINSTANCEDOWN" "instance" Instances;
    InstanceLayout "EINSTANCELAYOUT" "instance" Instances;
    InstanceMissingDisk "EINSTANCEMISSINGDISK" "instance" Instances;
    InstanceFaultyDisk "EINSTANCEFAULTYDISK" "instance" Instances;
    InstanceWrongNode "EINSTANCEWRONGNODE" "instance" Instances;
    InstanceSplitGroups "EINSTANCESPLITGROUPS" "instance" Instances;
    InstancePolicy "EINSTANCEPOLICY" "instance" Instances;
    InstanceUnsuitableNode "EINSTANCEUNSUITABLENODE" "instance" Instances;
    InstanceMissingCfgParameter "EINSTANCEMISSINGCFGPARAMETER" "instance" Instances;
    NodeOrphanLv "ENODEORPHANLV" "node" Orphans;
    NodeN1 "ENODEN1" "node" Redundancy;
    NodeHooks "ENODEHOOKS" "node" Hooks;
}

impl Code {
    /// Ganeti's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.row().0
    }

    /// What it is about: `cluster`, `group`, `node` or `instance`.
    #[must_use]
    pub fn object_type(self) -> &'static str {
        self.row().1
    }

    /// Where it is printed.
    #[must_use]
    pub fn section(self) -> Section {
        self.row().2
    }

    /// From Ganeti's word.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.as_str() == word)
    }
}
