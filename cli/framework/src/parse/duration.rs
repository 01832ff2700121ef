//! Parses durations: plain seconds, or a number with the unit `s`, `m`, `h`, `d` or `w`.

use gantry_model::units::{Millis, Seconds};

use super::ParseError;

const EXPECTED: &str = "a time such as 90, 90s, 5m, 2h, 1d or 1w";
const EXPECTED_DURATION_LIMIT: &str = "at most 5200w";
const EXPECTED_OPCODE_LIMIT: &str = "at most 366d";
const EXPECTED_FRACTION: &str = "a number of seconds such as 10 or 0.001";
const EXPECTED_POSITIVE: &str = "at least 0.001 seconds";
const EXPECTED_SECONDS_LIMIT: &str = "at most 3144960000 (5200 weeks)";

/// The longest accepted duration: 5,200 weeks, or about a hundred years. That is long enough to
/// mean "forever". Anything longer is a typo and could overflow an `Instant`.
const DURATION_MAX: Millis = Millis(5200 * 7 * 24 * 3600 * 1000);

/// The number of decimal places in millisecond precision.
const FRACTION_DIGITS: usize = 3;

/// Parses a whole number with an optional unit.
///
/// # Errors
/// If `text` has another format or exceeds 5,200 weeks.
pub fn parse_duration(text: &str) -> Result<Millis, ParseError> {
    let invalid = || ParseError::time(text, EXPECTED);
    let trimmed = text.trim();
    let (number, seconds_per_unit) = match trimmed.char_indices().last() {
        Some((index, 's')) => (&trimmed[..index], 1),
        Some((index, 'm')) => (&trimmed[..index], 60),
        Some((index, 'h')) => (&trimmed[..index], 3600),
        Some((index, 'd')) => (&trimmed[..index], 24 * 3600),
        Some((index, 'w')) => (&trimmed[..index], 7 * 24 * 3600),
        _ => (trimmed, 1),
    };
    if number.is_empty() || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(invalid());
    }
    let too_long = || ParseError::time(text, EXPECTED_DURATION_LIMIT);
    let number: u64 = number.parse().map_err(|_| too_long())?;
    number
        .checked_mul(seconds_per_unit)
        .and_then(|seconds| seconds.checked_mul(1000))
        .map(Millis)
        .filter(|time| *time <= DURATION_MAX)
        .ok_or_else(too_long)
}

/// Like [`parse_duration`], for a field of an opcode.
///
/// # Errors
/// If `text` has another format or exceeds [`Seconds::MAX`].
pub fn parse_opcode_duration(text: &str) -> Result<Seconds, ParseError> {
    let time = parse_duration(text)?;
    if time > Seconds::MAX {
        return Err(ParseError::time(text, EXPECTED_OPCODE_LIMIT));
    }
    Ok(Seconds(time))
}

/// Parses a positive number of seconds, optionally with a fraction and an exponent.
///
/// # Errors
/// If `text` is not such a number, is more precise than a millisecond, or exceeds 5,200 weeks.
pub fn parse_seconds(text: &str) -> Result<Millis, ParseError> {
    let invalid = || ParseError::new("duration", text, EXPECTED_FRACTION);
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse().map_err(|_| invalid())?),
        None => (text, 0_i16),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(invalid());
    }
    // How many leading digits make up the whole milliseconds.
    let Some(end) = (whole.len() + FRACTION_DIGITS).checked_add_signed(exponent.into()) else {
        return Err(invalid());
    };
    let (millis, sub_millis) = digits.split_at(end.min(digits.len()));
    if sub_millis.bytes().any(|byte| byte != b'0') {
        return Err(invalid());
    }
    let padded = millis.to_owned() + &"0".repeat(end - millis.len());
    match padded.parse().map(Millis) {
        Ok(Millis(0)) => Err(ParseError::new("duration", text, EXPECTED_POSITIVE)),
        Ok(time) if time <= DURATION_MAX => Ok(time),
        _ if millis.is_empty() => Err(invalid()),
        // The text is all digits, so the number must be too large.
        _ => Err(ParseError::new("duration", text, EXPECTED_SECONDS_LIMIT)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    // covers: C204
    #[test]
    fn units_are_understood() {
        for (text, seconds) in
            [("0", 0), ("90", 90), ("90s", 90), ("5m", 300), ("2h", 7200), ("1d", 86_400)]
        {
            assert_eq!(parse_duration(text), Ok(Millis(seconds * 1000)), "{text}");
        }
        assert_eq!(parse_duration("1w"), Ok(Millis(604_800_000)));
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for text in
            ["", "s", "1x", "-1", "+1", "1.5h", "1 h", "5201w", "99999999999999999999", "3ß"]
        {
            assert!(parse_duration(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn seconds_may_have_a_fraction_down_to_milliseconds() {
        for (text, millis) in [
            ("10", 10_000),
            ("0.001", 1),
            (".5", 500),
            ("1.25", 1250),
            ("0.2500", 250),
            ("1e-2", 10),
            ("1E3", 1_000_000),
            ("2.5e+1", 25_000),
            ("100e-5", 1),
        ] {
            assert_eq!(parse_seconds(text), Ok(Millis(millis)), "{text}");
        }
        for text in ["0", "0.0", "0.0001", "", ".", "-1", "1s", "3144960000.001"] {
            assert!(parse_seconds(text).is_err(), "{text:?}");
        }
        for text in ["1e", "e1", "1e-4", "1e-99", "1e10", "1e32767", "0e5", "1e1.5", "1e99999"] {
            assert!(parse_seconds(text).is_err(), "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text: String) {
            let _ignored = parse_duration(&text);
            let _ignored = parse_seconds(&text);
        }
    }
}
