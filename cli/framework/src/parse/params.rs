//! Parses hypervisor and backend parameters: `-H kvm:acpi=false`, `-B maxmem=1G,vcpus=2`.

use std::collections::BTreeMap;

use gantry_model::params::{
    BackendOverrides, BackendParams, HvOverrides, HypervisorKind, ParamError, ParamKind, ParamRef,
    ParamSpec, ParameterSet,
};
use gantry_model::units::MiB;

use super::ParseError;
use super::keyval::{KeyValue, KeyValues};
use super::size::parse_size;

/// The value that leaves a parameter at its default.
const DEFAULT: &str = "default";

/// The value that clears a path, URL or listen address.
const NONE: &str = "none";

/// An error in hypervisor or backend parameters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParamsError {
    /// The parameter's name or value is invalid.
    #[error("cannot set a parameter")]
    Param(#[source] ParamError),
    /// A memory value is not a valid size.
    #[error("'{name}' (value {}) is not a valid size", source.given)]
    Size {
        name: String,
        #[source]
        source: ParseError,
    },
    /// The hypervisor is unknown.
    #[error("unknown hypervisor {name:?}; known hypervisors: {known}")]
    Hypervisor {
        name: String,
        /// The valid names, comma-separated.
        known: String,
    },
    /// A parameter that is not a boolean was given without a value.
    #[error("parameter {0} needs a value: {0}=VALUE")]
    NoValue(String),
    /// `default` was given for a parameter of the cluster.
    #[error("{0}=default is not possible: this command changes the default; give a value")]
    NoDefault(String),
    /// `-name` was given for a new object, which has no value to remove.
    #[error("parameter {0} cannot be removed from something that is being created")]
    Removed(String),
}

/// Parses backend parameters. `memory` sets both `minmem` and `maxmem`. Memory sizes accept units.
///
/// # Errors
/// A [`ParamsError`] if a name or a value is invalid.
pub fn parse_backend_overrides(pairs: &KeyValues) -> Result<BackendOverrides, ParamsError> {
    let mut overrides = BackendOverrides::default();
    for (name, value) in pairs {
        // `memory` has no spec of its own, but has the same type as `maxmem`.
        let spec_name = if name == "memory" { "maxmem" } else { name };
        let Some(text) = value_text(BackendParams::SPECS, spec_name, value)? else { continue };
        set_backend(&mut overrides, name, &text)?;
    }
    Ok(overrides)
}

/// Whether the value resets the parameter to the cluster's default.
fn is_reset(value: &KeyValue) -> bool {
    matches!(value, KeyValue::Removed) || *value == KeyValue::Text(DEFAULT.to_owned())
}

/// Parses changes to an instance's backend parameters into the form that opcodes use.
pub fn parse_backend_changes(pairs: &KeyValues) -> Result<BTreeMap<String, String>, ParamsError> {
    let (reset, set): (KeyValues, KeyValues) =
        pairs.iter().cloned().partition(|(_, value)| is_reset(value));
    let set = parse_backend_overrides(&set)?
        .rows()
        .into_iter()
        .map(|(name, text)| (name.to_owned(), text));
    Ok(reset.into_iter().map(|(name, _)| (name, DEFAULT.to_owned())).chain(set).collect())
}

/// Like [`parse_backend_changes`], for hypervisor parameters. The master validates them, because
/// only it knows the instance's hypervisor.
pub fn parse_hypervisor_changes(
    pairs: &KeyValues,
) -> Result<BTreeMap<String, String>, ParamsError> {
    let change = |(name, value): &(String, KeyValue)| {
        let mut all_specs = HypervisorKind::ALL.into_iter().map(HypervisorKind::specs);
        let specs = all_specs.find(|specs| specs.iter().any(|spec| spec.name == name));
        let text = if is_reset(value) {
            None
        } else {
            value_text(specs.unwrap_or_default(), name, value)?
        };
        Ok((name.clone(), text.unwrap_or_else(|| DEFAULT.to_owned())))
    };
    pairs.iter().map(change).collect()
}

