//! Creates boot media, password files and display certificates for tests.

use std::path::{Path, PathBuf};

use gantry_hv::test_guest::TINY_GUEST_IMAGE;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

/// The size of a 1.44 MB floppy disk.
const FLOPPY_BYTES: usize = 1_474_560;

/// The size of a CD sector in bytes.
const SECTOR_BYTES: usize = 2_048;

fn write(dir: &Path, name: &str, bytes: &[u8]) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, bytes).expect("writes");
    path
}

/// A floppy disk with the tiny guest.
pub(crate) fn write_floppy(dir: &Path) -> PathBuf {
    let mut bytes = TINY_GUEST_IMAGE.to_vec();
    bytes.resize(FLOPPY_BYTES, 0);
    write(dir, "floppy.img", &bytes)
}

/// A CD that boots the tiny guest (El Torito, without emulation).
pub(crate) fn write_cd(dir: &Path) -> PathBuf {
    let record = 17;
    let end = 18;
    let catalog = 19;
    let image = 20;
    let mut bytes = vec![0; 64 * SECTOR_BYTES];
    let mut put = |sector: usize, offset: usize, data: &[u8]| {
        let at = sector * SECTOR_BYTES + offset;
        bytes[at..at + data.len()].copy_from_slice(data);
    };
    put(16, 0, b"\x01CD001\x01");
    put(record, 0, b"\x00CD001\x01EL TORITO SPECIFICATION");
    put(record, 0x47, &[19, 0, 0, 0]);
    put(end, 0, b"\xffCD001\x01");
    put(catalog, 0, &[1]);
    put(catalog, 0x1e, &[0x55, 0xaa, 0x88]);
    put(catalog, 0x26, &[4, 0, 20, 0, 0, 0]);
    put(image, 0, TINY_GUEST_IMAGE);
    write(dir, "cd.iso", &bytes)
}

/// A file that QEMU accepts as a Linux kernel with initrd support.
pub(crate) fn write_kernel(dir: &Path) -> PathBuf {
    let mut bytes = vec![0; 64 * 1024];
    bytes[0x1f1] = 4;
    bytes[0x1fe..0x200].copy_from_slice(&[0x55, 0xaa]);
    bytes[0x202..0x208].copy_from_slice(b"HdrS\x06\x02");
    bytes[0x211] = 1;
    // The highest address that the initrd may have.
    bytes[0x22c..0x230].copy_from_slice(&0x7fff_ffff_u32.to_le_bytes());
    write(dir, "vmlinuz", &bytes)
}

/// Writes a text file.
pub(crate) fn write_text_file(dir: &Path, name: &str, text: &str) -> PathBuf {
    write(dir, name, text.as_bytes())
}

/// A directory with the certificates of a display.
pub(crate) fn write_certificates(dir: &Path) -> PathBuf {
    let directory = dir.join("x509");
    std::fs::create_dir(&directory).expect("makes a directory");
    let ca_key = KeyPair::generate().expect("a key");
    let key = KeyPair::generate().expect("a key");
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(rcgen::DnType::CommonName, "authority");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca_cert = ca.self_signed(&ca_key).expect("signs itself");
    let server = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    let issuer = Issuer::from_params(&ca, &ca_key);
    let server_cert = server.signed_by(&key, &issuer).expect("is signed");
    write(&directory, "ca-cert.pem", ca_cert.pem().as_bytes());
    write(&directory, "server-cert.pem", server_cert.pem().as_bytes());
    write(&directory, "server-key.pem", key.serialize_pem().as_bytes());
    directory
}
