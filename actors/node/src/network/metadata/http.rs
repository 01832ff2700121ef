//! Serves Ganeti's metadata resources under `/ganeti/latest/`, one HTTP request per connection.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gantry_host::ImagePaths;
use gantry_model::config::os::find_usable;
use serde_json::{Map, Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::GuestMetadata;
use crate::image::files::open_allowed;
use crate::scripts::Scripts;

const HEAD_BYTES_MAX: usize = 8192;

/// How long a request and its response may take. The guest's next request waits meanwhile.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

const SCRIPTS: [&str; 5] = ["create", "export", "import", "rename", "verify"];

#[derive(Debug, PartialEq, Eq)]
enum Resource<'a> {
    Text(String),
    /// A file that the node has created.
    OwnFile(&'a Path),
    /// A file that an OS parameter names.
    NamedFile(&'a Path),
    Script(&'a str),
}

/// The status of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Ok,
    NotFound,
    MethodNotAllowed,
}

impl Status {
    /// The code and the reason phrase (RFC 9112, section 4).
    fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "200 OK",
            Self::NotFound => "404 Not Found",
            Self::MethodNotAllowed => "405 Method Not Allowed",
        }
    }
}

/// Returns the OS parameters as JSON, each with its value and its visibility.
fn format_parameters(guest_data: &GuestMetadata) -> String {
    let public =
        guest_data.metadata.public.iter().map(|(name, value)| (&**name, json!([value, "public"])));
    let hidden = [(&guest_data.metadata.private, "private"), (&guest_data.secret, "secret")];
    let hidden = hidden.into_iter().flat_map(|(params, visibility)| {
        params.names().map(move |name| (name, json!([params.reveal(name), visibility])))
    });
    let by_name: Map<_, _> =
        public.chain(hidden).map(|(name, value)| (name.to_owned(), value)).collect();
    Value::Object(by_name).to_string()
}

/// Finds the requested resource. The error is the status of the response.
fn route<'a>(
    guest_data: &'a GuestMetadata,
    method: &str,
    target: &'a str,
) -> Result<Resource<'a>, Status> {
    let path = target.split('?').next().and_then(|path| path.strip_prefix("/ganeti/latest/"));
    let named =
        |name| guest_data.metadata.public.get(name).map(|path| Resource::NamedFile(path.as_ref()));
    let found = match path.unwrap_or_default() {
        // As in Ganeti, these have no content.
        "meta_data.json" | "read" | "write" => Some(Resource::Text(String::new())),
        "os/parameters.json" => Some(Resource::Text(format_parameters(guest_data))),
        "os/package" => named("os-package"),
        "os/os-install-package" => {
            named("os-install-package").or(guest_data.package.as_deref().map(Resource::OwnFile))
        }
        other => other
            .strip_prefix("os/scripts/")
            .filter(|script| SCRIPTS.contains(script))
            .map(Resource::Script),
    };
    let allowed = if path == Some("write") { "POST" } else { "GET" };
    let found = found.ok_or(Status::NotFound)?;
    if method == allowed { Ok(found) } else { Err(Status::MethodNotAllowed) }
}

