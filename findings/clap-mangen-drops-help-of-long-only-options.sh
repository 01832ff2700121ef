#!/usr/bin/env bash
# clap_mangen 0.3.4 with clap 4.6.10: an option with `hide_short_help` is left out of `-h`, and `--help`
# shows it with its `help` text. The manual page lists the option but has no text for it, unless
# it also has a `long_help`. An option whose doc comment has one paragraph has none.
#
# Output:
#   --help has the text: true
#   the page has the option: true
#   the page has the text: false
#
# Needs cargo.
set -euo pipefail

script=$(realpath "$0")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/src"
cd "$work"
cat >Cargo.toml <<'END'
[package]
name = "finding"
edition = "2024"

[dependencies]
clap = { version = "=4.6.10", default-features = false, features = ["std", "help"] }
clap_mangen = "=0.3.4"
END
cat >src/main.rs <<'END'
fn main() {
    let option = clap::Arg::new("rare").long("rare").help("Seldom needed").hide_short_help(true);
    let mut command = clap::Command::new("tool").arg(option);
    println!("--help has the text: {}", command.render_long_help().to_string().contains("Seldom"));
    let mut page = Vec::new();
    clap_mangen::Man::new(command).render(&mut page).unwrap();
    let page = String::from_utf8(page).unwrap();
    println!("the page has the option: {}", page.contains("rare"));
    println!("the page has the text: {}", page.contains("Seldom"));
}
END
cargo run --quiet --target-dir target | tee output
diff output <(sed -n 's/^#   //p' "$script")
