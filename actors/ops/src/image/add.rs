//! OP_IMAGE_ADD: adds an image from a file or a URL. Ganeti has no such opcode.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Node;
use gantry_model::config::images::{
    ImageKind, ImageSource, is_checksum, is_download, strip_query, upload_of,
};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::opcodes::ImageAdd;
use gantry_model::rpc::calls::{ImageAction, ImageAnswer, NodeImage};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::{MiB, Millis};

use super::NewImage;
use super::copy::Distribution;
use crate::node::listing::find_online;
use crate::steps::progress::next_report_delay;
use crate::{LogicalUnit, one_stage, require_answer, wrong_input, wrong_state};

fn check_source_field(field: &str, location: &str) -> Result<(), Fault> {
    gantry_model::config::images::check_image_location(location)
        .map_err(|accepted| wrong_input(format!("{field} must be {accepted}")))
}

fn check_keyring(location: &str) -> Result<(), Fault> {
    if is_download(location) {
        return Err(wrong_input(
            "keyring must be a file on the node: a downloaded one would prove nothing",
        ));
    }
    check_source_field("keyring", location)
}

fn target_node<'a>(op: &ImageAdd, state: &'a ClusterState) -> Result<&'a Node, Fault> {
    let master = state.master.and_then(|uuid| state.nodes.get(&uuid)).map(|node| &node.name);
    let name = op.node_name.as_ref().or(master).ok_or_else(|| wrong_state("there is no master"))?;
    find_online(state, name).map(AsRef::as_ref)
}

/// Returns the query that checks whether the source file is an image, if that can be done up front.
/// A file must not be parsed before it is verified, and a compressed one must be unpacked first.
fn image_query(op: &ImageAdd) -> Option<TypedQuery<MiB>> {
    let has_proof = op.checksum.is_some() || op.checksums.is_some() || op.signature.is_some();
    let is_compressed = [".gz", ".xz", ".zst"].iter().any(|suffix| op.source.ends_with(suffix));
    (!has_proof && !is_compressed && op.source.starts_with('/'))
        .then(|| TypedQuery::image(&op.source))
}

impl LogicalUnit for ImageAdd {
    type Plan = (NewImage, NodeName, Distribution);

    fn check_arguments(&self) -> Result<(), Fault> {
        if upload_of(&self.source).is_none() {
            check_source_field("source", &self.source)?;
        }
        if let Some(checksums) = &self.checksums {
            check_source_field("checksums", checksums)?;
        }
        if let Some(signature) = &self.signature {
            check_source_field("signature", signature)?;
        }
        if let Some(keyring) = &self.keyring {
            check_keyring(keyring)?;
        }
        let proofs = [&self.checksum, &self.checksums, &self.signature, &self.keyring];
        let has_proof = proofs.iter().any(|proof| proof.is_some());
        let problem = if self.checksum.as_deref().is_some_and(|checksum| !is_checksum(checksum)) {
            "checksum must be a SHA-256 or SHA-512: 64 or 128 hexadecimal digits"
        } else if self.signature.is_some() && self.keyring.is_none() {
            "signature and keyring must be given together"
        } else if self.keyring.is_some() && self.signature.is_none() && self.checksums.is_none() {
            "keyring needs a signature, or a list of checksums that contains one"
        } else if has_proof && self.no_verify {
            "no_verify cannot be used with a checksum or a signature"
        } else if is_download(&self.source) && !has_proof && !self.no_verify {
            "a download needs --checksum, --checksums or --signature; --no-verify accepts it anyway"
        } else {
            return Ok(());
        };
        Err(wrong_input(problem))
    }

    fn locks(&self, _stage: u32, _state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(one_stage([]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let node = target_node(self, state)?.uuid;
        let mut queries = Distribution::queries(state);
        queries.extend(image_query(self).map(|query| (node, FactQuery::from(query))));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Plan, Fault> {
        state.check_new_image(&self.image_name)?;
        let node = target_node(self, state)?;
        if let Some(query) = image_query(self) {
            require_answer(facts, node, &query)?;
        }
        Ok((
            NewImage::new(node.uuid, &self.image_name, strip_query(&self.source), facts),
            node.name.clone(),
            Distribution::new(state, facts, &[node.uuid]),
        ))
    }

    fn steps(&self, plan: &Self::Plan, done: &[StepRecord]) -> Vec<Step> {
        let (new_image, node, distribution) = plan;
        let Self { source: image, checksum, checksums, signature, keyring, .. } = self.clone();
        let downloads = checksums
            .iter()
            .chain(&signature)
            .chain([&image])
            .any(|location| is_download(location));
        let source = ImageSource { image, checksum, checksums, signature, keyring };
        let reports = done
            .iter()
            .filter(|record| record.answer::<NodeImage>() == Some(&ImageAnswer::Downloading));
        let download = |nth| {
            // A canceled job ends at its next report.
            let usual = Millis(match nth {
                0..12 => 5_000,
                12..240 => 15_000,
                _ => 300_000,
            });
            let report_after = next_report_delay(nth, usual);
            let action = ImageAction::Download { source: source.clone(), report_after };
            let step = new_image.step("download the image", action);
            match nth {
                0 => step.with_message(format!("Downloading to node {node}")),
                _ => step.undone_by(None),
            }
        };
        let mut steps: Vec<_> =
            (0..reports.count() + usize::from(downloads)).map(download).collect();
        let store = new_image.step("store the image", ImageAction::Store { source });
        steps.push(store.with_message(format!("Storing {} on node {node}", new_image.source)));
        steps.push(new_image.add_step(done));
        if let Some((content, ImageKind::Iso)) = new_image.stored(done) {
            steps.extend(distribution.steps(new_image.uuid, &content, done));
        }
        steps
    }
}
