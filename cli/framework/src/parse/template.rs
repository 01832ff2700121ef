//! Words for disk templates.
//!
//! What a cluster has enabled is not known here.

use gantry_model::config::DiskTemplate;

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

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C200 O106
    #[test]
    fn every_template_of_ganeti_is_known() {
        for word in "diskless file sharedfile plain blockdev drbd rbd ext gluster".split(' ') {
            assert_eq!(parse_template(word).map(DiskTemplate::as_str), Ok(word));
        }
        assert_eq!(parse_template("nosuch"), Err(TemplateError));
    }
}
