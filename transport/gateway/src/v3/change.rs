//! Checks and submits the job of a request. Whatever the job would refuse now is an error of the
//! request, so clients need not wait for a job to learn of a typing error.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_client::ClientError;
use gantry_model::opcodes::{OpCode, OpRequest, Operation, TagsDel, TagsSet};
use gantry_model::tags::TagObject;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::call::Call;
use crate::dispatch::audit_denial;
use crate::response::{ApiError, ApiResult};
use crate::routes::Mode;
use crate::submit;
use crate::v3::input::blame;
use crate::v3::names;

/// The opcodes of the job that carries out a request.
pub(crate) type Opcodes = ApiResult<Vec<OpRequest>>;

type Builder = Box<dyn FnOnce(Arc<Call>) -> BoxFuture<'static, Opcodes> + Send>;

pub(super) fn one(op: impl Into<OpRequest>) -> Opcodes {
    Ok(vec![op.into()])
}

pub(super) fn tag_changes(
    object: TagObject,
    add: Vec<String>,
    remove: Vec<String>,
) -> impl Iterator<Item = OpRequest> {
    let removal =
        (!remove.is_empty()).then(|| TagsDel { object: object.clone(), tags: remove }.into());
    let addition = (!add.is_empty()).then(|| TagsSet { object, tags: add }.into());
    removal.into_iter().chain(addition)
}

/// Runs an opcode that only reads, within the user's rate limit.
pub(super) async fn run_query<O: Operation + Into<OpCode>>(
    call: &Call,
    op: O,
) -> ApiResult<O::Output> {
    call.gateway.access.count_change(&call.caller)?;
    serde_json::from_value(submit::run_read_only(&call.client, op).await?)
        .map_err(ApiError::internal)
}

/// Makes a change that is not a job. `details` goes into the audit log.
pub(super) async fn run_at_once<T: Serialize + DeserializeOwned>(
    call: &Call,
    details: Value,
    change: impl Future<Output = Result<T, ClientError>>,
) -> ApiResult<T> {
    let result = call.run_audited(details, async { Ok(json!(change.await?)) }).await;
    serde_json::from_value(result.map_err(|error| blame(&call.body, error))?)
        .map_err(ApiError::internal)
}

pub(crate) async fn handle(mut call: Call, build: Builder) -> ApiResult {
    let found = names::resolve(&mut call).await;
    let call = Arc::new(call);
    let result = async {
        let identity = found?;
        let mut ops = build(Arc::clone(&call)).await?;
        for op in &mut ops {
            op.common.expected.extend(identity.clone());
        }
        check_and_submit(&call, ops).await.map_err(|error| blame(&call.body, error))
    };
    let error = match result.await {
        Err(error) if error.status.is_client_error() => error,
        result => return result,
    };
    // The first attempt may have created or removed the object.
    if let Some(answer) = submit::find_earlier_answer(&call).await? {
        return Ok(answer);
    }
    Err(audit_denial(&call, error).await)
}

async fn check_and_submit(call: &Call, ops: Vec<OpRequest>) -> ApiResult {
    if ops.is_empty() {
        return Err(ApiError::bad_request("the body has nothing to change"));
    }
    let job = submit::build_job(call, ops)?;
    if !call.flag("plan") && call.route.mode != Mode::Urgent {
        call.gateway.access.count_change(&call.caller)?;
        call.client.plan(job.clone()).await?;
        call.gateway.access.refund_change(&call.caller);
    }
    submit::submit_job(call, job).await
}
