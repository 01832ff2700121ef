#!/usr/bin/env bash
# cargo 1.95.0: a profile's settings for one package are meant to override only what they name. But any
# such setting, here opt-level, also discards the profile's `strip = "symbols"`, without a warning. The
# program then keeps its symbol table. Repeating `strip` for the package restores it.
#
# Output:
#   cargo 1.95.0
#   no override: strip=symbols
#   opt-level = "s": strip=debuginfo
#   opt-level = "s", strip = "symbols": strip=symbols
#
# Needs micromamba.
set -euo pipefail

script=$(realpath "$0")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
micromamba create --quiet --yes --root-prefix "$work/root" --prefix "$work/rust" --channel conda-forge \
  --no-deps rust=1.95.0 rust-std-x86_64-unknown-linux-gnu=1.95.0 >/dev/null
PATH=$work/rust/bin:$PATH
mkdir -p "$work/finding/src"
cd "$work/finding"
echo 'fn main() {}' >src/main.rs

# show_strip SETTINGS: prints what cargo passes to rustc if the package has these settings.
show_strip() {
  printf '[package]\nname = "finding"\nedition = "2024"\n[profile.release]\nstrip = "symbols"\n' >Cargo.toml
  [ -z "$1" ] || echo "package.finding = { $1 }" >>Cargo.toml
  rm -rf target
  echo "${1:-no override}: $(cargo check --release --verbose --target-dir target 2>&1 | grep -o 'strip=[a-z]*')"
}

{
  cargo --version | cut -d ' ' -f 1,2
  show_strip ''
  show_strip 'opt-level = "s"'
  show_strip 'opt-level = "s", strip = "symbols"'
} | tee "$work/output"
diff "$work/output" <(sed -n 's/^#   //p' "$script")
