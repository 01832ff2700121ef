//! Both ends of an instance move between clusters.
//!
//! The node of the destination cluster connects without a certificate, like a joining node. It
//! trusts the CA that the handshake names, and authenticates with the secret of the offer.

use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::sync::Arc;

use gantry_link::quic::{LinkIdentity, QuicLink, RefuseInbound};
use gantry_link::{BulkOpen, BulkStream, Link};
use gantry_model::config::Volume;
use gantry_model::config::exports::{CONFIG_BYTES_MAX, ExportConfig, FoundExport, HANDSHAKE_KEYS};
use gantry_model::params::PrivateParams;
use gantry_model::rpc::facts::Fact;
use gantry_model::units::MiB;
use gantry_runtime::BulkKind;
use gantry_storage::DumpReader;
use gantry_wire::{Access, BootId, ErrorChain, NodeId};
use serde::{Deserialize, Serialize};

use crate::disk::dump_stream::{
    Sink, Source, TransferControl, copy_dump, read_status, send_status,
};
use crate::disk::ensure_not_in_use;
use crate::disk::io::{Failure, open_disk_read_only, run_disk_io};
use crate::env::NodeEnv;

/// The header of a bulk stream, which selects what the source cluster sends.
#[derive(Serialize, Deserialize)]
pub(crate) struct CrossClusterRequest {
    pub(crate) secret: String,
    /// The name of a dump; `None` requests the text of `config.ini`.
    file: Option<String>,
    compression: u8,
}

impl BulkKind for CrossClusterRequest {
    const KIND: &'static str = "cross-cluster";
    const ACCESS: Access = Access::Join;
    type Header = Self;
}

/// Opens a disk and returns its actual length. The storage may have rounded the size up, and the
/// guest may have used all of it.
async fn open(env: &NodeEnv, disk: &Volume) -> Result<(File, u64), Failure> {
    ensure_not_in_use(env, disk, "read a disk").await.map_err(|fault| fault.one_line())?;
    let mut file = open_disk_read_only(env, disk).await?;
    run_disk_io(env, move || {
        let length = file.seek(SeekFrom::End(0))?;
        file.rewind().map(|()| (file, length))
    })
    .await
}

enum Content {
    Config(String),
    Disk(File),
}

async fn open_content(env: &NodeEnv, request: &CrossClusterRequest) -> Result<Content, Failure> {
    let offer = env.transfers.read(|grants| grants.offer(&request.secret))?;
    if let Some(file) = &request.file {
        let disk = offer.disks.iter().find(|disk| disk.uuid.to_string() == *file);
        return Ok(Content::Disk(open(env, disk.ok_or("there is no such disk")?).await?.0));
    }
    let mut config = offer.config.clone();
    for (index, disk) in offer.disks.iter().enumerate() {
        let bytes = open(env, disk).await?.1;
        config.set("instance", format!("disk{index}_size"), bytes.div_ceil(MiB(1).bytes()));
        config.set("instance", format!("disk{index}_dump_bytes"), bytes);
    }
    Ok(Content::Config(config.to_text()))
}

/// Serves a request on the source cluster.
pub(crate) async fn serve(env: Arc<NodeEnv>, request: CrossClusterRequest, mut stream: BulkStream) {
    let env = &*env;
    let stream = &mut stream;
    let served = async {
        let result = open_content(env, &request).await;
        send_status(stream, result.as_ref().err()).await?;
        match result {
            Ok(Content::Disk(file)) => {
                let reader = DumpReader::new(file, u64::MAX, request.compression.min(9));
                return copy_dump(
                    env,
                    Source::Local(reader),
                    Sink::Stream(stream),
                    TransferControl::without_call(),
                )
                .await;
            }
            Ok(Content::Config(text)) => stream.writer.write(text.into()).await?,
            Err(_) => {}
        }
        Ok(stream.writer.finish().await?)
    };
    if let Err(error) = served.await {
        tracing::info!(error = %ErrorChain(&*error), "a move to another cluster was interrupted");
    }
}

/// Connects to the source cluster. The stream ends when the link is dropped. It is not a session,
/// so the time limit for joining nodes does not apply.
pub(crate) async fn connect(
    handshake: &PrivateParams,
    file: Option<String>,
    compression: u8,
) -> Result<(QuicLink, BulkStream), Failure> {
    let [node, address, ca, secret] =
        HANDSHAKE_KEYS.map(|key| handshake.reveal(key).unwrap_or_default());
    let node = NodeId(node.parse()?);
    let identity = LinkIdentity::Joiner { authority: ca.parse()? };
    let link = QuicLink::client(identity, BootId(uuid::Uuid::new_v4()), Arc::new(RefuseInbound))?;
    link.add_peer(node, tokio::net::lookup_host(address).await?.collect());
    let header =
        gantry_wire::encode(&CrossClusterRequest { secret: secret.to_owned(), file, compression })?;
    let open = BulkOpen::new(CrossClusterRequest::KIND, header);
    let stream = link.open_bulk(node, open).await?;
    Ok((link, stream))
}

async fn fetch_description(handshake: &PrivateParams) -> Result<FoundExport, Failure> {
    let (_link, mut stream) = connect(handshake, None, 0).await?;
    let mut text = read_status(&mut stream).await??.to_vec();
    while let Some(more) = stream.reader.read().await? {
        text.extend_from_slice(&more);
        if text.len() > CONFIG_BYTES_MAX {
            return Err("its description is too long".into());
        }
    }
    let config = ExportConfig::parse(std::str::from_utf8(&text)?)?;
    let with_bytes = |(key, file): (&String, &String)| {
        Some((file.clone(), config.get("instance", &format!("{key}_bytes"))?.parse().ok()?))
    };
    let dump_bytes = config.dumps().filter_map(with_bytes).collect();
    let path = handshake.reveal("address").unwrap_or_default().to_owned();
    Ok(FoundExport { path, stamp: 0, dump_bytes, config, harmless_private: Vec::new() })
}

/// Fetches the description of the offered instance from the source cluster.
pub(crate) async fn query_offer(handshake: &PrivateParams) -> Fact {
    match fetch_description(handshake).await {
        Ok(export) => Fact::Export(Some(Box::new(export))),
        Err(error) => Fact::No {
            reason: format!("cannot read from the other cluster: {}", ErrorChain(&*error)),
        },
    }
}
