//! Parses and formats sizes: a number with the unit `m`, `g` or `t`. The default unit is MiB.

use gantry_model::sizes::{self, SizeError};
use gantry_model::units::MiB;

use super::ParseError;

const EXPECTED: &str = "a size such as 512, 512M, 1.5G or 2T";
const EXPECTED_LIMIT: &str = "less than 8388608T";

/// Parses a size.
///
/// # Errors
/// If `text` is not a number with an optional unit, or the size is 8 EiB or more.
pub fn parse_size(text: &str) -> Result<MiB, ParseError> {
    sizes::parse_size(text).map_err(|error| match error {
        SizeError::Malformed => ParseError::new("size", text, EXPECTED),
        SizeError::TooLarge => ParseError::new("size", text, EXPECTED_LIMIT),
    })
}

/// The unit in which sizes are printed. As in Ganeti, only `H` adds a suffix: `128M`, `1.5G`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Unit {
    /// The best unit for each size, with its letter.
    H,
    /// MiB.
    M,
    /// GiB.
    G,
    /// TiB.
    T,
}

/// Formats a size in the given unit.
#[must_use]
pub fn format_size(size: MiB, unit: Unit) -> String {
    let mib = size.0;
    match unit {
        Unit::M => mib.to_string(),
        Unit::G => format_tenths(mib, 1024),
        Unit::T => format_tenths(mib, 1024 * 1024),
        Unit::H if mib < 1024 => format!("{mib}M"),
        Unit::H if mib < 1024 * 1024 => format!("{}G", format_tenths(mib, 1024)),
        Unit::H => format!("{}T", format_tenths(mib, 1024 * 1024)),
    }
}

/// Formats `mib / per_unit` with one decimal place. Ties round to even, as in Python and therefore
/// Ganeti: 256 MiB is 0.2 GiB, and 768 MiB is 0.8 GiB.
fn format_tenths(mib: u64, per_unit: u64) -> String {
    let scaled = u128::from(mib) * 10;
    let unit = u128::from(per_unit);
    let truncated = scaled / unit;
    let twice_remainder = scaled % unit * 2;
    let rounds_up = twice_remainder > unit || (twice_remainder == unit && truncated % 2 == 1);
    let tenths = truncated + u128::from(rounds_up);
    format!("{}.{}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    // covers: C203
    #[test]
    fn units_and_fractions_are_understood() {
        for (text, mib) in [
            ("64", 64),
            ("64M", 64),
            ("64m", 64),
            ("1g", 1024),
            ("1.5G", 1536),
            ("1T", 1_048_576),
            ("0.5t", 524_288),
            (".5g", 512),
            ("1.", 4),
            (" 512 MiB ", 512),
            ("0", 0),
        ] {
            assert_eq!(parse_size(text), Ok(MiB(mib)), "{text}");
        }
    }

    #[test]
    fn sizes_are_rounded_up_to_four_mib() {
        for (text, mib) in [("1", 4), ("4", 4), ("4.1", 8), ("1023", 1024), ("0.001g", 4)] {
            assert_eq!(parse_size(text), Ok(MiB(mib)), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        let long = "9".repeat(40);
        for text in
            ["", ".", "G", "1x", "1.2.3", "-1", "+1", "1e3", "1 2", "１", "8388608T", long.as_str()]
        {
            assert!(parse_size(text).is_err(), "{text:?}");
        }
    }

    // covers: C206
    #[test]
    fn sizes_are_printed_as_ganeti_prints_them() {
        for (mib, text) in
            [(0, "0M"), (1023, "1023M"), (1024, "1.0G"), (24_064, "23.5G"), (1_572_864, "1.5T")]
        {
            assert_eq!(format_size(MiB(mib), Unit::H), text);
        }
        assert_eq!(format_size(MiB(64), Unit::M), "64");
        assert_eq!(format_size(MiB(512), Unit::G), "0.5");
        let ties = [(256, "0.2"), (768, "0.8"), (257, "0.3"), (1_280, "1.2"), (1_792, "1.8")];
        for (mib, text) in ties {
            assert_eq!(format_size(MiB(mib), Unit::G), text);
        }
        assert_eq!(format_size(MiB(256 * 1024), Unit::T), "0.2");
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text: String) {
            let _ignored = parse_size(&text);
        }

        #[test]
        fn whole_mib_are_rounded_up_to_a_multiple_of_four(mib in 0_u64..1_000_000_000) {
            let size = parse_size(&mib.to_string()).expect("a number").0;
            prop_assert!(size >= mib);
            prop_assert!(size < mib + 4);
            prop_assert_eq!(size % 4, 0);
        }
    }
}
