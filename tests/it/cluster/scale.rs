//! Tests that a node does not cost more traffic in a larger cluster.

use gantry_tests::sim::{Phase, measure_scale};

/// A cost that grew with the cluster would more than triple. Periodic messages that fall just
/// inside or outside a phase change it by less than this factor.
const GROWTH_MAX: f64 = 2.0;

#[test]
fn traffic_per_node_does_not_grow_with_the_cluster() {
    for (small, large) in measure_scale(5).into_iter().zip(measure_scale(17)) {
        let context = format!("{small:?} became {large:?}");
        for (few, many) in [(small.regular, large.regular), (small.voters, large.voters)] {
            assert!(few.messages > 0.0, "{context}");
            assert!(many.messages < few.messages * GROWTH_MAX, "{context}");
            // In groups of this size, `--live` names all other nodes as neighbors.
            if small.phase != Phase::VerifyLive {
                assert!(many.bytes < few.bytes * GROWTH_MAX, "{context}");
            }
        }
    }
}
