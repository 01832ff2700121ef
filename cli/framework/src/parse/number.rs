//! A clap parser for bounded integers whose error states the bounds instead of the Rust type.

use std::fmt;

use super::ParseError;

/// Returns a parser for integers in `min..=max`. `expected` describes that range in the error.
pub fn whole_number<T>(
    min: u64,
    max: u64,
    expected: &'static str,
) -> impl Fn(&str) -> Result<T, ParseError> + Clone + Send + Sync + 'static
where
    T: TryFrom<u64> + Clone + fmt::Debug + Send + Sync + 'static,
{
    move |text| {
        let is_all_digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let number: Option<u64> = text.parse().ok().filter(|_| is_all_digits);
        let number = number.filter(|number| (min..=max).contains(number));
        number
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(|| ParseError::new("number", text, expected))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: C200
    #[test]
    fn only_digits_within_the_bounds_are_accepted() {
        let parse = whole_number::<u16>(1, 300, "a whole number from 1 to 300");
        assert_eq!((parse("1"), parse("300")), (Ok(1), Ok(300)));
        for bad in ["0", "301", "-1", "+1", "1.0", "x", "", "99999999999999999999999"] {
            let message = parse(bad).expect_err(bad).to_string();
            assert!(message.ends_with("is not a whole number from 1 to 300"), "{message}");
        }
    }
}
