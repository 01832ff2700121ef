//! Tests of the cluster's image store with real daemons. The lab `cloud` boots an image
//! and covers signatures.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use crate::backup::{disk_path, read_disk, run};
use crate::fixture::{Cluster, Output, eventually};

const ADD: &str = "instance add -t file -s 4M --no-start -H fake --no-nics";

/// The SHA-256 of [`write_guest_image`].
const CHECKSUM: &str = "1f7f0667ec77efa26668da84b53cee3df8b64dd70902d95d395680b28131a3d4";

const ETAG: &str = "\"v1\"";

/// An image that consists of a boot sector and zeros.
fn image() -> Vec<u8> {
    let mut bytes = vec![0; 3 << 20];
    bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
    bytes
}

struct HttpServer(TcpListener);

impl HttpServer {
    fn new() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").expect("binds"))
    }

    fn url(&self) -> String {
        format!("http://{}/tiny.raw", self.0.local_addr().expect("bound"))
    }

    /// Returns the next connection and the lines of its request, in lowercase.
    fn accept(&self) -> (TcpStream, Vec<String>) {
        let client = self.0.accept().expect("a request").0;
        let lines = BufReader::new(&client).lines().map_while(Result::ok);
        let head = lines.take_while(|line| !line.is_empty()).map(|line| line.to_lowercase());
        let head = head.collect();
        (client, head)
    }

    /// Answers one request with the first bytes of the image.
    fn send(&self, n_bytes: usize) -> TcpStream {
        let (mut client, _) = self.accept();
        let image = image();
        let length = image.len();
        write!(client, "HTTP/1.1 200 OK\r\nETag: {ETAG}\r\nContent-Length: {length}\r\n\r\n")
            .expect("sent");
        client.write_all(&image[..n_bytes]).expect("sent");
        client
    }

    /// Sends the first bytes of the image and closes the connection. If that truncates the image,
    /// also refuses the retry, so that the download fails without further ones.
    fn send_only(&self, n_bytes: usize) {
        self.send(n_bytes);
        if n_bytes < image().len() {
            let (mut client, _) = self.accept();
            write!(client, "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n").expect("sent");
        }
    }
}

/// Submits the download and returns the job ID.
fn download(cluster: &Cluster, server: &HttpServer, checksum: &str) -> String {
    let line = format!("image add --submit --print-jobid --checksum {checksum} {}", server.url());
    run(cluster, &line).success().lines().next().expect("an id").to_owned()
}

fn with_image(n_nodes: usize) -> Cluster {
    let cluster = Cluster::with_nodes(n_nodes);
    let server = HttpServer::new();
    let job = download(&cluster, &server, CHECKSUM);
    server.send(image().len());
    run(&cluster, &format!("job watch {job}")).success();
    cluster
}

fn list_stored_files(cluster: &Cluster, node: usize) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(cluster.node(node).state_dir.join("image-store"));
    entries.into_iter().flatten().map(|entry| entry.expect("listed").path()).collect()
}

fn list_images(cluster: &Cluster) -> String {
    run(cluster, "image list --no-headers --separator=: -o name,size,nodes").success().to_owned()
}

fn write_at(path: &PathBuf, bytes: &[u8], offset: u64) {
    let file = std::fs::File::options().write(true).open(path).expect("opens");
    file.write_all_at(bytes, offset).expect("written");
}

#[test]
fn an_image_is_stored_once_copied_on_demand_and_removed_everywhere() {
    let cluster = with_image(2);
    assert_eq!(
        (list_images(&cluster).as_str(), list_stored_files(&cluster, 2).len()),
        ("tiny:3:node1.t\n", 0)
    );
    run(&cluster, &format!("{ADD} -o image:tiny -n node2.t web1.t")).success();
    assert!(read_disk(&cluster, "web1.t").starts_with(&image()));
    assert_eq!(list_images(&cluster), "tiny:3:node1.t,node2.t\n");
    assert!(
        list_stored_files(&cluster, 2)[0].metadata().expect("there").blocks() * 512 < 2 << 20,
        "holes"
    );
    run(&cluster, "image remove -f tiny").success();
    assert_eq!(
        [list_stored_files(&cluster, 1), list_stored_files(&cluster, 2)].concat(),
        [] as [PathBuf; 0]
    );
    run(&cluster, "instance startup web1.t").success();
}

