//! Imports of vzdump archives, which this module writes from the description of the format.

use std::fs;

use md5::{Digest as _, Md5};

use crate::fixture::{Fixture, read_config};

const BLOCK: usize = 4096;
const CLUSTER: usize = 16 * BLOCK;

const CONFIG: &str = "#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:
name: shop
scsi0: local-lvm:vm-100-disk-0,size=1M
scsi1: local-lvm:vm-100-disk-1,backup=0,size=8T
tpmstate0: local-lvm:vm-100-disk-2,size=4M,version=v2.0
";

/// A disk with zero blocks in all places, and a last cluster that is not whole.
fn disk(seed: u8) -> Vec<u8> {
    let blocks =
        (0..250_u8).map(|block| if block % 7 < 3 || block / 16 == 4 { 0 } else { block ^ seed });
    let mut bytes: Vec<u8> = blocks.flat_map(|byte| [byte; BLOCK]).collect();
    bytes.truncate(bytes.len() - 512);
    bytes
}

fn tpm_state() -> Vec<u8> {
    let mut bytes = disk(255);
    put(&mut bytes, 0, b"nilmptws\x01");
    bytes
}

fn put(bytes: &mut [u8], at: usize, value: &[u8]) {
    bytes[at..][..value.len()].copy_from_slice(value);
}

fn add_checksum(header: &mut [u8], at: usize) {
    let sum = Md5::digest(&*header);
    put(header, at, &sum);
}

fn header(devices: &[(&str, &[u8])]) -> Vec<u8> {
    let mut header = vec![0; 12_288];
    // No blob is at offset 0, which means none.
    let mut blobs = vec![0];
    let mut add_blob = |content: &[u8]| {
        let pointer = (blobs.len() as u32).to_be_bytes();
        blobs.extend((content.len() as u16).to_le_bytes());
        blobs.extend(content);
        pointer
    };
    put(&mut header, 0, b"VMA\0\0\0\0\x01sixteen byte uid");
    put(&mut header, 2044, &add_blob(b"qemu-server.conf\0"));
    put(&mut header, 3068, &add_blob(CONFIG.as_bytes()));
    for (id, (name, content)) in (1..).zip(devices) {
        put(&mut header, 4096 + 32 * id, &add_blob(format!("{name}\0").as_bytes()));
        put(&mut header, 4096 + 32 * id + 8, &(content.len() as u64).to_be_bytes());
    }
    blobs.resize(blobs.len().next_multiple_of(512), 0);
    let sizes = [12_288, blobs.len(), 12_288 + blobs.len()].map(|size| (size as u32).to_be_bytes());
    put(&mut header, 48, sizes.as_flattened());
    header.extend(blobs);
    add_checksum(&mut header, 32);
    header
}

/// `clusters` have the id of their device, their number and their content.
fn extent(clusters: &[(u8, u32, &[u8])]) -> Vec<u8> {
    let mut header = vec![0; 512];
    let mut data = Vec::new();
    for (index, (id, number, content)) in clusters.iter().enumerate() {
        let mut mask = 0_u16;
        for (bit, block) in content.chunks(BLOCK).enumerate().filter(|(_, block)| block[0] != 0) {
            mask |= 1 << bit;
            data.extend(block);
            data.resize(data.len().next_multiple_of(BLOCK), 0);
        }
        put(&mut header, 40 + 8 * index, &mask.to_be_bytes());
        header[43 + 8 * index] = *id;
        put(&mut header, 44 + 8 * index, &number.to_be_bytes());
    }
    put(&mut header, 0, b"VMAE\0\0\0\0sixteen byte uid");
    put(&mut header, 6, &((data.len() / BLOCK) as u16).to_be_bytes());
    add_checksum(&mut header, 24);
    [header, data].concat()
}

/// The header and the extents. As in the backup of a running guest, the clusters are out of order.
fn archive() -> Vec<Vec<u8>> {
    let disks = [disk(0), tpm_state()];
    let devices = [("drive-scsi0", &disks[0][..]), ("drive-tpmstate0-backup", &disks[1][..])];
    let mut clusters = Vec::new();
    for (id, content) in (1..).zip(&disks) {
        clusters
            .extend((0..).zip(content.chunks(CLUSTER)).map(|(number, bytes)| (id, number, bytes)));
    }
    clusters.sort_by_key(|(id, number, _)| (number / 3 % 2, *id));
    [header(&devices)].into_iter().chain(clusters.chunks(7).map(extent)).collect()
}

fn with_archive(parts: &[Vec<u8>]) -> Fixture {
    let fixture = Fixture::new();
    fixture.write("in/a.vma", parts.concat());
    fixture
}

#[track_caller]
fn assert_imported(fixture: &mut Fixture, file: &str) {
    let export = fixture.import(file).unwrap();
    for (name, mut expected, size) in [("disk0.raw", disk(0), 1), ("disk1.raw", tpm_state(), 4)] {
        expected.resize(size << 20, 0);
        assert!(fs::read(export.join(name)).unwrap() == expected, "{file} {name}");
    }
    assert_eq!(read_config(&export).get("instance", "disk1_name"), Some("tpmstate"));
}

#[test]
fn each_disk_gets_its_clusters() {
    assert_imported(&mut with_archive(&archive()), "a.vma");
}

#[test]
#[ignore = "needs zstd and lzop"]
fn each_compression_is_read() {
    let mut fixture = with_archive(&archive());
    fixture.run_shell("gzip -k a.vma; zstd -q a.vma; lzop a.vma");
    for file in ["a.vma.gz", "a.vma.zst", "a.vma.lzo"] {
        assert_imported(&mut fixture, file);
    }
}

#[test]
fn a_disk_that_was_excluded_from_the_backup_is_listed_as_lost() {
    let import = with_archive(&archive()).open("a.vma").unwrap();
    let excluded = import.settings().iter().find(|setting| setting.name == "scsi1").unwrap();
    assert!(excluded.detail.contains("DATA IS NOT COPIED"), "{excluded:?}");
}

#[test]
fn a_truncated_archive_is_refused_wherever_it_ends() {
    let parts = archive();
    let whole = parts.concat();
    let last_extent = whole.len() - parts.last().unwrap().len();
    for length in [100, 12_400, parts[0].len(), last_extent, last_extent + 100, whole.len() - 1] {
        with_archive(&[whole[..length].to_vec()])
            .assert_import_fails("a.vma", "its end is missing");
    }
}

#[test]
fn a_truncated_compressed_archive_is_refused() {
    let mut fixture = with_archive(&archive());
    fixture.run_shell("gzip a.vma; truncate -s -4 a.vma.gz");
    fixture.assert_import_fails("a.vma.gz", "unexpected end of file");
}

#[test]
fn a_damaged_header_is_refused() {
    for (part, at) in [(0, 12_300), (2, 47)] {
        let mut parts = archive();
        parts[part][at] ^= 1;
        with_archive(&parts).assert_import_fails("a.vma", "wrong checksum");
    }
}

#[test]
fn a_cluster_must_be_new_and_within_a_known_disk() {
    for (id, number, message) in [(1, 0, "repeated"), (1, 16, "beyond"), (3, 0, "unknown")] {
        let mut parts = archive();
        parts.push(extent(&[(id, number, &[1; BLOCK])]));
        with_archive(&parts).assert_import_fails("a.vma", message);
    }
}
