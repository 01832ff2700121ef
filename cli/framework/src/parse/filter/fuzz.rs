//! Fuzz test: any input is either a filter within the limits or an error positioned in the input.

use super::*;

#[test]
fn any_text_is_a_filter_or_refused_at_a_place_in_it() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        match parse_filter(&text) {
            Ok(filter) => {
                assert_eq!(filter.check_limits(), Ok(()));
                let json = serde_json::to_string(&filter).expect("encodes");
                let decoded = serde_json::from_str::<gantry_model::query::Filter>(&json);
                assert_eq!(decoded.expect("a parsed filter round-trips"), filter);
            }
            Err(error) => {
                assert!(error.at <= text.chars().count());
                let [line, mark] = error.line_with_caret();
                assert!(!line.contains('\n') && mark.ends_with('^'), "{line:?} {mark:?}");
                assert!(!error.message().contains('\n') && !error.excerpt().contains('\n'));
            }
        }
    });
}
