//! Authorization: peer roles and the access classes of messages.
//!
//! The role comes from the peer's certificate (`gantry://<cluster>/<role>/<id>`), the class from
//! the message type. [`Role::may`] is the only place that compares them.

use serde::{Deserialize, Serialize};

/// The Unix groups whose members may use the daemon's socket by default: administrators, readers,
/// and readers who may also see consoles.
pub const LOCAL_GROUPS: [&str; 3] = ["gantry-admin", "gantry-rdonly", "gantry-console"];

/// Maximum size of a node's report. Each guest takes a few hundred bytes. A lower limit is too
/// small for nodes with thousands of guests; a higher one lets a single node stall the master.
const REPORT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum size of a query, enough for a few thousand names. A lower limit rejects long lists of
/// names; a higher one lets a reader stall the master.
const QUERY_BYTES_MAX: usize = 256 * 1024;

/// The role of a peer, normally taken from its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// A master candidate: a node that may be a Raft member.
    Candidate,
    /// A node that is not a master candidate. It reports to the master and executes its calls.
    Node,
    /// An operator who may run any command.
    Admin,
    /// A read-only user without access to serial consoles.
    Reader,
    /// A read-only user who may also read the serial consoles of all guests.
    Console,
    /// A peer without a client certificate. It may only present a join token.
    Joiner,
    /// A renewal-only node: its certificate is from a retiring CA, and it may do nothing but renew
    /// that certificate. The link assigns this role; it never appears in a certificate.
    RenewalOnly,
}

/// The access class of a message type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Presenting a join token. Needs no certificate.
    Join,
    /// Requesting a new certificate: nodes, including renewal-only ones.
    Renew,
    /// Read-only queries: readers and above.
    Read,
    /// Asking what a job would do: readers and above. The job may have hidden parameters.
    Plan,
    /// Reading the serial console of a guest, which may show passwords and keys.
    ReadConsole,
    /// Making changes: admins, and master candidates that forward a command.
    Operate,
    /// Reports from any node to the master.
    Peer,
    /// Messages between master candidates, and their calls to any node.
    Consensus,
    /// Querying the local node without the master: readers and above, on that machine only.
    ReadLocal,
    /// A local override, which acts on the node without the master: admins, on that machine only.
    OperateLocal,
}

impl Access {
    /// Whether such a message is accepted only from a local process, which the kernel
    /// authenticates. No certificate grants this access.
    #[must_use]
    pub fn is_local_only(self) -> bool {
        matches!(self, Self::ReadLocal | Self::OperateLocal)
    }

    /// Whether a client may send such a message to any node, not only to a master candidate: it
    /// changes nothing and contains no secret.
    #[must_use]
    pub fn is_for_any_node(self) -> bool {
        self == Self::Read
    }
}

impl Role {
    /// Every role, in the order of [`Role`].
    pub const ALL: [Self; 7] = [
        Self::Candidate,
        Self::Node,
        Self::Admin,
        Self::Reader,
        Self::Console,
        Self::Joiner,
        Self::RenewalOnly,
    ];

    /// Whether a peer of this role may send a message of class `access`.
    #[must_use]
    pub fn may(self, access: Access) -> bool {
        match access {
            Access::Join => self != Self::RenewalOnly,
            Access::Renew => matches!(self, Self::Candidate | Self::Node | Self::RenewalOnly),
            Access::Read | Access::Plan => !matches!(self, Self::Joiner | Self::RenewalOnly),
            Access::ReadConsole => matches!(self, Self::Candidate | Self::Admin | Self::Console),
            Access::Operate => matches!(self, Self::Candidate | Self::Admin),
            Access::Peer => matches!(self, Self::Candidate | Self::Node),
            Access::Consensus => self == Self::Candidate,
            Access::ReadLocal => matches!(self, Self::Admin | Self::Reader | Self::Console),
            Access::OperateLocal => self == Self::Admin,
        }
    }

