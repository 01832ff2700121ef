//! Parses the NIC options of a new instance: `--net N:mac=…,ip=…,mode=…,link=…,vlan=…,name=…`.

use gantry_model::config::{MacAddress, NICS_MAX, NicMode, NicOverrides, OrDefault, VLAN_MAX};
use gantry_model::names::{DEVICE_NAME_EXPECTED, is_device_name};
use gantry_model::opcodes::{NicRequest, PARAMETER_DEFAULT};

use super::ParseError;
use super::device_options::option_error;
use super::keyval::{KeyValue, KeyValues, parse_named_key_values};

/// The keys that `--net` accepts.
#[must_use]
pub fn keys() -> Vec<&'static str> {
    NicRequest::OPTIONS.iter().map(|option| option.key).collect()
}

const MODES: &str = "one of bridged, routed, openvswitch, user, sriov, default";

/// One `--net` option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NicOption {
    pub index: u32,
    pub request: NicRequest,
}

/// An invalid combination of NIC options.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NicsError {
    /// Both `--net` and `--no-nics` were given.
    #[error("--net and --no-nics cannot be used together")]
    BothForms,
    /// This index was given twice.
    #[error("interface {0} is given twice")]
    DuplicateIndex(u32),
}

/// Parses one `--net` option.
///
/// # Errors
/// If the index, a key or a value is invalid.
pub fn parse_nic(text: &str) -> Result<NicOption, ParseError> {
    read_nic(text).map_err(ParseError::into_prerequisite)
}

fn read_nic(text: &str) -> Result<NicOption, ParseError> {
    let (index, pairs) = parse_named_key_values(text)?;
    let index: u32 = match index.parse() {
        Ok(index) if (index as usize) < NICS_MAX => index,
        _ => return Err(ParseError::new("interface index", &index, "a number from 0 to 7")),
    };
    Ok(NicOption { index, request: parse_nic_values(&format!("interface {index}"), pairs)? })
}

/// Parses the values of one NIC. Keywords such as `none` are kept, because in a modification they
/// remove the current value.
pub(super) fn parse_nic_values(subject: &str, pairs: KeyValues) -> Result<NicRequest, ParseError> {
    let mut request = NicRequest::default();
    let mut overrides = NicOverrides::default();
    for (key, value) in pairs {
        let KeyValue::Text(value) = value else {
            return Err(ParseError::new(subject, &key, "of the form key=value"));
        };
        if matches!(key.as_str(), "mode" | "link" | "vlan") {
            set_override(&mut overrides, &key, &value)?;
        }
        let or_default =
            |explicit: &Option<String>| Some(explicit.clone().unwrap_or(PARAMETER_DEFAULT.into()));
        match key.as_str() {
            "mac" => request.mac = Some(parse_mac_option(&value)?.unwrap_or(value)),
            "name" => request.name = Some(parse_name(&value)?.unwrap_or(value)),
            "mode" => {
                request.mode = Some(overrides.mode.map_or(OrDefault::Default, OrDefault::Own));
            }
            "link" => request.link = or_default(&overrides.link),
            "vlan" => request.vlan = or_default(&overrides.vlan),
            _ => request
                .set_option(&key, &value)
                .map_err(|error| option_error(error, subject, (&key, &value), &keys()))?,
        }
    }
    Ok(request)
}

/// Parses the cluster's default NIC parameters (`-N mode=…,link=…,vlan=…`).
///
/// # Errors
/// If a key or a value is invalid.
pub fn parse_nic_overrides(pairs: &KeyValues) -> Result<NicOverrides, ParseError> {
    let mut overrides = NicOverrides::default();
    for (key, value) in pairs {
        let KeyValue::Text(value) = value else {
            return Err(ParseError::new("interface parameter", key, "of the form key=value"));
        };
        match key.as_str() {
            "mode" | "link" | "vlan" => set_override(&mut overrides, key, value)?,
            _ => {
                let subject = "interfaces".to_owned();
                return Err(ParseError::unknown_key(subject, key, "mode, link, vlan"));
            }
        }
    }
    Ok(overrides)
}

fn set_override(overrides: &mut NicOverrides, key: &str, value: &str) -> Result<(), ParseError> {
    let explicit = (value != "default").then_some(value);
    match (key, explicit) {
        ("mode", None) => overrides.mode = None,
        ("mode", Some(word)) => {
            let mode = NicMode::from_name(word);
            let invalid = || ParseError::new("interface mode", word, MODES);
            overrides.mode = Some(mode.ok_or_else(invalid)?);
        }
        ("link", explicit) => overrides.link = explicit.map(str::to_owned),
        // A bare number is the VLAN of an untagged interface, which Ganeti writes as `.ID`.
        (_, Some(id)) if id.parse::<u16>().is_ok_and(|id| id <= VLAN_MAX) => {
            overrides.vlan = Some(format!(".{id}"));
        }
        (_, explicit) => overrides.vlan = explicit.map(str::to_owned),
    }
    Ok(())
}

