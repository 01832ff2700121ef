//! Version 3 handlers for images.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use gantry_api as api;
use gantry_manifest::requests;
use gantry_model::config::images::{Image, ImageKind, image_name_of, upload_location};
use gantry_model::ids::NodeUuid;
use gantry_model::messages::{FILE_CHUNK_BYTES, UploadImage, UploadStep};
use gantry_model::opcodes::{ImageAdd, ImageCapture, ImageRemove};
use tokio::time::timeout;
use uuid::Uuid;

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::{ApiError, ApiResult};
use crate::submit;
use crate::v3::change::{Opcodes, one};
use crate::v3::content::{Json, JsonList};
use crate::v3::input::{NoBody, parse};
use crate::v3::projects::visible_projects;
use crate::v3::views;

/// How long a client may pause during an upload. It holds one of its user's permits meanwhile.
const UPLOAD_STALL_TIMEOUT: Duration = Duration::from_secs(60);

async fn query_visible(call: &Call) -> ApiResult<Vec<Image>> {
    let mut images = call.client.query_cluster().await?.cluster.images;
    if !call.caller.rights.has(Right::Read) {
        let projects = visible_projects(call).await?;
        images
            .retain(|image| projects.values().any(|project| project.images.contains(&image.name)));
    }
    Ok(images)
}

async fn query_items(call: &Call) -> ApiResult<Vec<api::Image>> {
    let items = query_visible(call).await?.into_iter().map(|image| api::Image {
        name: image.name.into(),
        kind: match image.kind {
            ImageKind::Disk => api::ImageKind::Disk,
            ImageKind::Template { .. } => api::ImageKind::Template,
            ImageKind::Iso => api::ImageKind::Iso,
        },
        size_mib: image.content.size.0,
        sha256: image.content.sha256,
        source: call.caller.rights.has(Right::Read).then_some(image.source),
        created: views::time(image.ctime),
    });
    Ok(items.collect())
}

pub(crate) async fn list(call: Call) -> ApiResult<JsonList<api::Image>> {
    Ok(Json::list(&call, query_items(&call).await?))
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Image>> {
    Json::named(&call, query_items(&call).await?, |image| &image.name)
}

pub(crate) async fn list_os(call: Call) -> ApiResult<JsonList<String>> {
    let images = query_visible(&call).await?;
    let mut names = BTreeSet::from_iter(images.iter().filter_map(Image::os_name));
    if call.caller.rights.has(Right::Read) {
        // The definitions are cached, and could include an image that has been removed.
        let definitions = crate::v2::cluster::query_os_names(&call).await?;
        names.extend(definitions.into_iter().filter(|name| image_name_of(name).is_none()));
    }
    Ok(Json::list(&call, names))
}

pub(crate) async fn create(_: Arc<Call>, new: api::NewImage) -> Opcodes {
    one(requests::images::create(new)?)
}

pub(crate) async fn capture(call: Arc<Call>, new: api::NewTemplate) -> Opcodes {
    one(ImageCapture {
        image_name: parse("/name", &new.name)?,
        instance_name: call.instance_name()?,
    })
}

pub(crate) async fn delete(call: Arc<Call>, _: NoBody) -> Opcodes {
    one(ImageRemove { image_name: call.parameter("image_name")? })
}

/// Streams the body to the master's node, and submits the job that makes it an image.
pub(crate) async fn upload(call: Call) -> ApiResult {
    let name = call.name().parse().map_err(ApiError::bad_request)?;
    let node = call.client.query_cluster().await?.master;
    let upload = Upload { call: &call, node: node.uuid, id: Uuid::new_v4() };
    let checksum = call.text("checksum").map(str::to_owned);
    let op = ImageAdd {
        node_name: Some(node.name),
        ..requests::images::addition(name, upload_location(upload.id), checksum)
    };
    let job = submit::build_job(&call, vec![op.into()])?;
    call.client.plan(job.clone()).await?;

    let result = async {
        upload.transfer().await?;
        // Hours may have passed.
        if !call.gateway.access.revalidate(&call.caller).await?.rights.has(Right::Write) {
            return Err(ApiError::forbidden("this request needs the right write for the cluster"));
        }
        call.client.plan(job.clone()).await?;
        Ok(())
    };
    if let Err(error) = result.await {
        let _best_effort = upload.send(UploadStep::Discard).await;
        return Err(error);
    }
    submit::submit_job(&call, job).await
}

struct Upload<'a> {
    call: &'a Call,
    node: NodeUuid,
    id: Uuid,
}

impl Upload<'_> {
    async fn send(&self, step: UploadStep) -> ApiResult<()> {
        Ok(self.call.client.upload_image(self.node, &UploadImage { upload: self.id, step }).await?)
    }

    async fn transfer(&self) -> ApiResult<()> {
        let mut body = std::mem::take(&mut *self.call.upload.lock()).into_data_stream().fuse();
        let mut offset = 0;
        loop {
            let mut bytes = Vec::new();
            while bytes.len() < FILE_CHUNK_BYTES {
                match timeout(UPLOAD_STALL_TIMEOUT, body.next()).await {
                    Ok(Some(Ok(piece))) => bytes.extend_from_slice(&piece),
                    Ok(None) => break,
                    Ok(Some(Err(_))) | Err(_) => {
                        return Err(ApiError::bad_request("the upload was interrupted"));
                    }
                }
            }
            let length = bytes.len() as u64;
            match (offset, length) {
                (0, 0) => return Err(ApiError::bad_request("the body must be the image's file")),
                (_, 0) => return self.send(UploadStep::Finish).await,
                _ => self.send(UploadStep::Append { offset, bytes }).await?,
            }
            offset += length;
        }
    }
}
