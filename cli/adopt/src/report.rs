//! What a check of a Ganeti cluster has found.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// An object such as `instance web1`, or a place in `config.data`.
    pub(crate) subject: String,
    pub(crate) text: String,
}

impl Finding {
    pub(crate) fn new(subject: impl Display, text: impl Display) -> Self {
        Self { subject: subject.to_string(), text: text.to_string() }
    }
}

impl Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.text)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Each of these prevents the adoption.
    pub(crate) obstacles: Vec<Finding>,
    /// The guests that stay as Ganeti has started them until they restart.
    pub(crate) restarts: Vec<Finding>,
    /// What guests or operators will notice.
    pub(crate) notices: Vec<Finding>,
}

impl Report {
    pub(crate) fn obstacle(&mut self, subject: impl Display, text: impl Display) {
        self.obstacles.push(Finding::new(subject, text));
    }

    pub(crate) fn notice(&mut self, subject: impl Display, text: impl Display) {
        self.notices.push(Finding::new(subject, text));
    }

    /// Returns the value, or records the error as an obstacle.
    pub(crate) fn require<T>(
        &mut self,
        subject: impl Display,
        result: Result<T, impl Display>,
    ) -> Option<T> {
        result.map_err(|error| self.obstacle(subject, error)).ok()
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.obstacles.extend(other.obstacles);
        self.restarts.extend(other.restarts);
        self.notices.extend(other.notices);
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sections = [
            ("What changes", &self.notices),
            ("Guests that keep running, and need one restart when you choose", &self.restarts),
            ("Obstacles", &self.obstacles),
        ];
        for (title, findings) in sections.iter().filter(|(_, findings)| !findings.is_empty()) {
            writeln!(f, "{title}:")?;
            findings.iter().try_for_each(|finding| writeln!(f, "  - {finding}"))?;
        }
        Ok(())
    }
}