fn set_backend(
    overrides: &mut BackendOverrides,
    name: &str,
    text: &str,
) -> Result<(), ParamsError> {
    let memory = || match parse_size(text) {
        Ok(MiB(mib)) if u32::try_from(mib).is_ok() => Ok(mib.to_string()),
        Ok(_) => Err(ParseError::new("size", text, "less than 4096T")),
        Err(error) => Err(error),
    };
    let memory = || memory().map_err(|source| ParamsError::Size { name: name.to_owned(), source });
    let mut set = |name: &str, text: &str| overrides.set(name, text).map_err(ParamsError::Param);
    match name {
        "memory" => {
            let size = memory()?;
            set("minmem", &size)?;
            set("maxmem", &size)
        }
        "minmem" | "maxmem" => set(name, &memory()?),
        _ => set(name, text),
    }
}

/// Parses the parameters of the hypervisor `name`.
///
/// # Errors
/// A [`ParamsError`] if the hypervisor, a parameter name or a value is invalid.
pub fn parse_hypervisor_overrides(
    name: &str,
    pairs: &KeyValues,
) -> Result<HvOverrides, ParamsError> {
    let kind = parse_hypervisor(name)?;
    let mut overrides = HvOverrides::none(kind);
    for (name, value) in pairs {
        if let Some(text) = value_text(kind.specs(), name, value)? {
            overrides.set(name, &text).map_err(ParamsError::Param)?;
        }
    }
    Ok(overrides)
}

/// Parses the cluster's own parameters of a hypervisor. There is no default to return to, so
/// `default` is only accepted where it is one of the choices, as in `disk_cache=default`.
///
/// # Errors
/// A [`ParamsError`] if the hypervisor, a parameter name or a value is invalid.
pub fn parse_hypervisor_defaults(
    name: &str,
    pairs: &KeyValues,
) -> Result<HvOverrides, ParamsError> {
    let mut overrides = parse_hypervisor_overrides(name, pairs)?;
    for (name, _) in pairs.iter().filter(|(_, value)| is_reset(value)) {
        let spec = overrides.kind().specs().iter().find(|spec| spec.name == name);
        if spec.is_none_or(|spec| spec.default.to_text() != DEFAULT) {
            return Err(ParamsError::NoDefault(name.clone()));
        }
        overrides.set(name, DEFAULT).map_err(ParamsError::Param)?;
    }
    Ok(overrides)
}

/// Parses a hypervisor name.
///
/// # Errors
/// [`ParamsError::Hypervisor`] if the name is unknown.
pub fn parse_hypervisor(name: &str) -> Result<HypervisorKind, ParamsError> {
    HypervisorKind::from_name(name).ok_or_else(|| {
        let known = HypervisorKind::ALL.map(HypervisorKind::as_str).join(", ");
        ParamsError::Hypervisor { name: name.to_owned(), known }
    })
}

/// Returns the value as text, or `None` for `default`. A bare `name` turns a flag on. `no_name`
/// turns a flag off or empties a text.
fn value_text(
    specs: &[ParamSpec],
    name: &str,
    value: &KeyValue,
) -> Result<Option<String>, ParamsError> {
    let kind = specs.iter().find(|spec| spec.name == name).map(|spec| spec.kind);
    let may_be_empty = kind.is_some_and(|kind| kind.accepts(ParamRef::Text("")));
    match value {
        KeyValue::Text(text) if text == DEFAULT => Ok(None),
        KeyValue::Text(text) if text == NONE && kind.is_some_and(is_location) => {
            Ok(Some(String::new()))
        }
        KeyValue::Text(text) => Ok(Some(text.clone())),
        // An unknown name passes here and is reported when the caller sets it.
        KeyValue::True if kind.is_none_or(|kind| kind == ParamKind::Flag) => {
            Ok(Some("true".to_owned()))
        }
        KeyValue::False if kind.is_none_or(|kind| kind == ParamKind::Flag) => {
            Ok(Some("false".to_owned()))
        }
        KeyValue::False if may_be_empty => Ok(Some(String::new())),
        KeyValue::True | KeyValue::False => Err(ParamsError::NoValue(name.to_owned())),
        KeyValue::Removed => Err(ParamsError::Removed(name.to_owned())),
    }
}

