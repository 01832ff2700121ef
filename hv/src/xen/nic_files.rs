//! NIC description files for hotplug scripts that were written for Ganeti.
//!
//! Xen starts these scripts, so the daemon cannot set their environment.

use std::io;
use std::path::{Path, PathBuf};

use gantry_model::config::GuestSpec;

use crate::network::script_environment;

/// The parent directory of the NIC files. This path is hard-coded in Ganeti's scripts.
const ROOT: &str = "/run/ganeti/xen-hypervisor/nic";

pub(super) fn dir(spec: &GuestSpec) -> PathBuf {
    Path::new(ROOT).join(spec.name.as_str())
}

/// Writes one file per NIC, named after its index.
pub(super) fn write(spec: &GuestSpec, dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    for (index, nic) in spec.nics.iter().enumerate() {
        // The interface has no name yet; the script gets it in `$vif`.
        let environment = script_environment(spec, index, nic, "");
        let variables = environment.iter().filter(|(name, _)| *name != "INTERFACE");
        let text: String = variables.map(|(name, value)| format_assignment(name, value)).collect();
        std::fs::write(dir.join(index.to_string()), text)?;
    }
    Ok(())
}

// This does not use shlex, because values in these files are always in single quotes.
fn format_assignment(name: &str, value: &str) -> String {
    format!("{name}='{}'\n", value.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_not_expanded_by_the_shell() {
        assert_eq!(format_assignment("TAGS", "a'b $c"), "TAGS='a'\\''b $c'\n");
    }
}
