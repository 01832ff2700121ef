//! Parses disk template names.
//!
//! The parser does not check whether the cluster has enabled the template.

use gantry_model::config::DiskTemplate;

/// An unknown disk template name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown disk template; known templates: {}", template_names())]
pub struct TemplateError;

fn template_names() -> String {
    DiskTemplate::ALL.map(DiskTemplate::as_str).join(", ")
}

/// Parses a disk template name.
///
/// # Errors
/// [`TemplateError`] if the name is unknown.
pub fn parse_template(text: &str) -> Result<DiskTemplate, TemplateError> {
    DiskTemplate::from_name(text).ok_or(TemplateError)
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
