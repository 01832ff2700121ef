//! Commands of Ganeti that Gantry does not have yet. The refusal says so, and suggests nothing.

/// Verbs that come later, by noun.
const VERBS: [(&str, &[&str]); 1] = [("debug", &["test-jobqueue", "wconfd"])];

/// The name in Ganeti of a command that comes later. `words` are those behind `gantry`.
pub(crate) fn comes_later(words: &[&str]) -> Option<String> {
    let [noun, verb, ..] = words else { return None };
    let is_it = |(known, verbs): &&(&str, &[&str])| known == noun && verbs.contains(verb);
    VERBS.iter().find(is_it).map(|_| format!("gnt-{noun} {verb}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_are_missing_come_later() {
        assert_eq!(comes_later(&["debug", "wconfd", "-v"]).as_deref(), Some("gnt-debug wconfd"));
        assert_eq!(comes_later(&["debug", "wconf"]), None);
        let gantry = crate::app::command_of(crate::program::Program::Gantry);
        for (noun, verbs) in VERBS {
            let noun = gantry.find_subcommand(noun).expect("a noun that is there");
            let there = verbs.iter().find(|verb| noun.find_subcommand(verb).is_some());
            assert_eq!(there, None, "it is there now");
        }
    }
}