/// Returns the request's method and target.
async fn read_request(stream: &mut TcpStream) -> io::Result<[String; 2]> {
    let mut head = Vec::with_capacity(HEAD_BYTES_MAX);
    while head.len() < HEAD_BYTES_MAX && stream.read_buf(&mut head).await? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut request = httparse::Request::new(&mut headers);
        if request.parse(&head).map_err(io::Error::other)?.is_complete() {
            return Ok(
                [request.method, request.path].map(|part| part.unwrap_or_default().to_owned())
            );
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}

fn format_head(status: Status, length: u64) -> String {
    let status = status.as_str();
    format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n")
}

fn open_file(path: &Path, allowed: Option<&ImagePaths>) -> Option<(std::fs::File, u64)> {
    let file = open_allowed(path, allowed.unwrap_or(&ImagePaths::allow_all())).ok()?;
    let length = file.metadata().ok()?.len();
    Some((file, length))
}

pub(super) struct Server {
    guest_data: Arc<GuestMetadata>,
    scripts: Arc<dyn Scripts>,
    allowed: ImagePaths,
}

impl Server {
    pub(super) fn new(
        guest_data: Arc<GuestMetadata>,
        scripts: Arc<dyn Scripts>,
        allowed: ImagePaths,
    ) -> Self {
        Self { guest_data, scripts, allowed }
    }

    /// Opens a file on a thread that may block.
    async fn open(&self, resource: &Resource<'_>) -> Option<(std::fs::File, u64)> {
        let (path, allowed) = match *resource {
            Resource::OwnFile(path) => (path.to_owned(), None),
            Resource::NamedFile(path) => (path.to_owned(), Some(self.allowed.clone())),
            Resource::Script(name) => {
                let scripts = Arc::clone(&self.scripts);
                let definitions =
                    tokio::task::spawn_blocking(move || scripts.os_definitions()).await.ok()?;
                let definition = find_usable(&definitions, &self.guest_data.metadata.os).ok()?;
                (Path::new(&definition.path).join(name), None)
            }
            Resource::Text(_) => return None,
        };
        tokio::task::spawn_blocking(move || open_file(&path, allowed.as_ref())).await.ok()?
    }

    async fn respond(&self, stream: &mut TcpStream) -> io::Result<()> {
        let [method, target] = timeout(REQUEST_TIMEOUT, read_request(stream)).await??;
        let (status, text) = match route(&self.guest_data, &method, &target) {
            Ok(Resource::Text(text)) => (Status::Ok, text),
            Ok(resource) => match self.open(&resource).await {
                Some((file, length)) => {
                    self.guest_data.was_fetched.store(true, Ordering::Relaxed);
                    stream.write_all(format_head(Status::Ok, length).as_bytes()).await?;
                    let mut file = tokio::fs::File::from_std(file).take(length);
                    return tokio::io::copy(&mut file, stream).await.map(drop);
                }
                None => (Status::NotFound, String::new()),
            },
            Err(status) => (status, String::new()),
        };
        self.guest_data.was_fetched.fetch_or(status == Status::Ok, Ordering::Relaxed);
        stream.write_all((format_head(status, text.len() as u64) + &text).as_bytes()).await
    }

    /// Serves only the address `guest`, because local users of the node can connect to the tap too.
    pub(super) async fn serve(
        &self,
        listener: std::net::TcpListener,
        guest: Ipv4Addr,
    ) -> io::Result<Infallible> {
        let listener = TcpListener::from_std(listener)?;
        loop {
            if let Ok((mut stream, peer)) = listener.accept().await
                && peer.ip() == guest
            {
                // Only the guest is affected, and it sees the connection close.
                let _failed = timeout(RESPONSE_TIMEOUT, self.respond(&mut stream)).await;
            }
            tokio::time::sleep(super::REQUEST_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::config::metadata::Metadata;

    use super::*;

    fn guest_data() -> GuestMetadata {
        let params_with = |name: &str| [(name.to_owned(), "1".to_owned())];
        let public = params_with("a").into();
        let private = params_with("b").into_iter().collect();
        GuestMetadata {
            metadata: Metadata { os: "noop".into(), public, private },
            secret: params_with("c").into_iter().collect(),
            package: None,
            was_fetched: false.into(),
        }
    }

    // covers: X210
    #[test]
    fn parameters_have_their_visibility() {
        let text = r#"{"a":["1","public"],"b":["1","private"],"c":["1","secret"]}"#;
        let guest_data = guest_data();
        let found = route(&guest_data, "GET", "/ganeti/latest/os/parameters.json");
        assert_eq!(found, Ok(Resource::Text(text.into())));
    }

    #[test]
    fn only_the_known_scripts_are_served() {
        let guest_data = guest_data();
        let script = route(&guest_data, "GET", "/ganeti/latest/os/scripts/create");
        assert_eq!(script, Ok(Resource::Script("create")));
        for target in ["/ganeti/latest/os/scripts/../hooks", "/ganeti/latest/os/package", "/"] {
            assert_eq!(route(&guest_data, "GET", target), Err(Status::NotFound));
        }
        assert_eq!(
            route(&guest_data, "GET", "/ganeti/latest/write"),
            Err(Status::MethodNotAllowed)
        );
    }
}
