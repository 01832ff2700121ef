//! Tests of `gantry group`.

use gantry_model::opcodes::OpCode;

use crate::harness::Session;

// covers: C53 O55
#[tokio::test(start_paused = true)]
async fn rename_submits_a_job_and_prints_nothing() {
    let session = Session::new();
    for line in ["gnt-group rename default rack1", "gantry group rename default rack1"] {
        let output = session.run(line).await;
        assert_eq!((output.code.0, output.stdout.as_str()), (0, ""), "{line}: {}", output.stderr);
    }
    let submitted = session.cluster.submitted();
    assert_eq!(submitted.len(), 2);
    for request in submitted {
        let OpCode::GroupRename(op) = request.op else { panic!("{request:?}") };
        assert_eq!((op.group_name.as_str(), op.new_name.as_str()), ("default", "rack1"));
    }
}
