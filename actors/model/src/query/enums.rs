//! Enums for the columns that have a fixed set of values.

use serde::{Deserialize, Serialize};

/// Declares enums whose variants are displayed and encoded as the given strings.
macro_rules! words {
    ($(
        $(#[$doc:meta])*
        $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)* }
    )*) => { $(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum $name {
            $($(#[$variant_doc])* #[serde(rename = $word)] $variant,)*
        }

        impl $name {
            /// Every value, in the order of declaration.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The value as it appears in lists and filters.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }
    )* };
}

words! {
    /// The column `status` of instances: the actual state compared with the desired state.
    InstanceStatus {
        /// It should run, and does.
        Running = "running",
        /// It is marked as stopped, and does not run.
        AdminDown = "ADMIN_down",
        /// Its memory is saved on its node, and the next start continues it. Not in Ganeti.
        AdminSuspended = "ADMIN_suspended",
        /// It is marked offline, and does not run.
        AdminOffline = "ADMIN_offline",
        /// It was shut down from inside, which the cluster allows.
        UserDown = "USER_down",
        /// It should run, but does not.
        ErrorDown = "ERROR_down",
        /// It runs, but should not.
        ErrorUp = "ERROR_up",
        /// It runs on a node other than its primary node.
        WrongNode = "ERROR_wrongnode",
        /// Its primary node does not answer.
        NodeDown = "ERROR_nodedown",
        /// Its primary node is marked offline.
        NodeOffline = "ERROR_nodeoffline",
    }

    /// The column `disk_health` of instances: the first problem of any of its disks.
    DiskHealth {
        /// No disk has a problem.
        Healthy = "ok",
        /// The storage on the primary node is missing or has failed.
        Failed = "failed",
        /// The storage on the primary node has failed, and the other replica is outdated.
        OnlyCopyFailed = "only-copy-failed",
        /// The replica on the primary node has missed writes.
        Outdated = "outdated",
        /// The storage on the secondary node has failed.
        SecondaryFailed = "secondary-failed",
        /// The replicas cannot reach each other.
        Disconnected = "disconnected",
        /// The replicas have stopped connecting, usually after a split brain.
        StandAlone = "standalone",
        /// One replica is being copied to the other.
        Syncing = "syncing",
        /// A restore has overwritten only a part of the disk.
        PartlyRestored = "partly-restored",
        /// A failed reinstallation may have overwritten the disk.
        PartlyInstalled = "partly-installed",
        /// The disk was lost with its device.
        Lost = "lost",
        /// The disk's thin pool is nearly or completely full.
        PoolFull = "pool-full",
    }

    /// The column `role` of nodes. Unlike [`NodeRole`], which an operator sets, it also shows the
    /// master and the witnesses.
    ///
    /// [`NodeRole`]: crate::config::NodeRole
    DisplayedRole {
        /// The current master.
        Master = "M",
        /// A master candidate that is not the master.
        Candidate = "C",
        /// It gets no new instances.
        Drained = "D",
        /// It is marked offline.
        Offline = "O",
        /// It votes, but never becomes the master.
        Witness = "W",
        /// None of the above.
        Regular = "R",
    }
}

impl InstanceStatus {
    /// Whether the status starts with `ERROR`: something is wrong with the instance or its node.
    #[must_use]
    pub fn is_error(self) -> bool {
        !matches!(
            self,
            Self::Running
                | Self::AdminDown
                | Self::AdminSuspended
                | Self::AdminOffline
                | Self::UserDown
        )
    }
}
