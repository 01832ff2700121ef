//! Links the development build of the program at a fixed address.
//!
//! Otherwise the loader would relocate 700,000 pointers of the unoptimised program at each start,
//! and the tests start it thousands of times. A release stays position-independent.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |variable, value| std::env::var(variable).is_ok_and(|found| found == value);
    if is("PROFILE", "debug") && is("CARGO_CFG_TARGET_ENV", "gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
