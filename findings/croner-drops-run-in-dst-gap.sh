#!/usr/bin/env bash
# croner 5.1.3 with jiff 1.1.1: a fixed time that daylight saving time skips normally runs at the end of the
# gap. If the gap ends at midnight, on a day that the pattern does not match, the run is dropped instead,
# so a weekly job waits two weeks. Greenland sets its clocks from 23:00 on Saturday to 00:00 on Sunday.
#
# Output:
#   30 2 * * SUN in Europe/Berlin: 2026-03-29T03:00:00+02:00
#   30 23 * * * in America/Nuuk: 2026-03-29T00:00:00-01:00
#   30 23 * * SAT in America/Nuuk: 2026-04-04T23:30:00-01:00
#
# Needs cargo.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/src"
cat >"$work/Cargo.toml" <<'TOML'
[package]
name = "finding"
edition = "2024"

[dependencies]
croner = { version = "=5.1.3", default-features = false, features = ["std", "jiff"] }
jiff = { version = "=1.1.1", default-features = false, features = ["std", "tzdb-bundle-always"] }
TOML
cat >"$work/src/main.rs" <<'RUST'
fn main() {
    for (pattern, zone) in [
        ("30 2 * * SUN", "Europe/Berlin"),
        ("30 23 * * *", "America/Nuuk"),
        ("30 23 * * SAT", "America/Nuuk"),
    ] {
        let saturday_noon = jiff::civil::date(2026, 3, 28).at(12, 0, 0, 0).in_tz(zone).unwrap();
        let cron: croner::Cron = pattern.parse().unwrap();
        let next = cron.find_next_occurrence(&saturday_noon, false).unwrap();
        println!("{pattern} in {zone}: {}", next.strftime("%FT%T%:z"));
    }
}
RUST
cargo run --quiet --manifest-path "$work/Cargo.toml" --target-dir "$work/target" | tee "$work/output"
diff "$work/output" <(sed -n 's/^#   //p' "$0")
