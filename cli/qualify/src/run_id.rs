//! The id of one qualification, which is part of the name of everything that it creates.

use std::fmt;
use std::str::FromStr;

use gantry_model::config::images::upload_location;
use gantry_model::config::qualification::{NAME_PREFIX, TAG_PREFIX};
use gantry_model::names::{ImageName, InstanceName, RuleSetName};
use uuid::Uuid;

use crate::image::ImageKind;

/// Displayed as eight hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunId(u32);

#[derive(Debug, thiserror::Error)]
#[error("the id of a run has eight hexadecimal digits")]
pub(crate) struct InvalidRunId;

impl RunId {
    pub(crate) fn generate() -> Self {
        Self(Uuid::new_v4().as_fields().0)
    }

    /// The tag of the run's instances, and of a node while the run has it out of service.
    pub(crate) fn tag(self) -> String {
        format!("{TAG_PREFIX}{self}")
    }

    /// What all names of the run begin with.
    pub(crate) fn name_prefix(self) -> String {
        format!("{NAME_PREFIX}{self}-")
    }

    pub(crate) fn instance_name(self, number: u32) -> InstanceName {
        InstanceName::new(&format!("{}{number}", self.name_prefix())).expect("a valid name")
    }

    /// Whether [`Self::instance_name`] can return this name.
    pub(crate) fn has_instance_name(self, name: &InstanceName) -> bool {
        let number = name.as_str().strip_prefix(&self.name_prefix());
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    }

    pub(crate) fn image_name(self, kind: ImageKind) -> ImageName {
        ImageName::new(&format!("{}{}", self.name_prefix(), kind.as_str())).expect("a valid name")
    }

    /// The run that has uploaded an image. The name alone could be an operator's, such as
    /// `qualify-20270110-root`.
    pub(crate) fn from_image(name: &ImageName, source: &str) -> Option<Self> {
        let (id, _) = name.as_str().strip_prefix(NAME_PREFIX)?.split_once('-')?;
        let run: Self = id.parse().ok()?;
        let is_own =
            |kind| run.image_name(kind) == *name && upload_location(run.upload_id(kind)) == source;
        ImageKind::ALL.into_iter().any(is_own).then_some(run)
    }

    /// The id under which an image is uploaded, so that a cleanup can discard an unfinished one.
    pub(crate) fn upload_id(self, kind: ImageKind) -> Uuid {
        Uuid::from_fields(self.0, kind as u16, 0, b"qualify\0")
    }

    pub(crate) fn rule_set_name(self) -> RuleSetName {
        RuleSetName::new(&format!("{}ping", self.name_prefix())).expect("a valid name")
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl FromStr for RunId {
    type Err = InvalidRunId;

    fn from_str(text: &str) -> Result<Self, InvalidRunId> {
        let id = u32::from_str_radix(text, 16).ok().map(Self);
        id.filter(|id| id.to_string() == text).ok_or(InvalidRunId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_names_of_a_run_belong_to_it() {
        let run = RunId(0xab);
        let has = |name| run.has_instance_name(&InstanceName::new(name).expect("valid"));
        assert!(has("qualify-000000ab-7"));
        assert!(!has("qualify-000000ab-7-copy") && !has("qualify-000000ac-7"));

        let upload = upload_location(run.upload_id(ImageKind::BootDisk));
        let owner = |name, source| RunId::from_image(&ImageName::new(name).expect("valid"), source);
        assert_eq!(owner("qualify-000000ab-boot", &upload), Some(run));
        assert_eq!(owner("qualify-000000ab-boot", "/srv/mine.img"), None);
        assert_eq!(owner("qualify-000000ab-mine", &upload), None);
        assert_eq!(owner("qualify-ab-boot", &upload), None);
    }
}