/// Whether `none` means empty. For other parameters it can be a real value, as in `vga=none`.
fn is_location(kind: ParamKind) -> bool {
    matches!(kind, ParamKind::Path | ParamKind::Medium | ParamKind::Listen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::keyval::parse_key_values;

    fn pairs(text: &str) -> KeyValues {
        parse_key_values(text).expect("parses")
    }

    // covers: C201 C203
    #[test]
    fn memory_is_a_size_and_sets_both_bounds() {
        let set =
            parse_backend_overrides(&pairs("memory=1G,vcpus=2,no_auto_balance")).expect("set");
        assert_eq!((set.minmem, set.maxmem, set.vcpus), (Some(1024), Some(1024), Some(2)));
        assert_eq!(set.auto_balance, Some(false));
    }

    // covers: C201
    #[test]
    fn default_leaves_a_parameter_alone() {
        let set = parse_backend_overrides(&pairs("vcpus=default")).expect("set");
        assert_eq!(set, BackendOverrides::default());
    }

    #[test]
    fn invalid_names_values_and_removals_are_rejected() {
        for bad in ["memori=1G", "vcpus=two", "maxmem=big", "maxmem=4096T", "-vcpus"] {
            assert!(parse_backend_overrides(&pairs(bad)).is_err(), "{bad}");
        }
        assert!(parse_hypervisor_overrides("kvn", &pairs("acpi=true")).is_err());
        assert!(parse_hypervisor_overrides("kvm", &pairs("acpy=true")).is_err());
    }

    fn kvm(text: &str) -> Result<Vec<(&'static str, String)>, String> {
        let set = parse_hypervisor_overrides("kvm", &pairs(text)).map_err(|error| match error {
            ParamsError::Param(error) => error.to_string(),
            other => other.to_string(),
        })?;
        Ok(set.rows().into_iter().collect())
    }

    // covers: C201
    #[test]
    fn a_bare_name_turns_a_flag_on() {
        let set = kvm("acpi,no_serial_console").expect("set");
        let expected = [("acpi", "True".to_owned()), ("serial_console", "False".to_owned())];
        assert_eq!(set, expected);
    }

    // covers: C201 P18
    #[test]
    fn a_bare_name_is_rejected_for_other_types() {
        for (bare, name) in [
            ("kernel_args", "kernel_args"),
            ("vga", "vga"),
            ("cpu_cores", "cpu_cores"),
            ("no_cpu_cores", "cpu_cores"),
            ("no_boot_order", "boot_order"),
        ] {
            let expected = format!("parameter {name} needs a value: {name}=VALUE");
            assert_eq!(kvm(bare), Err(expected), "{bare}");
        }
        let vcpus = parse_backend_overrides(&pairs("vcpus"));
        assert_eq!(vcpus, Err(ParamsError::NoValue("vcpus".into())));
        assert_eq!(
            parse_backend_overrides(&pairs("memory")),
            Err(ParamsError::NoValue("maxmem".into()))
        );
    }

    // covers: C201
    #[test]
    fn the_no_prefix_and_none_clear_a_path() {
        assert_eq!(kvm("no_kernel_path"), Ok(vec![("kernel_path", String::new())]));
        assert_eq!(kvm("cdrom_image_path=none"), Ok(vec![("cdrom_image_path", String::new())]));
        assert_eq!(kvm("vga=none"), Ok(vec![("vga", "none".into())]), "a graphics card");
        assert_eq!(kvm("disk_cache=default"), Ok(Vec::new()));
    }
}