fn parse_mac_option(text: &str) -> Result<Option<String>, ParseError> {
    match text {
        "auto" | "generate" => Ok(None),
        text => text.parse().map(|mac: MacAddress| Some(mac.to_string())).map_err(|_| {
            let expected = "auto, generate, or a unicast address such as aa:00:00:12:34:56";
            ParseError::new("interface mac", text, expected)
        }),
    }
}

fn parse_name(text: &str) -> Result<Option<String>, ParseError> {
    match text {
        "none" => Ok(None),
        name if is_device_name(name) => Ok(Some(name.into())),
        _ => Err(ParseError::new("interface name", text, DEVICE_NAME_EXPECTED)),
    }
}

/// Combines the `--net` options into a list of NICs in index order. Gaps are filled with default
/// NICs, and without any option there is one default NIC.
///
/// # Errors
/// A [`NicsError`] if the options contradict each other.
pub fn collect_nics(no_nics: bool, nics: &[NicOption]) -> Result<Vec<NicRequest>, NicsError> {
    if no_nics {
        return if nics.is_empty() { Ok(Vec::new()) } else { Err(NicsError::BothForms) };
    }
    let n_nics = nics.iter().map(|nic| nic.index + 1).max().unwrap_or(1);
    let mut requests = vec![None; n_nics as usize];
    for nic in nics {
        let slot = &mut requests[nic.index as usize];
        if slot.replace(nic.request.clone()).is_some() {
            return Err(NicsError::DuplicateIndex(nic.index));
        }
    }
    Ok(requests.into_iter().map(Option::unwrap_or_default).collect())
}

#[cfg(test)]
mod tests {
    use gantry_model::config::NicParams;

    use super::*;
    use crate::parse::keyval::parse_key_values;

    // covers: C202 C221
    #[test]
    fn all_nic_keys_are_parsed() {
        let text = "1:mac=AA:00:00:12:34:56,ip=192.0.2.7,mode=routed,link=100,name=dmz";
        let NicOption { index, request } = parse_nic(text).expect("parses");
        assert_eq!((index, request.mac.as_deref()), (1, Some("aa:00:00:12:34:56")));
        assert_eq!(request.ip, "192.0.2.7".parse().ok());
        assert_eq!(request.mode, Some(OrDefault::Own(NicMode::Routed)));
        assert_eq!((request.link.as_deref(), request.name.as_deref()), (Some("100"), Some("dmz")));
    }

    // covers: C221
    #[test]
    fn keywords_select_the_cluster_defaults() {
        for text in
            ["0", "0:mac=auto", "0:mac=generate,ip=none,mode=default,link=default,name=none"]
        {
            let request = parse_nic(text).expect("parses").request;
            assert_eq!(
                (request.requested_mac(), request.nicparams()),
                Default::default(),
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_nic_options_are_rejected() {
        for bad in [
            "8",
            "-1",
            "x:mac=auto",
            "0:mac=aa",
            "0:ip=300.0.0.1",
            "0:mode=ext",
            "0:network=",
            "0:bridge=br0",
            "0:link",
            "0:name=",
        ] {
            assert!(parse_nic(bad).is_err(), "{bad}");
        }
    }

    // covers: S52 C221
    #[test]
    fn the_default_is_one_nic_and_gaps_are_filled() {
        assert_eq!(collect_nics(false, &[]), Ok(vec![NicRequest::default()]));
        assert_eq!(collect_nics(true, &[]), Ok(Vec::new()));
        let second = parse_nic("1:link=br1").expect("parses");
        let two = collect_nics(false, std::slice::from_ref(&second)).expect("two");
        assert_eq!(two, [NicRequest::default(), second.request.clone()]);
        assert_eq!(collect_nics(true, std::slice::from_ref(&second)), Err(NicsError::BothForms));
        let twice = [second.clone(), second];
        assert_eq!(collect_nics(false, &twice), Err(NicsError::DuplicateIndex(1)));
    }

    // covers: P11
    #[test]
    fn cluster_nic_defaults_are_parsed() {
        let pairs = parse_key_values("link=br0,vlan=.10").expect("parses");
        let defaults = parse_nic_overrides(&pairs).expect("known").apply_to(&NicParams::default());
        assert_eq!((defaults.link.as_str(), defaults.vlan.as_str()), ("br0", ".10"));
        let number = parse_nic_overrides(&parse_key_values("vlan=10").expect("parses"))
            .expect("known")
            .apply_to(&NicParams::default());
        assert_eq!(number.vlan, ".10");
        let bad = parse_key_values("mac=x").expect("parses");
        assert!(parse_nic_overrides(&bad).is_err());
    }
}
