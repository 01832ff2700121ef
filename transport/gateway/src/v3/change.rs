//! Checks and submits the job of a request. Whatever the job would refuse now is an error of the
//! request, so clients need not wait for a job to learn of a typing error.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gantry_api as api;
use gantry_client::ClientError;
use gantry_model::opcodes::{OpCode, OpRequest, Operation};
use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::call::Call;
use crate::dispatch::audit_denial;
use crate::response::{ApiError, ApiResult, HttpResponse};
use crate::routes::Mode;
use crate::submit;
use crate::v3::content::{Accepted, Answer as _, Json};
use crate::v3::input::blame;
use crate::v3::names;

/// The opcodes of the job that carries out a request.
pub(crate) type Opcodes = ApiResult<Vec<OpRequest>>;

type Builder = Box<dyn FnOnce(Arc<Call>) -> BoxFuture<'static, Opcodes> + Send>;

pub(super) fn one(op: impl Into<OpRequest>) -> Opcodes {
    Ok(vec![op.into()])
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
    if let Some(answer) = submit::find_earlier_answer(&call).await? {
        return Ok(answer);
    }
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
    let unanswered = match result.await {
        Ok(Some(answer)) => return Ok(answer),
        Ok(None) => None,
        Err(error) if error.status.is_client_error() => Some(error),
        Err(error) => return Err(error),
    };
    // A first attempt that was still under way may have created, changed or removed the object.
    if let Some(answer) = submit::find_earlier_answer(&call).await? {
        return Ok(answer);
    }
    if let Some(error) = unanswered {
        return Err(audit_denial(&call, error).await);
    }
    names::check_if_match(&call).await?;
    Ok(if call.flag("plan") {
        Json::new(&call, &api::Plan { changed: false, ops: Vec::new() }).into_http()
    } else {
        Accepted::UNCHANGED.into_http()
    })
}

/// Returns `None` if the object is as requested already.
async fn check_and_submit(call: &Call, ops: Vec<OpRequest>) -> ApiResult<Option<HttpResponse>> {
    if ops.is_empty() {
        return Ok(None);
    }
    let job = submit::build_job(call, ops)?;
    if call.flag("plan") || call.route.mode != Mode::Urgent {
        call.gateway.access.count_change(&call.caller)?;
        let plan = call.client.plan(job.clone()).await?;
        let sets_values = [Method::PATCH, Method::PUT].contains(&call.route.method)
            && call.route.mode != Mode::OutsideConfiguration;
        if sets_values && !plan.ops.iter().any(|op| op.changes_configuration) {
            return Ok(None);
        }
        if call.flag("plan") {
            return Ok(Some(submit::plan_response(call, plan)));
        }
        call.gateway.access.refund_change(&call.caller);
    }
    submit::submit_job(call, job).await.map(Some)
}
