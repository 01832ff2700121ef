//! Parsing of sizes with units.

use crate::limits::SIZE_MAX;

/// A size cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// The text does not start with a number.
    #[error("Can't parse string '{0}'")]
    Number(String),
    /// The unit is unknown.
    #[error("Unknown unit '{0}'")]
    Unit(String),
    /// The size exceeds [`SIZE_MAX`] MiB.
    #[error("'{0}' is too large")]
    TooLarge(String),
}

/// Parses a size and returns it in MiB. As in Ganeti, `m`, `g`, `t`, `MiB`, `GiB` and `TiB` are
/// binary, and `M`, `G`, `T`, `MB`, `GB` and `TB` are decimal. The default unit is MiB.
///
/// # Errors
/// [`SizeError::Number`], [`SizeError::Unit`] or [`SizeError::TooLarge`].
pub fn parse_size_mib(text: &str) -> Result<i64, SizeError> {
    const MIB: i128 = 1 << 20;
    let n_digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(n_digits);
    let number: i128 = number.parse().map_err(|_| SizeError::Number(text.to_owned()))?;
    let unit = unit.trim_start_matches(' ');
    let bytes = match (unit, unit.to_ascii_uppercase().as_str()) {
        ("" | "m", _) | (_, "MIB") => MIB,
        ("g", _) | (_, "GIB") => MIB << 10,
        ("t", _) | (_, "TIB") => MIB << 20,
        ("M", _) | (_, "MB") => 1_000_000,
        ("G", _) | (_, "GB") => 1_000_000_000,
        ("T", _) | (_, "TB") => 1_000_000_000_000,
        _ => return Err(SizeError::Unit(unit.to_owned())),
    };
    let size = number.checked_mul(bytes).map(|bytes| bytes / MIB);
    let size = size.and_then(|size| i64::try_from(size).ok());
    size.filter(|size| *size <= SIZE_MAX).ok_or_else(|| SizeError::TooLarge(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowercase_units_are_binary() {
        for (text, size) in [
            ("512", 512),
            ("64g", 65_536),
            ("8t", 8_388_608),
            ("8T", 7_629_394),
            ("1 GB", 953),
            ("1GiB", 1024),
            ("0", 0),
        ] {
            assert_eq!(parse_size_mib(text), Ok(size), "{text}");
        }
        for text in ["", "g", "-1g", "1x", "99999999999999999999t"] {
            assert!(parse_size_mib(text).is_err(), "{text}");
        }
    }
}
