//! Roman numerals for the `--roman` option of the `info` commands.
//!
//! Ganeti supports the option only if an optional Python library is installed.

/// The symbols in descending order, including the subtractive pairs such as `IV`.
const SYMBOLS: [(u64, &str); 13] = [
    (1000, "M"),
    (900, "CM"),
    (500, "D"),
    (400, "CD"),
    (100, "C"),
    (90, "XC"),
    (50, "L"),
    (40, "XL"),
    (10, "X"),
    (9, "IX"),
    (5, "V"),
    (4, "IV"),
    (1, "I"),
];

/// The largest Roman numeral. There is no symbol for 5000, so 4000 and above cannot be written.
const ROMAN_MAX: u64 = 3999;

/// Converts a number to a Roman numeral. `None` for 0 and for numbers above 3999.
#[must_use]
pub(crate) fn to_roman(number: u64) -> Option<String> {
    if number == 0 || number > ROMAN_MAX {
        return None;
    }
    let mut rest = number;
    let mut text = String::new();
    for (value, symbol) in SYMBOLS {
        while rest >= value {
            text.push_str(symbol);
            rest -= value;
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a Roman numeral. A smaller symbol before a larger one is subtracted.
    fn parse_roman(text: &str) -> u64 {
        let value = |c: char| {
            let symbol = SYMBOLS.into_iter().find(|(_, symbol)| *symbol == c.to_string());
            symbol.expect("a symbol").0
        };
        let values: Vec<u64> = text.chars().map(value).collect();
        let mut sum = 0;
        for (i, value) in values.iter().enumerate() {
            match values.get(i + 1) {
                Some(next) if next > value => sum -= *value as i64,
                _ => sum += *value as i64,
            }
        }
        u64::try_from(sum).expect("positive")
    }

    #[test]
    fn numerals_round_trip_and_are_canonical() {
        for number in 1..=ROMAN_MAX {
            let text = to_roman(number).expect("in range");
            assert_eq!(parse_roman(&text), number, "{text}");
            for wrong in ["IIII", "XXXX", "CCCC", "MMMM", "VV", "LL", "DD"] {
                assert!(!text.contains(wrong), "{number} {text}");
            }
        }
        assert_eq!(to_roman(1994).as_deref(), Some("MCMXCIV"));
    }

    #[test]
    fn numbers_out_of_range_have_no_numeral() {
        assert_eq!([0, 4000, u64::MAX].map(to_roman), [None, None, None]);
    }
}
