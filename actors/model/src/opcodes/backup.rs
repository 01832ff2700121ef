//! Opcodes on exports. An import is a mode of `OP_INSTANCE_CREATE`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::SHUTDOWN_TIMEOUT;
use super::declare::opcode;
use crate::names::{InstanceName, NodeName};
use crate::units::Seconds;

opcode! {
    /// Writes the disks and the description of an instance to a directory of a node.
    BackupExport(instance_name) {
        instance_name: InstanceName as Existing,
        /// The node that keeps the export.
        target_node: NodeName as Existing,
        /// `none`, or one of the cluster's compression tools, for the transfer to that node.
        compress: Compression,
        /// Shut the guest down until its disks are captured.
        shutdown: bool = true,
        /// How long the guest may take to shut down.
        shutdown_timeout: Seconds = SHUTDOWN_TIMEOUT,
        /// Keep the guest down during the whole export if its disks have no snapshots.
        long_sleep: bool,
        /// Remove the instance afterwards.
        remove_instance: bool,
        /// Remove it even if one of its disks cannot be removed.
        ignore_remove_failures: bool,
        /// Copy whole disks, instead of running the script of the OS. Not in Ganeti.
        raw: bool,
        /// Write private OS parameters too, in plain text. Ganeti always does.
        include_private: bool,
        /// Boot the cluster's zeroing image on the disks first.
        zero_free_space: bool,
        /// The time allowed for zeroing, independent of the size of the disks.
        zeroing_timeout_fixed: Option<Seconds>,
        /// The additional time allowed for each MiB of the disks.
        zeroing_timeout_per_mib: Option<Seconds>,
    }
    only {
        destination_x509_ca: (),
        mode: "local",
        x509_key_name: (),
    }
}

opcode! {
    /// Offers an instance that is marked offline to another cluster, or withdraws the offer. The
    /// result has the keys of a [handshake](crate::config::exports::HANDSHAKE_KEYS) except for the
    /// secret, and the instance's `serial`.
    BackupPrepare(instance_name) {
        instance_name: InstanceName as Existing,
        /// Has the key `secret`, which the other cluster must know. Empty withdraws the offer.
        offer: crate::params::PrivateParams as Private,
        /// Fail if the instance no longer has this serial, because it was started or changed.
        serial: Option<u64>,
        /// Offer or withdraw only the description, for a dry run. The instance may be running.
        preview: bool,
        /// An offer marks the instance offline, which it must not be yet, so that only one move
        /// can own the mark. A withdrawal removes the mark.
        mark: bool,
    }
    only {
        mode: "remote",
    }
}

opcode! {
    /// Removes the export of an instance from all nodes.
    BackupRemove(instance_name) {
        /// The instance need not exist any more.
        instance_name: InstanceName,
    }
    either {
        instance_uuid: "",
    }
}

opcode! {
    /// Lists exports as pairs of a node's and an instance's name. Ganeti uses a query.
    BackupQuery {
        /// The nodes to ask. If empty, all.
        nodes: Vec<NodeName> as Existing,
    }
}

/// Where the content of a new instance comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum CreateMode {
    /// From its OS or image.
    #[default]
    Create,
    /// From an export.
    Import,
    /// From an instance of another cluster.
    RemoteImport,
    /// From a backup. Not in Ganeti.
    Restore,
}

/// How data are compressed on their way to another node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Compression {
    #[default]
    None,
    Gzip,
    GzipFast,
    GzipSlow,
    /// A program that Ganeti could run. The job refuses it.
    Other(String),
}

impl FromStr for Compression {
    type Err = std::convert::Infallible;

    fn from_str(tool: &str) -> Result<Self, Self::Err> {
        let mut known = [Self::None, Self::Gzip, Self::GzipFast, Self::GzipSlow].into_iter();
        Ok(known.find(|known| known.to_string() == tool).unwrap_or(Self::Other(tool.to_owned())))
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::GzipFast => "gzip-fast",
            Self::GzipSlow => "gzip-slow",
            Self::Other(tool) => tool,
        })
    }
}

crate::text::as_text!(Compression);
