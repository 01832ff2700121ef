//! Tests of the cluster's default parameters, which nodes check with a guest that is never started.

use crate::fixture::{Cluster, require_qemu};

#[test]
#[ignore = "needs QEMU and root"]
fn a_default_that_an_instance_could_use_is_accepted() {
    require_qemu();
    let cluster = Cluster::with_one_node();
    for options in [
        "-H kvm:vnc_bind_address=127.0.0.1",
        "-H kvm:migration_bandwidth=1000",
        "-H kvm:vnc_bind_address=,spice_bind=127.0.0.1",
        "-H kvm:cpu_cores=2 -B vcpus=2",
        "-H kvm:cpu_mask=0:0",
        "-H kvm:security_model=pool --uid-pool 1-20",
    ] {
        let args: Vec<&str> = ["cluster", "modify"].into_iter().chain(options.split(' ')).collect();
        let modified = cluster.gantry(&args);
        assert!(!modified.success().contains("WARNING"), "{modified}");
    }
}
