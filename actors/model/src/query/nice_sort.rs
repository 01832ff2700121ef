//! Natural sort order for names, in which `web2` comes before `web10`.

/// Returns a sort key that compares runs of digits as numbers.
#[must_use]
pub fn nice_key(name: &str) -> Vec<(String, u64)> {
    let mut parts = Vec::new();
    let mut text = String::new();
    let mut digits = String::new();
    for c in name.chars() {
        if c.is_ascii_digit() {
            digits.push(c);
        } else {
            if !digits.is_empty() {
                parts.push((std::mem::take(&mut text), parse_number(&digits)));
                digits.clear();
            }
            text.push(c);
        }
    }
    let last = if digits.is_empty() { 0 } else { parse_number(&digits) };
    parts.push((text, last));
    parts
}

/// Like [`nice_key`], but unique per name, so that `web1` and `web01` are not equal.
#[must_use]
pub fn unique_nice_key(name: &str) -> (Vec<(String, u64)>, &str) {
    (nice_key(name), name)
}

fn parse_number(digits: &str) -> u64 {
    digits.parse().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_inside_names_count_as_numbers() {
        let mut names = ["web10.b", "web2.b", "web1.b", "db", "web2.a"];
        names.sort_by_key(|name| nice_key(name));
        assert_eq!(names, ["db", "web1.b", "web2.a", "web2.b", "web10.b"]);
    }
}
