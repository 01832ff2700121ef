//! Checks that the guide shows only code that is compiled and run.

const GUIDE: &str = include_str!("../../../../docs/embedding.md");

const EXAMPLE_SOURCES: [&str; 5] = [
    include_str!("../../example/src/main.rs"),
    include_str!("../../example/src/bin/three_nodes.rs"),
    include_str!("../../example/src/bin/own_backends/main.rs"),
    include_str!("../../example/src/bin/own_backends/paper.rs"),
    include_str!("../../example/src/bin/own_backends/sparse_files.rs"),
];

fn without_indentation(code: &str) -> String {
    code.lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

#[test]
fn every_rust_block_of_the_guide_is_part_of_the_example() {
    let sources = EXAMPLE_SOURCES.map(without_indentation);
    let mut n_blocks = 0;
    for rest in GUIDE.split("```rust\n").skip(1) {
        let (block, _) = rest.split_once("```").expect("the block ends");
        let code = without_indentation(block);
        assert!(sources.iter().any(|source| source.contains(&code)), "in no example:\n{block}");
        n_blocks += 1;
    }
    assert!(n_blocks > 5, "the guide has only {n_blocks} blocks");
}
