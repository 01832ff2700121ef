//! Ganeti's error codes for `gnt-cluster verify`.
//!
//! `docs/verify-codes.md` explains each. Codes that cannot occur in Gantry are included, because
//! scripts pass them to `--ignore-errors`.

use serde::{Deserialize, Serialize};

/// The heading under which a code is printed, in the order of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// The configuration.
    Config,
    /// The certificate authority.
    Certificates,
    /// The nodes of a group.
    Nodes,
    /// The instances of a group.
    Instances,
    /// Volumes without an owner.
    Orphans,
    /// N+1 redundancy.
    Redundancy,
    /// The operator's own checks.
    Hooks,
}

/// The kind of object that a code is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectType {
    Cluster,
    Group,
    Node,
    Instance,
    /// Not in Ganeti.
    Repository,
}

impl ObjectType {
    /// Ganeti's name for the object type.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Group => "group",
            Self::Node => "node",
            Self::Instance => "instance",
            Self::Repository => "repository",
        }
    }
}

macro_rules! codes {
    ($($name:ident $word:literal $object:ident $section:ident;)*) => {
        /// A kind of problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum Code {
            $(#[doc = $word] #[serde(rename = $word)] $name,)*
        }

        impl Code {
            /// All codes.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            fn row(self) -> (&'static str, ObjectType, Section) {
                match self { $(Self::$name => ($word, ObjectType::$object, Section::$section),)* }
            }
        }
    };
}

codes! {
    ClusterCfg "ECLUSTERCFG" Cluster Config;
    ClusterDanglingNodes "ECLUSTERDANGLINGNODES" Node Config;
    ClusterDanglingInst "ECLUSTERDANGLINGINST" Node Config;
    ClusterFileCheck "ECLUSTERFILECHECK" Cluster Config;
    ClusterCert "ECLUSTERCERT" Cluster Certificates;
    ClusterAcme "ECLUSTERACME" Cluster Certificates;
    ClusterNotify "ECLUSTERNOTIFY" Cluster Config;
    ClusterClientCert "ECLUSTERCLIENTCERT" Cluster Nodes;
    NodeDrbd "ENODEDRBD" Node Nodes;
    NodeDrbdVersion "ENODEDRBDVERSION" Node Nodes;
    NodeDrbdHelper "ENODEDRBDHELPER" Node Nodes;
    NodeFileCheck "ENODEFILECHECK" Node Nodes;
    NodeHv "ENODEHV" Node Nodes;
    NodeLvm "ENODELVM" Node Nodes;
    NodeNet "ENODENET" Node Nodes;
    NodeOs "ENODEOS" Node Nodes;
    NodePci "ENODEPCI" Node Nodes;
    NodeOrphanInstance "ENODEORPHANINSTANCE" Node Nodes;
    NodeRpc "ENODERPC" Node Nodes;
    NodeSsh "ENODESSH" Node Nodes;
    NodeVersion "ENODEVERSION" Node Nodes;
    NodeSetup "ENODESETUP" Node Nodes;
    NodeTime "ENODETIME" Node Nodes;
    NodeOobPath "ENODEOOBPATH" Node Nodes;
    NodeController "ENODECONTROLLER" Node Nodes;
    NodeWatchdog "ENODEWATCHDOG" Node Nodes;
    NodeAbsent "ENODEABSENT" Node Nodes;
    NodeFenced "ENODEFENCED" Node Nodes;
    GroupWatchdog "EGROUPWATCHDOG" Group Nodes;
    NodeUserScripts "ENODEUSERSCRIPTS" Node Nodes;
    NodeFileStoragePaths "ENODEFILESTORAGEPATHS" Node Nodes;
    NodeFileStoragePathUnusable "ENODEFILESTORAGEPATHUNUSABLE" Node Nodes;
    NodeSharedFileStoragePathUnusable "ENODESHAREDFILESTORAGEPATHUNUSABLE" Node Nodes;
    NodeGlusterStoragePathUnusable "ENODEGLUSTERSTORAGEPATHUNUSABLE" Node Nodes;
    NodeStorage "ENODESTORAGE" Node Nodes;
    GroupStorage "EGROUPSTORAGE" Group Nodes;
    GroupDifferentPvSize "EGROUPDIFFERENTPVSIZE" Group Nodes;
    ExTags "EEXTAGS" Node Nodes;
    InstanceBadNode "EINSTANCEBADNODE" Instance Instances;
    InstanceDown "EINSTANCEDOWN" Instance Instances;
    InstanceLayout "EINSTANCELAYOUT" Instance Instances;
    InstanceMissingDisk "EINSTANCEMISSINGDISK" Instance Instances;
    InstanceOldDisk "EINSTANCEOLDDISK" Instance Instances;
    InstanceFaultyDisk "EINSTANCEFAULTYDISK" Instance Instances;
    InstanceWrongNode "EINSTANCEWRONGNODE" Instance Instances;
    InstanceSplitGroups "EINSTANCESPLITGROUPS" Instance Instances;
    InstancePolicy "EINSTANCEPOLICY" Instance Instances;
    InstanceUnsuitableNode "EINSTANCEUNSUITABLENODE" Instance Instances;
    InstanceMissingCfgParameter "EINSTANCEMISSINGCFGPARAMETER" Instance Instances;
    InstanceBackup "EINSTANCEBACKUP" Instance Config;
    InstanceDrill "EINSTANCEDRILL" Instance Config;
    InstanceSnapshot "EINSTANCESNAPSHOT" Instance Config;
    InstanceReplica "EINSTANCEREPLICA" Instance Config;
    InstanceRepair "EINSTANCEREPAIR" Instance Config;
    InstanceAffinity "EINSTANCEAFFINITY" Instance Config;
    RepositoryPrune "EREPOSITORYPRUNE" Repository Config;
    RepositoryCopy "EREPOSITORYCOPY" Repository Config;
    RepositoryDamage "EREPOSITORYDAMAGE" Repository Config;
    ClusterWorkflow "ECLUSTERWORKFLOW" Cluster Config;
    ClusterTask "ECLUSTERTASK" Cluster Config;
    NodeOrphanLv "ENODEORPHANLV" Node Orphans;
    NodeN1 "ENODEN1" Node Redundancy;
    NodeHooks "ENODEHOOKS" Node Hooks;
}

impl Code {
    /// Ganeti's name for the code, such as `ENODELVM`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.row().0
    }

    /// The kind of object that the code is about.
    #[must_use]
    pub fn object_type(self) -> ObjectType {
        self.row().1
    }

    /// The section in which the code is printed.
    #[must_use]
    pub fn section(self) -> Section {
        self.row().2
    }

    /// Parses Ganeti's name for a code.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.as_str() == word)
    }
}
