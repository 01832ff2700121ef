//! Tests of parsing and writing the text format.

use super::{DuplicateNames, TextError, write};
use crate::description::Description;

fn read(text: &str) -> Result<Description, TextError> {
    super::read(text, DuplicateNames::Reject)
}

const SMALL: &str = "\
default|g1|preferred|a,b|
other|g2|last_resort||net1

node1|4096|512|2048|10000|5000|4|M|g1|2|rack:1|N|0|1|1.0
node2|4096|512|3584|10000|10000|4|N|g1|2||N|0|1|0.5
node3|0|0|0|0|0|0|Y|g2|0||N|0|0|1.0

web|1024|5000|2|running|Y|node1|node2|drbd|service:web|1|-|N
db|512|100|1|ADMIN_down|N|node1||plain||2|3|Y

htools:iextags:service

|128,1,1024,1,1,1|128,1,1024,1,1,1;32768,8,1048576,16,8,12|drbd,plain|4.0|32.0
default|128,1,1024,1,1,1|128,1,1024,1,1,1;32768,8,1048576,16,8,12|drbd,plain|4.0|32.0
other|128,1,1024,1,1,1|128,1,1024,1,1,1;32768,8,1048576,16,8,12|drbd,plain|0.05|32.0
";

#[test]
fn a_file_survives_a_round_trip() {
    let written = write(&read(SMALL).expect("a description"));
    assert_eq!(written, SMALL.replace("0.05", "5.0e-2"));
}

#[test]
fn columns_at_the_end_have_defaults() {
    let text = "g|u|preferred|\n\nn|1|0|1|1|1|1|N|u\n\ni|1|1|1|running|Y|n||ext|\n\n";
    let description = read(text).expect("a description");
    let node = &description.nodes[0];
    let instance = &description.instances[0];
    assert_eq!((node.n_spindles, node.n_own_cpus, node.cpu_speed), (1, 1, 1.0));
    assert_eq!((instance.spindle_use, instance.spindles()), (1, None));
    assert!(!node.exclusive_storage && !instance.is_forthcoming);
}

#[test]
fn a_node_with_unknown_values_is_offline() {
    let text = "g|u|preferred|\n\nn|?|0|?|1|?|1|N|u\n\n\n";
    let node = read(text).expect("a description").nodes.remove(0);
    assert!(node.is_offline);
    assert_eq!(node.free_disk_mib, 0);
}

/// Replaces `old` by `new` in the sample file and checks the error message.
#[track_caller]
fn assert_error(old: &str, new: &str, problem: &str) {
    assert!(SMALL.contains(old), "{old}");
    let error = read(&SMALL.replacen(old, new, 1)).expect_err("something is wrong");
    assert_eq!(error.to_string(), problem);
}

#[test]
fn errors_name_the_field_and_the_line() {
    assert_error("web|1024|", "web|-5|", "line 8: memory of instance 'web' is below zero: '-5'");
    assert_error(
        "web|1024|",
        "web|1k|",
        "line 8: memory of instance 'web' is not a whole number: '1k'",
    );
    assert_error(
        "node2|4096|",
        "node2|NaN|",
        "line 5: total memory of node 'node2' is not a number: 'NaN'",
    );
    assert_error(
        "node2|4096|",
        "node2|1e300|",
        "line 5: total memory of node 'node2' is too large: '1e300'",
    );
    assert_error(
        "node1|node2|drbd",
        "node1|nodeX|drbd",
        "line 8: Unknown node 'nodeX' for instance web",
    );
    assert_error(
        "node1|node2|drbd",
        "node1|node1|drbd",
        "line 8: Instance web has same primary and secondary node - node1",
    );
    assert_error("|N|g1|2||N", "|N|g9|2||N", "line 5: Unknown group 'g9' for node node2");
    assert_error("node2|4096", "node1|4096", "line 5: node 'node1' appears twice");
    assert_error("db|512", "web|512", "line 9: instance 'web' appears twice");
    assert_error(
        "|plain||2",
        "|tape||2",
        "line 9: disk template of instance 'db' is unknown: 'tape'",
    );
    assert_error(
        "other|g2|last_resort||net1",
        "other|g2",
        "line 2: a group needs at least 4 columns, but this one has 2",
    );
    assert_error("other|128", "nobody|128", "line 15: policy of unknown group 'nobody'");
    assert_error(
        "\n|128,1,",
        "\n|128,",
        "line 13: a policy bound needs six numbers (memory, processors, disk size, disks, \
         interfaces, spindles), not '128,1024,1,1,1'",
    );
}

#[test]
fn a_truncated_file_has_too_few_sections() {
    for text in ["", "g|u|preferred|\n", "g|u|preferred|\n\n\n"] {
        let error = read(text).expect_err("no description").to_string();
        assert!(error.ends_with("sections instead of 4 or more"), "{error}");
    }
}
