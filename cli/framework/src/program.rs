//! The names that this program can be invoked as: `gantry`, or a symlink named like a Ganeti tool.

use std::ffi::OsStr;
use std::path::Path;

/// The name of the program itself.
pub const GANTRY: &str = "gantry";

/// A program name, which selects the set of available commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// `gantry`, which has all commands.
    Gantry,
    /// `gnt-cluster`.
    Cluster,
    /// `gnt-node`.
    Node,
    /// `gnt-group`.
    Group,
    /// `gnt-network`.
    Network,
    /// `gnt-filter`.
    Filter,
    /// `gnt-backup`.
    Backup,
    /// `gnt-image`, which Ganeti does not have.
    Image,
    /// `gnt-os`.
    Os,
    /// `gnt-storage`.
    Storage,
    /// `gnt-instance`.
    Instance,
    /// `gnt-job`.
    Job,
    /// `gnt-debug`.
    Debug,
    /// `lvmstrap`.
    Lvmstrap,
    /// `ovfconverter`.
    Ovf,
    /// `hbal`.
    Hbal,
    /// `hail`.
    Hail,
    /// `hspace`.
    Hspace,
    /// `hcheck`.
    Hcheck,
    /// `hroller`.
    Hroller,
    /// `hinfo`.
    Hinfo,
    /// `hsqueeze`.
    Hsqueeze,
    /// `hscan`.
    Hscan,
    /// `harep`.
    Harep,
    /// A Ganeti tool: its name, and the noun and verb of the `gantry` command that it is an alias
    /// of.
    Tool(&'static str, [&'static str; 2]),
}

/// All programs except `gantry`. Each is installed as a symlink.
pub const LINKS: &[Program] = Program::ALL.split_at(1).1;

impl Program {
    /// All programs, with `gantry` first.
    pub const ALL: [Self; 38] = [
        Self::Gantry,
        Self::Cluster,
        Self::Node,
        Self::Group,
        Self::Network,
        Self::Filter,
        Self::Backup,
        Self::Image,
        Self::Os,
        Self::Storage,
        Self::Instance,
        Self::Job,
        Self::Debug,
        Self::Lvmstrap,
        Self::Ovf,
        Self::Hbal,
        Self::Hail,
        Self::Hspace,
        Self::Hcheck,
        Self::Hroller,
        Self::Hinfo,
        Self::Hsqueeze,
        Self::Hscan,
        Self::Harep,
        Self::Tool("burnin", ["cluster", "burnin"]),
        Self::Tool("cfgshell", ["state", "shell"]),
        Self::Tool("check-cert-expired", ["local", "check-cert-expired"]),
        Self::Tool("cluster-merge", ["cluster", "merge"]),
        Self::Tool("confd-client", ["gateway", "test-confd"]),
        Self::Tool("daemon-util", ["local", "daemon-util"]),
        Self::Tool("fmtjson", ["debug", "fmtjson"]),
        Self::Tool("ganeti-listrunner", ["debug", "listrunner"]),
        Self::Tool("ganeti-watcher", ["local", "watcher"]),
        Self::Tool("mon-collector", ["gateway", "collect"]),
        Self::Tool("query-config", ["gateway", "query-config"]),
        Self::Tool("sanitize-config", ["state", "sanitize"]),
        Self::Tool("users-setup", ["local", "users-setup"]),
        Self::Tool("vcluster-setup", ["debug", "vcluster-setup"]),
    ];

