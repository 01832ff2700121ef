//! Finds the known name that a misspelled one most likely means.

/// Maximum edit distance between a name and its suggestion. Three covers most typos; more would
/// suggest unrelated names.
const DISTANCE_MAX: usize = 3;

/// Maximum number of characters that are compared, because the cost is quadratic. It is the maximum
/// length of a DNS name.
const NAME_CHARS_MAX: usize = gantry_model::names::NAME_BYTES_MAX;

/// Returns the closest known name, if it is close enough. The first one wins a tie.
pub fn find_nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .flat_map(|candidate| abbreviations(candidate).map(move |part| (part, *candidate)))
        .map(|(part, candidate)| (edit_distance(name, part), part, candidate))
        .filter(|(distance, part, _)| *distance <= DISTANCE_MAX.min(part.len() / 3 + 1))
        .min_by_key(|(distance, _, _)| *distance)
        .map(|(_, _, candidate)| candidate)
}

/// The prefixes of a name that end before a dot, and the full name. Each is a valid abbreviation.
pub fn abbreviations(name: &str) -> impl Iterator<Item = &str> {
    let dots = name.match_indices('.').map(|(at, _)| at);
    dots.chain(std::iter::once(name.len())).map(|end| &name[..end])
}

/// The number of substitutions, insertions, deletions and swaps of neighbours.
fn edit_distance(a: &str, b: &str) -> usize {
    let truncate = |name: &str| name.chars().take(NAME_CHARS_MAX).collect::<String>();
    strsim::osa_distance(&truncate(a), &truncate(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_count_single_changes() {
        for (a, b, expected) in [
            ("", "", 0),
            ("web1", "web1", 0),
            ("web1", "wbe1", 1),
            ("web", "web1", 1),
            ("", "ab", 2),
        ] {
            assert_eq!(edit_distance(a, b), expected, "{a} {b}");
            assert_eq!(edit_distance(b, a), expected, "{b} {a}");
        }
    }

    #[test]
    fn only_near_names_are_suggested() {
        let known = ["web1", "web2", "database.example"];
        assert_eq!(find_nearest("weeb1", &known), Some("web1"));
        assert_eq!(find_nearest("databse.example", &known), Some("database.example"));
        assert_eq!(find_nearest("databse", &known), Some("database.example"));
        assert_eq!(find_nearest("mail", &known), None);
        assert_eq!(find_nearest("x", &["y"]), Some("y"));
    }
}
