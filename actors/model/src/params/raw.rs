//! Hypervisor parameters in an opcode, before they are validated for a specific hypervisor.
//!
//! Another field of the opcode, or the instance's configuration, determines the hypervisor.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::hypervisor::{HvOverrides, HypervisorKind};
use super::value::{ParamError, ParamRef, ParamValue};

/// Parameter values by name. [`RawHvParams::to_overrides`] validates them for a hypervisor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RawHvParams(BTreeMap<String, ParamValue>);

impl RawHvParams {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds or replaces a parameter.
    pub fn insert(&mut self, name: String, value: ParamValue) {
        self.0.insert(name, value);
    }

    /// Keeps only the parameters for which `is_wanted` returns true.
    pub fn retain(&mut self, mut is_wanted: impl FnMut(&str, ParamRef<'_>) -> bool) {
        self.0.retain(|name, value| is_wanted(name, value.as_ref()));
    }

    /// The names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, ParamRef<'_>)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_ref()))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Converts the parameters to overrides for `hypervisor`.
    ///
    /// # Errors
    /// A [`ParamError`] for the first unknown parameter or invalid value.
    pub fn to_overrides(&self, hypervisor: HypervisorKind) -> Result<HvOverrides, ParamError> {
        let mut overrides = HvOverrides::none(hypervisor);
        self.merge_into(&mut overrides)?;
        Ok(overrides)
    }

    /// Sets these parameters in `overrides`.
    ///
    /// # Errors
    /// See [`RawHvParams::to_overrides`].
    pub fn merge_into(&self, overrides: &mut HvOverrides) -> Result<(), ParamError> {
        for (name, value) in &self.0 {
            overrides.set(name, &value.as_ref().to_text())?;
        }
        Ok(())
    }
}

impl From<&HvOverrides> for RawHvParams {
    fn from(overrides: &HvOverrides) -> Self {
        let values = overrides.values().into_iter();
        Self(values.map(|(name, value)| (name.to_owned(), value.to_value())).collect())
    }
}

impl Serialize for RawHvParams {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value.as_ref())))
    }
}

impl<'de> Deserialize<'de> for RawHvParams {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let values: BTreeMap<String, Scalar> = BTreeMap::deserialize(deserializer)?;
        Ok(Self(values.into_iter().map(|(name, Scalar(value))| (name, value)).collect()))
    }
}

struct Scalar(ParamValue);

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ScalarVisitor)
    }
}

struct ScalarVisitor;

impl Visitor<'_> for ScalarVisitor {
    type Value = Scalar;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("true, false, a whole number or text")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Scalar, E> {
        Ok(Scalar(ParamRef::Flag(value).to_value()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Scalar, E> {
        let number = u32::try_from(value).map_err(|_| E::custom("a number beyond 32 bits"))?;
        Ok(Scalar(ParamRef::Number(number).to_value()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Scalar, E> {
        Ok(Scalar(ParamRef::Text(value).to_value()))
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for RawHvParams {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "RawHvParams".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({
            "type": "object",
            "additionalProperties": { "type": ["boolean", "integer", "string"] }
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_keep_their_types_and_are_checked_by_the_hypervisor() {
        let document = json!({ "acpi": false, "cpu_cores": 2, "boot_order": "disk" });
        let params: RawHvParams = serde_json::from_value(document.clone()).expect("scalars");
        assert_eq!(serde_json::to_value(&params).expect("encodes"), document);
        let overrides = params.to_overrides(HypervisorKind::Kvm).expect("kvm has them");
        assert_eq!(RawHvParams::from(&overrides), params);
        let error = params.to_overrides(HypervisorKind::Fake).expect_err("fake does not");
        assert!(error.to_string().contains("acpi"), "{error}");
        for wrong in [json!({ "a": [1] }), json!({ "a": -1 }), json!({ "a": null }), json!([])] {
            assert!(serde_json::from_value::<RawHvParams>(wrong.clone()).is_err(), "{wrong}");
        }
    }
}
