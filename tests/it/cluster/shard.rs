//! Divides the longest sweeps over failpoints among several runs.

const VARIABLE: &str = "GANTRY_TEST_SHARD";

/// Returns all `failpoints`, or with `GANTRY_TEST_SHARD=K/N` every Nth, beginning with number K.
/// A sweep with fewer than N failpoints still gets one.
pub(super) fn select(failpoints: impl IntoIterator<Item = usize>) -> Vec<usize> {
    let failpoints = Vec::from_iter(failpoints);
    let Ok(text) = std::env::var(VARIABLE) else { return failpoints };
    let (shard, n_shards) = parse(&text)
        .unwrap_or_else(|| panic!("{VARIABLE} must be K/N with K below N, not {text:?}"));
    let first = shard % failpoints.len().max(1);
    failpoints.into_iter().skip(first).step_by(n_shards).collect()
}

fn parse(text: &str) -> Option<(usize, usize)> {
    let (shard, n_shards) = text.split_once('/')?;
    let shard = shard.parse().ok()?;
    let n_shards = n_shards.parse().ok()?;
    (shard < n_shards).then_some((shard, n_shards))
}
