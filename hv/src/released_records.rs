//! Guests outlive an upgrade, so this build must read the records that each release has written.

use std::fs;
use std::path::{Path, PathBuf};

use gantry_host::ProcessIdentity;

use crate::kvm::lifecycle::records::GuestRecord;
use crate::managed::record::Guest;

fn list_releases() -> Vec<PathBuf> {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/samples");
    let entries = fs::read_dir(samples).expect("the samples").flatten();
    let releases: Vec<_> = entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty());
    releases
}

fn read(release: &Path, file: &str) -> Vec<u8> {
    fs::read(release.join(file)).expect("a sample")
}

#[test]
fn the_records_of_each_release_describe_their_guests() {
    for release in list_releases() {
        let kvm: GuestRecord = gantry_wire::decode(&read(&release, "kvm/spec")).expect("a record");
        assert_eq!(kvm.spec.name.as_str(), "web1.t");
        let process = gantry_wire::decode::<ProcessIdentity>(&read(&release, "kvm/process"));
        assert!(process.expect("an identity").pid > 0);
        let lxc: Guest = serde_json::from_slice(&read(&release, "lxc/record")).expect("a record");
        assert_eq!(lxc.disks.len(), 1);
    }
}

#[test]
fn a_newer_record_is_refused_for_its_version() {
    #[derive(serde::Serialize)]
    struct Newer {
        version: u32,
        spec: &'static str,
    }
    let newer = Newer { version: 99, spec: "of another type" };

    let kvm = gantry_wire::decode::<GuestRecord>(&gantry_wire::encode(&newer).expect("encodes"));
    let lxc = serde_json::from_slice::<Guest>(&serde_json::to_vec(&newer).expect("encodes"));

    assert!(format!("{kvm:?}").contains("version 99"), "{kvm:?}");
    assert!(format!("{lxc:?}").contains("version 99"), "{lxc:?}");
}