#[test]
fn a_published_image_is_downloaded_only_for_the_first_instance() {
    let cluster = Cluster::with_nodes(1);
    let mirror = "--image-mirror";
    let name = "debian-13-generic-amd64.qcow2";
    let server = HttpServer::new();
    let add = format!("{ADD} -o image:debian-13 {mirror} {}", server.url().replace("tiny.raw", ""));
    let job = run(&cluster, &format!("{add} --submit --print-jobid web1.t"));
    for _ in 0..2 {
        let mut client = server.0.accept().expect("a request").0;
        let lines = BufReader::new(&client).lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let body = match head[0].split([' ', '/']).collect::<Vec<_>>()[2..5] {
            ["trixie", "latest", "SHA512SUMS"] => format!("{CHECKSUM}  {name}\n").into_bytes(),
            ["trixie", "latest", file] if file == name => image(),
            _ => panic!("{head:?}"),
        };
        write!(
            client,
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
            body.len()
        )
        .expect("sent");
        client.write_all(&body).expect("sent");
    }
    drop(server);
    run(&cluster, &format!("job watch {}", job.success().lines().next().expect("an id"))).success();
    run(&cluster, &format!("{add} web2.t")).success();
    assert!(
        ["web1.t", "web2.t"].iter().all(|name| read_disk(&cluster, name).starts_with(&image()))
    );
    assert!(run(&cluster, "os list").success().ends_with("image:debian-13\n"));
}

#[test]
#[ignore = "needs QEMU"]
fn a_compressed_qcow2_image_is_converted() {
    crate::fixture::require_qemu();
    let cluster = Cluster::with_nodes(1);
    let raw = cluster.dir.join("tiny");
    std::fs::write(&raw, image()).expect("written");
    let pack = r#"qemu-img convert -f raw -O qcow2 "$0" "$0.qcow2" && xz "$0.qcow2""#;
    #[expect(clippy::disallowed_methods, reason = "a test's own tool")]
    let packed = std::process::Command::new("sh").args(["-c", pack]).arg(&raw).status();
    assert!(packed.is_ok_and(|status| status.success()));
    let paths = cluster.node(1).state_dir.join("image-paths");
    std::fs::write(paths, cluster.dir.join("").display().to_string()).expect("written");
    run(&cluster, &format!("image add {}.qcow2.xz", raw.display())).success();
    let stored = list_stored_files(&cluster, 1);
    assert!(stored.len() == 1 && std::fs::read(&stored[0]).expect("read") == image());
}

#[test]
fn a_wrong_checksum_or_a_truncated_download_leaves_nothing() {
    let cluster = Cluster::with_nodes(1);
    let server = HttpServer::new();
    let wrong = "0".repeat(64);
    for (checksum, n_bytes, message) in
        [(&*wrong, image().len(), CHECKSUM), (CHECKSUM, 1000, "tiny.raw: HTTP status 404")]
    {
        let job = download(&cluster, &server, checksum);
        server.send_only(n_bytes);
        assert!(
            run(&cluster, &format!("job watch {job}")).failure(1).contains(message),
            "{message}"
        );
        assert_eq!(
            (list_images(&cluster), list_stored_files(&cluster, 1)),
            (String::new(), Vec::new())
        );
    }
}

#[test]
fn a_broken_download_is_resumed() {
    let cluster = Cluster::with_nodes(1);
    let server = HttpServer::new();
    let job = download(&cluster, &server, CHECKSUM);
    let image = image();
    let total = image.len();
    let first = 3 << 19;
    server.send(first);
    let (mut client, request) = server.accept();
    assert!(request.contains(&format!("range: bytes={first}-")), "{request:?}");
    let range = format!("Content-Range: bytes {first}-{}/{total}", total - 1);
    let length = format!("Content-Length: {}", total - first);
    write!(client, "HTTP/1.1 206 Partial Content\r\nETag: {ETAG}\r\n{range}\r\n{length}\r\n\r\n")
        .expect("sent");
    client.write_all(&image[first..]).expect("sent");
    run(&cluster, &format!("job watch {job}")).success();
    assert!(std::fs::read(&list_stored_files(&cluster, 1)[0]).expect("read") == image);
}

