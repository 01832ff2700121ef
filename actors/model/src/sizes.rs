//! Parses sizes: a number with the unit `m`, `g` or `t`. The default unit is MiB.
//!
//! As in Ganeti, fractions are allowed and the result is rounded up to a multiple of 4 MiB, as LVM
//! would do anyway. All arithmetic uses integers, so no size depends on floating-point rounding.

use crate::units::MiB;

/// Sizes are rounded up to a multiple of this.
const GRANULE_MIB: u128 = 4;

/// Maximum number of digits before or after the point. More could overflow, and no disk needs them.
const DIGITS_MAX: usize = 15;

/// The largest accepted size: just under 8 EiB, the limit of a file offset. Larger sizes would
/// overflow when converted to bytes.
const SIZE_MIB_MAX: u64 = (1 << 43) - 4;

/// Why a text is not a size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeError {
    Malformed,
    TooLarge,
}

/// Parses a size.
///
/// # Errors
/// If `text` is not a number with an optional unit, or the size is 8 EiB or more.
pub fn parse_size(text: &str) -> Result<MiB, SizeError> {
    let invalid = || SizeError::Malformed;
    let trimmed = text.trim();
    let unit_start = trimmed.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(trimmed.len());
    let (number, unit) = trimmed.split_at(unit_start);
    let factor: u128 = match unit.to_ascii_lowercase().as_str() {
        "" | "m" | "mb" | "mib" => 1,
        "g" | "gb" | "gib" => 1024,
        "t" | "tb" | "tib" => 1024 * 1024,
        _ => return Err(invalid()),
    };
    let (whole, fraction) = split_decimal(number.trim_end()).ok_or_else(invalid)?;
    let scale = 10_u128.pow(u32::try_from(fraction.len()).map_err(|_| invalid())?);
    let digits = |text: &str| if text.is_empty() { Ok(0) } else { text.parse::<u128>() };
    let whole = digits(whole).map_err(|_| invalid())?;
    let fraction = digits(fraction).map_err(|_| invalid())?;
    let mib = ((whole * scale + fraction) * factor).div_ceil(scale);
    let rounded = mib.div_ceil(GRANULE_MIB) * GRANULE_MIB;
    match u64::try_from(rounded) {
        Ok(mib) if mib <= SIZE_MIB_MAX => Ok(MiB(mib)),
        _ => Err(SizeError::TooLarge),
    }
}

/// Splits a decimal number into the digits before and after the point. One part may be empty.
fn split_decimal(number: &str) -> Option<(&str, &str)> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_digits =
        |part: &str| part.len() <= DIGITS_MAX && part.bytes().all(|byte| byte.is_ascii_digit());
    let has_digits = !whole.is_empty() || !fraction.is_empty();
    (has_digits && is_digits(whole) && is_digits(fraction)).then_some((whole, fraction))
}