    /// The name of the executable or symlink.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Gantry => GANTRY,
            Self::Cluster => "gnt-cluster",
            Self::Node => "gnt-node",
            Self::Group => "gnt-group",
            Self::Network => "gnt-network",
            Self::Filter => "gnt-filter",
            Self::Backup => "gnt-backup",
            Self::Image => "gnt-image",
            Self::Os => "gnt-os",
            Self::Storage => "gnt-storage",
            Self::Instance => "gnt-instance",
            Self::Job => "gnt-job",
            Self::Debug => "gnt-debug",
            Self::Lvmstrap => "lvmstrap",
            Self::Ovf => "ovfconverter",
            Self::Hbal => "hbal",
            Self::Hail => "hail",
            Self::Hspace => "hspace",
            Self::Hcheck => "hcheck",
            Self::Hroller => "hroller",
            Self::Hinfo => "hinfo",
            Self::Hsqueeze => "hsqueeze",
            Self::Hscan => "hscan",
            Self::Harep => "harep",
            Self::Tool(name, _) => name,
        }
    }

    /// Whether the program is an alias of a single command.
    #[must_use]
    pub fn is_tool(self) -> bool {
        self.command().is_some()
    }

    /// The noun and verb of the `gantry` command that this program is an alias of, if any.
    #[must_use]
    pub fn command(self) -> Option<[&'static str; 2]> {
        match self {
            Self::Tool(_, words) => Some(words),
            _ if self == Self::Gantry || self.noun().is_some() => None,
            _ => Some(["placement", self.name()]),
        }
    }

    /// Whether this is a placement tool. These parse their options as Ganeti's htools do.
    #[must_use]
    pub fn is_placement_tool(self) -> bool {
        self.command().is_some_and(|[noun, _]| noun == "placement")
    }

    /// The `gantry` noun whose commands this program offers, such as `job` for `gnt-job`.
    #[must_use]
    pub fn noun(self) -> Option<&'static str> {
        match self {
            Self::Lvmstrap => Some(self.name()),
            Self::Ovf => Some("ovf"),
            _ => self.name().strip_prefix("gnt-"),
        }
    }

    /// Options that are prepended when a placement tool is invoked by its Ganeti name, so that it
    /// proposes the moves that existing scripts expect.
    pub fn tool_options(self) -> &'static [&'static str] {
        match self {
            Self::Hbal => &["--algorithm=hbal"],
            _ => &[],
        }
    }

    /// Identifies the program by the file name in `path`. An unknown name means `gantry`.
    #[must_use]
    pub fn from_path(path: &OsStr) -> Self {
        let name = Path::new(path).file_name();
        let found = Self::ALL.into_iter().find(|program| name == Some(OsStr::new(program.name())));
        found.unwrap_or(Self::Gantry)
    }

    /// Rewrites `gantry <noun> <verb>` in a message to the symlink names, unless this is `gantry`.
    #[must_use]
    pub fn rewrite_command_names(self, text: &str) -> String {
        let mut text = text.to_owned();
        if self == Self::Gantry {
            return text;
        }
        if let Some([noun, verb]) = self.command() {
            return text.replace(&format!("{GANTRY} {noun} {verb}"), self.name());
        }
        for link in Self::ALL {
            if let Some(noun) = link.noun() {
                text = text.replace(&format!("{GANTRY} {noun} "), &format!("{} ", link.name()));
            }
        }
        text
    }

    /// The output of `--version`. The symlinks use Ganeti's format, because scripts parse it.
    #[must_use]
    pub fn version_line(self) -> String {
        let version = env!("CARGO_PKG_VERSION");
        match self {
            Self::Gantry => format!("{GANTRY} {version}"),
            _ => format!("{} (ganeti gantry-v{version}) {version}", self.name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_name_selects_the_program() {
        for (path, program) in [
            ("gantry", Program::Gantry),
            ("/usr/sbin/gnt-instance", Program::Instance),
            ("./gnt-job", Program::Job),
            ("/gnt-job/gantry", Program::Gantry),
            ("gnt-unheard-of", Program::Gantry),
            ("", Program::Gantry),
        ] {
            assert_eq!(Program::from_path(OsStr::new(path)), program, "{path}");
        }
    }

    #[test]
    fn messages_use_link_names_if_invoked_through_a_link() {
        let text = "see `gantry job info 7`, then `gantry daemon`; gantry instance-like";
        assert_eq!(Program::Gantry.rewrite_command_names(text), text);
        let expected = "see `gnt-job info 7`, then `gantry daemon`; gantry instance-like";
        assert_eq!(Program::Instance.rewrite_command_names(text), expected);
    }

    // covers: C224
    #[test]
    fn links_print_the_version_in_ganetis_format() {
        let version = env!("CARGO_PKG_VERSION");
        let line = Program::Instance.version_line();
        assert_eq!(line, format!("gnt-instance (ganeti gantry-v{version}) {version}"));
    }
}