#[test]
fn a_slow_download_reports_its_progress_and_can_be_canceled() {
    let cluster = Cluster::with_nodes(1);
    let server = HttpServer::new();
    let job = download(&cluster, &server, CHECKSUM);
    let client = server.send(3 << 19);
    let info = || run(&cluster, &format!("job info {job}")).success().to_owned();
    eventually("a report", || info().contains("Downloaded 1 of 3 MiB").then_some(()));
    // The result depends on whether a progress report arrives in between.
    let _answer = run(&cluster, &format!("job cancel {job}"));
    run(&cluster, &format!("job watch {job}")).failure(1);
    assert_eq!(cluster.list_jobs().last().expect("one").1, "canceled");
    assert_eq!(std::io::read_to_string(client).unwrap_or_default(), "", "the transfer has ended");
    assert_eq!(list_stored_files(&cluster, 1), [] as [PathBuf; 0]);
}

#[test]
fn the_download_of_an_os_image_reports_its_progress_and_can_be_canceled() {
    let cluster = Cluster::with_nodes(1);
    let server = HttpServer::new();
    let add = "instance add --submit --print-jobid -t file -s 4M -H fake --no-nics --image";
    let submitted = run(&cluster, &format!("{add} {} web1.t", server.url()));
    let job = submitted.success().trim();
    let client = server.send(3 << 19);
    let info = || run(&cluster, &format!("job info {job}")).success().to_owned();
    eventually("a report", || info().contains("Downloaded 1 of 3 MiB").then_some(()));
    run(&cluster, &format!("job cancel {job}")).success();
    run(&cluster, &format!("job watch {job}")).failure(1);
    assert_eq!(std::io::read_to_string(client).unwrap_or_default(), "", "the transfer has ended");
    assert!(cluster.list_disk_files().is_empty() && list_stored_files(&cluster, 1).is_empty());
}

#[test]
fn a_download_restarts_after_a_crash_of_its_daemon() {
    let mut cluster = Cluster::with_nodes(1);
    let server = HttpServer::new();
    let job = download(&cluster, &server, CHECKSUM);
    let _orphan = server.send(1 << 20);
    cluster.kill(1);
    cluster.start(1);
    server.send(image().len());
    run(&cluster, &format!("job watch {job}")).success();
    assert_eq!(
        (list_images(&cluster).as_str(), list_stored_files(&cluster, 1).len()),
        ("tiny:3:node1.t\n", 1)
    );
}

#[test]
fn a_copy_continues_after_a_restart_of_the_node_that_has_the_image() {
    let mut cluster = Cluster::with_nodes(2);
    let file = cluster.write_guest_image();
    run(&cluster, &format!("image add -n node2.t --name tiny {file}")).success();
    // Opening a named pipe blocks, which holds the transfer until the daemon is killed.
    let stored = list_stored_files(&cluster, 2).remove(0);
    let aside = cluster.dir.join("aside");
    std::fs::rename(&stored, &aside).expect("renamed");
    mkfifo(&stored, Mode::S_IRWXU).expect("made");
    let line = format!("{ADD} -o image:tiny -n node1.t web1.t");
    let client = cluster.spawn(1, &line.split(' ').collect::<Vec<_>>());
    eventually("the copy begins", || client.stdout().contains("copying image").then_some(()));
    cluster.kill(2);
    std::fs::rename(&aside, &stored).expect("renamed");
    cluster.start(2);
    client.wait().success();
    assert!(read_disk(&cluster, "web1.t").starts_with(&std::fs::read(file).expect("reads")));
}

#[test]
fn a_damaged_copy_does_not_spread() {
    let cluster = with_image(3);
    run(&cluster, &format!("{ADD} -o image:tiny -n node2.t web1.t")).success();
    let on_third = format!("{ADD} -o image:tiny -n node3.t web2.t");
    for node in [1, 2] {
        write_at(&list_stored_files(&cluster, node)[0], b"x", 0);
    }
    assert!(run(&cluster, &on_third).failure(1).contains("the checksum differs"));
    assert_eq!(list_stored_files(&cluster, 3), [] as [PathBuf; 0]);
    write_at(&list_stored_files(&cluster, 2)[0], &[0], 0);
    run(&cluster, &on_third).success();
    assert!(read_disk(&cluster, "web2.t").starts_with(&image()));
}

