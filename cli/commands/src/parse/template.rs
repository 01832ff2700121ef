//! Words for disk templates, and those of Ganeti for hypervisors that come with later work.
//!
//! What a cluster has enabled is not known here.

use gantry_model::objects::DiskTemplate;

/// Ganeti's hypervisors that come later.
const LATER_HYPERVISORS: [&str; 4] = ["chroot", "lxc", "xen-hvm", "xen-pvm"];

/// A word that is no disk template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown disk template; known templates: {}", known())]
pub struct TemplateError;

fn known() -> String {
    DiskTemplate::ALL.map(DiskTemplate::as_str).join(", ")
}

/// Reads a disk template.
///
/// # Errors
/// When there is none of this name.
pub fn parse_template(text: &str) -> Result<DiskTemplate, TemplateError> {
    DiskTemplate::from_word(text).ok_or(TemplateError)
}

/// Whether it is the name of a hypervisor that comes later.
pub(crate) fn is_later_hypervisor(name: &str) -> bool {
    LATER_HYPERVISORS.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::params::HypervisorKind;

    // covers: C200 O106
    #[test]
    fn every_template_of_ganeti_is_known() {
        for word in "diskless file sharedfile plain blockdev drbd rbd ext gluster".split(' ') {
            assert_eq!(parse_template(word).map(DiskTemplate::as_str), Ok(word));
        }
        assert_eq!(parse_template("nosuch"), Err(TemplateError));
    }

    #[test]
    fn what_is_there_does_not_come_later() {
        assert!(LATER_HYPERVISORS.iter().all(|word| HypervisorKind::from_word(word).is_none()));
    }
}
