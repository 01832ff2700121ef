//! CPU masks: `all`, `0-2,5`, or one set for each virtual CPU, such as `0-1:all:3`.

/// Highest processor of a node that a mask can name. Linux is built for at most 8,192; a higher
/// number is a mistake.
pub const CPU_MAX: u32 = 8_191;

/// A set of the node's processors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CpuSet {
    /// Any processor.
    All,
    /// Sorted, without duplicates.
    Some(Vec<u32>),
}

impl CpuSet {
    fn parse(text: &str) -> Option<Self> {
        if text == "all" {
            return Some(Self::All);
        }
        let mut cpus = Vec::new();
        for piece in text.split(',') {
            let (first, last) = piece.split_once('-').unwrap_or((piece, piece));
            let first = parse_number(first)?;
            let last = parse_number(last)?;
            if first > last || last > CPU_MAX {
                return None;
            }
            cpus.extend(first..=last);
        }
        cpus.sort_unstable();
        cpus.dedup();
        Some(Self::Some(cpus))
    }

    /// The set in the format of `taskset -c`; `None` for any processor.
    #[must_use]
    pub fn to_taskset_list(&self) -> Option<String> {
        match self {
            Self::All => None,
            Self::Some(cpus) => {
                let cpus: Vec<String> = cpus.iter().map(ToString::to_string).collect();
                Some(cpus.join(","))
            }
        }
    }
}

/// Parses digits only; `str::parse` would also accept a sign.
fn parse_number(text: &str) -> Option<u32> {
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

/// The processors that a guest is pinned to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CpuMask {
    /// For the guest as a whole.
    Guest(CpuSet),
    /// For each virtual CPU.
    PerCpu(Vec<CpuSet>),
}

/// A text is not a valid CPU mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a CPU mask")]
pub struct NotACpuMask;

impl CpuMask {
    /// Parses a mask.
    ///
    /// # Errors
    /// [`NotACpuMask`] if the text is malformed or names a processor above [`CPU_MAX`].
    pub fn parse(text: &str) -> Result<Self, NotACpuMask> {
        let sets: Option<Vec<CpuSet>> = text.split(':').map(CpuSet::parse).collect();
        let mut sets = sets.ok_or(NotACpuMask)?;
        match sets.len() {
            1 => Ok(Self::Guest(sets.remove(0))),
            _ => Ok(Self::PerCpu(sets)),
        }
    }

    /// The number of sets in a per-CPU mask; `None` for a mask of the whole guest.
    #[must_use]
    pub fn n_sets(&self) -> Option<usize> {
        match self {
            Self::Guest(_) => None,
            Self::PerCpu(sets) => Some(sets.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: H54
    #[test]
    fn lists_ranges_and_all_are_understood() {
        let some = |cpus: &[u32]| CpuSet::Some(cpus.to_vec());
        assert_eq!(CpuMask::parse("all"), Ok(CpuMask::Guest(CpuSet::All)));
        assert_eq!(CpuMask::parse("4,0-2,1"), Ok(CpuMask::Guest(some(&[0, 1, 2, 4]))));
        let per_cpu = CpuMask::parse("0-1:all:3").expect("a mask");
        assert_eq!(per_cpu, CpuMask::PerCpu(vec![some(&[0, 1]), CpuSet::All, some(&[3])]));
        assert_eq!(per_cpu.n_sets(), Some(3));
        assert_eq!(some(&[0, 2]).to_taskset_list().as_deref(), Some("0,2"));
    }

    #[test]
    fn anything_else_is_refused() {
        for bad in ["", "x", "1-", "-1", "3-1", "1,,2", "0:", "+1", "0-99999999", "1:2:x"] {
            assert_eq!(CpuMask::parse(bad), Err(NotACpuMask), "{bad}");
        }
    }
}
