//! The files from which hotplug scripts that were written for Ganeti read the facts of an
//! interface (X209, H189). Xen starts those scripts, so the daemon cannot set their environment.

use std::io;
use std::path::{Path, PathBuf};

use gantry_model::config::GuestSpec;

use crate::nic::script_environment;

/// Such scripts have this path built in.
const ROOT: &str = "/run/ganeti/xen-hypervisor/nic";

pub(super) fn dir(spec: &GuestSpec) -> PathBuf {
    Path::new(ROOT).join(spec.name.as_str())
}

/// One file for each interface, named by its index.
pub(super) fn write(spec: &GuestSpec, dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    spec.nics.iter().enumerate().try_for_each(|(index, nic)| {
        // The interface has no name yet; the script has it in `$vif`.
        let facts = script_environment(spec, (index, nic), "");
        let facts = facts.iter().filter(|(name, _)| *name != "INTERFACE");
        let text: String = facts.map(|(name, value)| assignment(name, value)).collect();
        std::fs::write(dir.join(index.to_string()), text)
    })
}

fn assignment(name: &str, value: &str) -> String {
    format!("{name}='{}'\n", value.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_not_expanded_by_the_shell() {
        assert_eq!(assignment("TAGS", "a'b $c"), "TAGS='a'\\''b $c'\n");
    }
}
