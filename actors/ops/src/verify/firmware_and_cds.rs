//! Checks an instance's secure boot certificates, and the copies of the ISOs in its drives.

use gantry_model::config::Instance;
use gantry_model::config::images::ImageKind;
use gantry_model::params::HvParams;
use gantry_model::verify::Code;

use super::{Findings, Scope};
use crate::format_names;
use crate::steps::imaging::find_image;

pub(super) fn check(scope: &Scope<'_>, instance: &Instance, findings: &mut Findings) {
    let name = instance.name.as_str();
    let primary = scope.state.nodes.get(&instance.primary);
    if let Some((_, report)) = primary.and_then(|node| scope.evidence.health_report(node))
        && report.guests_lacking_certificates.contains(&instance.uuid)
    {
        let text = "its secure boot lacks Microsoft's certificates of 2023".to_owned();
        let fix = format!(
            "suspend BitLocker if it uses that, shut it down, and run `gnt-instance startup \
             --enroll-certificates {name}`"
        );
        findings.add_warning(Code::InstanceMissingCfgParameter, name, text, fix);
    }
    // Filling in the parameters of every instance is slow in a large cluster.
    if scope.cluster.images.iter().all(|image| image.kind != ImageKind::Iso) {
        return;
    }
    let HvParams::Kvm(params) = scope.cluster.hvparams_of(instance) else { return };
    for image in params.stored_isos().filter_map(|iso| find_image(scope.cluster, iso).ok()) {
        let hosts = scope.nodes.iter().filter(|node| node.vm_capable && !node.offline);
        let lacking = hosts.filter(|node| !image.nodes.contains(&node.uuid));
        if let Some(nodes) = format_names(lacking.map(|node| node.name.as_str())) {
            let text = format!(
                "an automatic failover to {nodes} would not find its ISO {} there",
                image.name
            );
            let fix = format!("run `gnt-image copy {}`, or eject the CD", image.name);
            findings.add_warning(Code::InstanceMissingDisk, name, text, fix);
        }
    }
}