#[test]
fn a_template_is_copied_verbatim_even_if_it_looks_like_qcow2() {
    let cluster = Cluster::with_nodes(1);
    run(&cluster, &format!("{ADD} --no-install -n node1.t web1.t")).success();
    write_at(&disk_path(&cluster, "web1.t"), b"QFI\xfb", 0);
    run(&cluster, "image capture web1.t base").success();
    run(&cluster, &format!("{ADD} -o image:base -n node1.t web2.t")).success();
    assert!(read_disk(&cluster, "web2.t") == read_disk(&cluster, "web1.t"));
}

#[test]
fn a_cloud_guest_is_exported_and_imported_without_its_image() {
    let cluster = with_image(1);
    run(&cluster, &format!("{ADD} -o image:tiny -O user=admin -n node1.t web1.t")).success();
    run(&cluster, "image remove -f tiny").success();
    run(&cluster, "backup export -n node1.t web1.t").success();
    run(&cluster, "backup import -t file -n node1.t --src-dir web1.t web2.t").success();
    let output = run(&cluster, "instance list --no-headers -o os,osparams web2.t");
    assert!(["image:tiny", "admin"].iter().all(|text| output.success().contains(text)));
    assert!(read_disk(&cluster, "web2.t").starts_with(&image()));
}

#[test]
fn turning_cloud_init_on_later_warns_and_a_copy_without_the_image_lacks_it() {
    let cluster = Cluster::with_one_node();
    run(&cluster, &format!("{ADD} --image {} web1.t", cluster.write_guest_image())).success();
    let modified = run(&cluster, "instance modify -O user=ann web1.t");
    assert!(modified.success().contains("new ssh host keys"), "{modified}");
    run(&cluster, "instance add --like web1.t --no-install web2.t").success();
}

/// Reinstalls an instance whose disk ends in `old`, from a server that sends only `n_bytes`.
fn reinstall_from_server(n_bytes: usize) -> (Cluster, Output) {
    let cluster = Cluster::with_one_node();
    let server = HttpServer::new();
    run(&cluster, &format!("{ADD} --no-install web1.t")).success();
    write_at(&disk_path(&cluster, "web1.t"), b"old", (4 << 20) - 3);
    let image = format!("os-image={}", server.url());
    let client = cluster.spawn(1, &["instance", "reinstall", "-f", "-O", &image, "web1.t"]);
    server.send_only(n_bytes);
    // A second download would fail.
    drop(server);
    let finished = client.wait();
    assert_eq!(list_stored_files(&cluster, 1), [] as [PathBuf; 0]);
    (cluster, finished)
}

#[test]
fn a_reinstallation_downloads_its_image_once_and_wipes_the_rest() {
    let (cluster, finished) = reinstall_from_server(image().len());
    finished.success();
    assert!(read_disk(&cluster, "web1.t") == [image(), vec![0; 1 << 20]].concat());
}

#[test]
fn a_reinstallation_whose_download_fails_leaves_the_disk_usable() {
    let (cluster, finished) = reinstall_from_server(1000);
    finished.failure(1);
    assert!(read_disk(&cluster, "web1.t").ends_with(b"old"));
    run(&cluster, "instance startup web1.t").success();
}

#[test]
fn an_iso_is_recognized_copied_to_all_nodes_and_not_offered_as_an_os() {
    let cluster = Cluster::with_nodes(2);
    let path = PathBuf::from(cluster.write_guest_image());
    write_at(&path, b"CD001", 0x8001);
    run(&cluster, &format!("image add --name netinst {}", path.display())).success();
    let listed = run(&cluster, "image list --no-headers --separator=: -o name,type,nodes");
    assert_eq!(listed.success(), "netinst:iso:node1.t,node2.t\n");
    assert_eq!(list_stored_files(&cluster, 2).len(), 1);
    assert!(!run(&cluster, "os list").success().contains("netinst"));
}
