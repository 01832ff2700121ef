//! Number formatting that matches Ganeti's htools.
//!
//! The htools round the shortest decimal representation of a number, half to even, rather than its
//! exact binary value. Scripts compare the last digit, so the output must be identical.

/// The maximum number of digits before the point that are printed without an exponent.
const PLAIN_DIGITS_MAX: i32 = 7;

/// The digits `d` and the exponent `e` of `0.ddd… * 10^e`.
fn decimal_digits(value: f64) -> (Vec<u8>, i32) {
    let text = format!("{value:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let digits: Vec<u8> = mantissa.bytes().filter(u8::is_ascii_digit).map(|b| b - b'0').collect();
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if digits == [0] { (digits, 0) } else { (digits, exponent + 1) }
}

/// Rounds to `n` digits. The flag is true if a carry added a leading digit.
fn round(mut digits: Vec<u8>, n: usize) -> (bool, Vec<u8>) {
    if digits.len() <= n {
        digits.resize(n, 0);
        return (false, digits);
    }
    let rest = digits.split_off(n);
    let is_half = rest[0] == 5 && rest[1..].iter().all(|&digit| digit == 0);
    let is_even = digits.last().is_none_or(|digit| digit % 2 == 0);
    if rest[0] < 5 || (is_half && is_even) {
        return (false, digits);
    }
    for digit in digits.iter_mut().rev() {
        if *digit < 9 {
            *digit += 1;
            return (false, digits);
        }
        *digit = 0;
    }
    digits.insert(0, 1);
    (true, digits)
}

fn digits_to_string(digits: &[u8]) -> String {
    digits.iter().map(|&digit| char::from(b'0' + digit)).collect()
}

/// The text for NaN or an infinity, or `None` for a finite value.
fn non_finite_name(value: f64) -> Option<&'static str> {
    if value.is_nan() {
        Some("NaN")
    } else if value.is_finite() {
        None
    } else if value.is_sign_negative() {
        Some("-Infinity")
    } else {
        Some("Infinity")
    }
}

fn sign_of(value: f64) -> &'static str {
    if value.is_sign_negative() { "-" } else { "" }
}

/// Formats with `n_decimals` decimals, like C's `%.Nf` except for the rounding.
#[must_use]
pub fn format_fixed(value: f64, n_decimals: usize) -> String {
    if let Some(word) = non_finite_name(value) {
        return word.to_owned();
    }
    let sign = sign_of(value);
    let (mut digits, exponent) = decimal_digits(value.abs());
    let n_integer_digits = usize::try_from(exponent.max(0)).unwrap_or_default();
    let n_zeros = usize::try_from((-exponent).max(0)).unwrap_or_default();
    digits.splice(0..0, std::iter::repeat_n(0, n_zeros));
    let (carried, digits) = round(digits, n_integer_digits + n_decimals);
    let (whole, decimals) = digits.split_at(n_integer_digits + usize::from(carried));
    let whole = if whole.is_empty() { "0".to_owned() } else { digits_to_string(whole) };
    match decimals {
        [] => format!("{sign}{whole}"),
        _ => format!("{sign}{whole}.{}", digits_to_string(decimals)),
    }
}

/// Formats with six decimals, and with an exponent for very small or large values, as in
/// `1.000000e-9`. This differs from C's `%.6g`.
#[must_use]
pub fn format_general(value: f64) -> String {
    const N_DECIMALS: usize = 6;
    if let Some(word) = non_finite_name(value) {
        return word.to_owned();
    }
    let sign = sign_of(value);
    let (digits, exponent) = decimal_digits(value.abs());
    if (0..=PLAIN_DIGITS_MAX).contains(&exponent) {
        return format_fixed(value, N_DECIMALS);
    }
    let (carried, digits) = round(digits, N_DECIMALS + 1);
    let exponent = exponent - 1 + i32::from(carried);
    format!("{sign}{}.{}e{exponent}", digits[0], digits_to_string(&digits[1..=N_DECIMALS]))
}

/// Formats with all significant digits, like Haskell's `show`: `4.0`, `0.1`, `5.0e-2`.
#[must_use]
pub fn format_shortest(value: f64) -> String {
    if let Some(word) = non_finite_name(value) {
        return word.to_owned();
    }
    let sign = sign_of(value);
    let (digits, exponent) = decimal_digits(value.abs());
    if (0..=PLAIN_DIGITS_MAX).contains(&exponent) {
        return format_plain(value);
    }
    let rest = if digits.len() > 1 { digits_to_string(&digits[1..]) } else { "0".to_owned() };
    format!("{sign}{}.{rest}e{}", digits[0], exponent - 1)
}

/// Formats with all significant digits and never with an exponent.
#[must_use]
pub fn format_plain(value: f64) -> String {
    if let Some(word) = non_finite_name(value) {
        return word.to_owned();
    }
    let text = format!("{value}");
    if text.contains('.') { text } else { format!("{text}.0") }
}

/// Divides `part` by `whole` in floating point.
#[must_use]
pub fn ratio(part: i64, whole: i64) -> f64 {
    crate::cluster::to_f64(part) / crate::cluster::to_f64(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    // The expected values were printed by Ganeti's htools.
    #[test]
    fn digits_are_rounded_half_to_even() {
        assert_eq!(format_fixed(0.001_953_125, 8), "0.00195312");
        assert_eq!(format_fixed(0.001_953_135, 8), "0.00195314");
        assert_eq!(format_fixed(46.945_392_534, 8), "46.94539253");
        assert_eq!(format_fixed(0.999_999_999, 8), "1.00000000");
        assert_eq!(format_fixed(9.999, 2), "10.00");
        assert_eq!(format_fixed(4000.0, 0), "4000");
        assert_eq!(format_fixed(0.0, 8), "0.00000000");
        assert_eq!(format_fixed(0.004, 2), "0.00");
        assert_eq!(format_fixed(0.5, 0), "0");
        assert_eq!(format_fixed(1.5, 0), "2");
        assert_eq!(format_fixed(-1.25, 1), "-1.2");
        assert_eq!(format_fixed(f64::NAN, 8), "NaN");
        assert_eq!(format_fixed(f64::INFINITY, 8), "Infinity");
    }

    #[test]
    fn small_and_large_numbers_have_an_exponent() {
        assert_eq!(format_general(0.0), "0.000000");
        assert_eq!(format_general(1e-9), "1.000000e-9");
        assert_eq!(format_general(0.1), "0.100000");
        assert_eq!(format_general(0.05), "5.000000e-2");
        assert_eq!(format_general(12_345_678.9), "1.234568e7");
        assert_eq!(format_shortest(4.0), "4.0");
        assert_eq!(format_shortest(0.05), "5.0e-2");
        assert_eq!(format_shortest(1.25e-7), "1.25e-7");
        assert_eq!(format_shortest(53.0), "53.0");
        assert_eq!(format_shortest(1e8), "1.0e8");
        assert_eq!(format_plain(0.05), "0.05");
    }
}
