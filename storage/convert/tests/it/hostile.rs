//! Tests that damaged packages, and packages that refer to outside files, are rejected without
//! leaving anything behind.

use crate::fixture::{Fixture, descriptor};

const IMPORT: &str = "import @in/vm.ovf";

#[test]
#[ignore = "needs qemu-img"]
fn references_stay_in_the_package() {
    let mut fixture = Fixture::with_package();
    fixture.run_shell("ln -s ../plain link; mkfifo pipe");
    let absolute = fixture.path("plain").display().to_string();
    for (href, message) in [
        ("../plain", "plain file name"),
        (&absolute, "plain file name"),
        ("http://192.0.2.1/a.vmdk", "plain file name"),
        ("link", "regular file"),
        ("pipe", "regular file"),
        ("missing", "cannot open \"missing\""),
    ] {
        fixture.write("in/vm.ovf", descriptor(href));
        fixture.assert_fails(IMPORT, message);
    }
    fixture.write("in/vm.ovf", descriptor("a.vmdk"));
    fixture.run_shell("sha1sum --tag ../plain > vm.mf");
    fixture.assert_fails(IMPORT, "plain file name");
}

#[test]
#[ignore = "needs qemu-img"]
fn images_that_name_other_files_or_are_cut_short_are_refused() {
    let mut fixture = Fixture::with_package();
    for (script, message) in [
        ("qemu-img create -f qcow2 -F raw -b ../plain x", "it has a backing file"),
        ("qemu-img create -f qcow2 -o data_file=y x 1M", "its data is in another file"),
        ("qemu-img create -f vmdk -o subformat=monolithicFlat x 1M", "only a descriptor"),
        ("qemu-img convert -O qcow2 ../plain x; truncate -s 300K x", "its end is missing"),
        ("echo '<html>' > x", "a text file"),
    ] {
        fixture.run_shell(script);
        fixture.write("in/vm.ovf", descriptor("x"));
        fixture.assert_fails(IMPORT, message);
    }
    fixture.run_shell("gzip -c a.vmdk | head -c -4 > x");
    fixture.edit("in/vm.ovf", "o:href", "o:compression='gzip' o:href");
    fixture.assert_fails(IMPORT, "cannot decompress \"x\"");
}

#[test]
#[ignore = "needs qemu-img"]
fn members_stay_in_the_archive() {
    let mut fixture = Fixture::with_package();
    fixture.run_shell("ln -s ../plain soft; ln a.vmdk hard; cp vm.ovf other.ovf");
    for (members, message) in [
        ("../plain", "must be a regular file"),
        ("$PWD/a.vmdk", "must be a regular file"),
        ("soft", "must be a regular file"),
        ("a.vmdk hard", "must be a regular file"),
        ("--hard-dereference vm.ovf", "unique name"),
        ("other.ovf", "one .ovf file, but has 2"),
        ("a.vmdk; truncate -s 8K ../vm.ova", "incomplete"),
        ("; yes | head -c 2000 > ../vm.ova", "not a tar archive"),
    ] {
        fixture.run_shell(&format!("tar -Pcf ../vm.ova vm.ovf {members}"));
        fixture.assert_fails("import @vm.ova", message);
    }
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(0);
    archive.append_data(&mut header, "n".repeat(2 << 20), std::io::empty()).unwrap();
    fixture.write("vm.ova", archive.into_inner().unwrap());
    fixture.assert_fails("import @vm.ova", "it is damaged");
}

#[test]
#[ignore = "needs qemu-img"]
fn descriptors_are_limited() {
    let mut fixture = Fixture::with_package();
    let good = descriptor("a.vmdk");
    let with_os = |parameters: &str| {
        let os =
            format!("<OperatingSystem><Parameters>{parameters}</Parameters></OperatingSystem>");
        good.replace("<References>", &format!("<GanetiSection>{os}</GanetiSection><References>"))
    };
    for (text, message) in [
        (format!("<!DOCTYPE a [<!ENTITY b 'c'>]>{good}"), "DTD"),
        (good.clone() + &" ".repeat(4 << 20), "must not exceed"),
        ("<a>".repeat(100_000), "its XML is refused"),
        (good.replace("Shop", "../up"), "use --name"),
        (good.replace("2^20", "2^99"), "must be a size"),
        (good.replace("VirtualSystem", "VirtualSystemCollection"), "each machine separately"),
        (with_os("<a>b&#13;[hypervisor]</a>"), "control characters"),
        (with_os(&format!("<a>{}</a>", "b".repeat(300_000))), "parameters must not exceed"),
    ] {
        fixture.write("in/vm.ovf", text);
        fixture.assert_fails(IMPORT, message);
    }
}

#[test]
#[ignore = "needs qemu-img"]
fn a_raw_image_that_is_shorter_than_its_disk_is_refused() {
    let mut fixture = Fixture::with_package();
    fixture.run_shell("head -c 600000 ../plain > x.raw");
    fixture.write("in/vm.ovf", descriptor("x.raw").replace("${size}", "2097152"));
    fixture.assert_fails(IMPORT, "shorter than its disk of 2097152 bytes");
}
