//! Tests of `gantry group`.

use gantry_model::opcodes::OpCode;

use crate::harness::Session;

// covers: C53 O55
#[tokio::test(start_paused = true)]
async fn a_group_is_renamed_without_a_word() {
    let session = Session::new();
    for line in ["gnt-group rename default rack1", "gantry group rename default rack1"] {
        let ran = session.run(line).await;
        assert_eq!((ran.code.0, ran.stdout.as_str()), (0, ""), "{line}: {}", ran.stderr);
    }
    let submitted = session.cluster.submitted();
    assert_eq!(submitted.len(), 2);
    for request in submitted {
        let OpCode::GroupRename(op) = request.op else { panic!("{request:?}") };
        assert_eq!((op.group_name.as_str(), op.new_name.as_str()), ("default", "rack1"));
    }
}
