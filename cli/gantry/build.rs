//! Makes the release program smaller, at no cost in speed.

fn main() {
    let is = |name, value| std::env::var(name).is_ok_and(|found| found == value);
    let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let has_other_linker = std::env::var_os("RUSTC_LINKER").is_some() || flags.contains("link");
    // Only for this target does Rust bring its own linker, which can fold identical functions.
    if is("PROFILE", "release") && is("TARGET", "x86_64-unknown-linux-gnu") && !has_other_linker {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
    println!("cargo::rerun-if-changed=build.rs");
}