    /// Maximum body size in bytes for a message of class `access` from this role. Decoding
    /// megabytes delays other peers, which is acceptable only for roles that may make changes.
    #[must_use]
    pub fn body_bytes_max(self, access: Access) -> usize {
        match access {
            _ if self.may(Access::Operate) => usize::MAX,
            Access::Peer => REPORT_BYTES_MAX,
            _ => QUERY_BYTES_MAX,
        }
    }

    /// The name used in certificates and messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Candidate => "candidate",
            Self::Node => "node",
            Self::Admin => "admin",
            Self::Reader => "reader",
            Self::Console => "console",
            Self::Joiner => "joiner",
            Self::RenewalOnly => "renewal-only",
        }
    }

    /// Parses the role in a certificate. Returns `None` unless certificates may carry that role.
    #[must_use]
    pub fn from_certificate(name: &str) -> Option<Self> {
        let certified = |role: &Self| !matches!(role, Self::Joiner | Self::RenewalOnly);
        Self::ALL.into_iter().find(|role| certified(role) && role.as_str() == name)
    }
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL_BUT_JOINING: [Access; 9] = [
        Access::Renew,
        Access::Read,
        Access::Plan,
        Access::ReadConsole,
        Access::Operate,
        Access::Peer,
        Access::Consensus,
        Access::ReadLocal,
        Access::OperateLocal,
    ];

    #[test]
    fn readers_can_read_but_not_change_anything() {
        assert!(Role::Reader.may(Access::Read));
        assert!(Role::Reader.may(Access::ReadLocal));
        for access in [Access::Operate, Access::Peer, Access::Consensus, Access::OperateLocal] {
            assert!(!Role::Reader.may(access) && !Role::Console.may(access), "{access:?}");
        }
    }

    #[test]
    fn reading_consoles_needs_a_separate_role() {
        for (role, may) in [(Role::Reader, false), (Role::Node, false), (Role::Console, true)] {
            assert_eq!(role.may(Access::ReadConsole), may, "{role}");
        }
    }

    /// Nodes forward messages for others, and local messages must never be forwarded.
    #[test]
    fn nodes_may_not_send_local_messages() {
        for role in [Role::Candidate, Role::Node, Role::RenewalOnly] {
            assert!(!role.may(Access::ReadLocal) && !role.may(Access::OperateLocal), "{role}");
        }
        assert!(Role::Admin.may(Access::OperateLocal));
    }

    /// If a regular node could make changes, root on that node could control all other nodes.
    #[test]
    fn regular_node_may_only_renew_read_and_report() {
        for (access, may) in [
            (Access::Renew, true),
            (Access::Read, true),
            (Access::Peer, true),
            (Access::Operate, false),
            (Access::Consensus, false),
        ] {
            assert_eq!(Role::Node.may(access), may, "{access:?}");
        }
    }

    #[test]
    fn read_only_roles_have_size_limits() {
        assert_eq!(Role::Reader.body_bytes_max(Access::Plan), QUERY_BYTES_MAX);
        assert_eq!(Role::Node.body_bytes_max(Access::Read), QUERY_BYTES_MAX);
        assert_eq!(Role::Node.body_bytes_max(Access::Peer), REPORT_BYTES_MAX);
        assert_eq!(Role::Admin.body_bytes_max(Access::Plan), usize::MAX);
    }

    #[test]
    fn a_joiner_may_only_join() {
        assert!(Role::Joiner.may(Access::Join));
        for access in ALL_BUT_JOINING {
            assert!(!Role::Joiner.may(access), "{access:?}");
        }
    }

    #[test]
    fn renewal_only_node_may_only_renew() {
        assert!(Role::RenewalOnly.may(Access::Renew));
        for access in [Access::Join, Access::Read, Access::Operate, Access::Peer, Access::Consensus]
        {
            assert!(!Role::RenewalOnly.may(access), "{access:?}");
        }
    }

    #[test]
    fn certificates_cannot_carry_the_joiner_or_renewal_only_role() {
        assert_eq!(Role::from_certificate("joiner"), None);
        assert_eq!(Role::from_certificate("renewal-only"), None);
        assert_eq!(Role::from_certificate("admin"), Some(Role::Admin));
    }
}
