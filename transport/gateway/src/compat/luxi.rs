//! A server for LUXI, the Unix socket protocol of Ganeti's own commands.
//!
//! As in Ganeti, access to the socket grants all rights. Changes are recorded in the audit log.

use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gantry_client::Client;
use gantry_model::compat;
use gantry_model::ids::JobId;
use gantry_model::jobs::Origin;
use gantry_model::messages::{ChangeQueue, JOB_WAIT_MAX, USER_SOURCE};
use gantry_model::opcodes::{NewJob, OpRequest};
use gantry_model::query::{Resource, Table};
use gantry_model::units::Millis;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;

use crate::response::{ApiError, ApiResult};
use crate::tables::{self, items, text};
use crate::{Gateway, GatewayError, files};

/// The byte that terminates each message (ETX).
const MESSAGE_END: u8 = 3;

/// The maximum size of a message. It is enough for a few thousand jobs.
const MESSAGE_BYTES_MAX: u64 = 16 << 20;

/// The maximum number of connections. Each running command uses one, and further connections wait
/// for a free permit.
const CONNECTIONS_MAX: usize = 256;

/// How long a connection may be idle. A command may wait for user input between two messages.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The socket is made accessible to this group, whose members have full access anyway.
const ADMIN_GROUP: &str = "gantry-admin";

struct Request<'a> {
    gateway: &'a Gateway,
    client: Client,
    user: &'a str,
    method: &'a str,
    args: &'a Value,
}

fn table_to_rows(table: Table) -> ApiResult<Value> {
    if !table.unknown_fields.is_empty() {
        let fields = table.unknown_fields.join(", ");
        return Err(ApiError::bad_request(format!("Unknown output fields selected: {fields}")));
    }
    let row = |row: Vec<_>| {
        let cells = row.into_iter().zip(&table.fields);
        Value::from_iter(cells.map(|(cell, field)| compat::cell_json(cell, field.kind)))
    };
    Ok(table.rows.into_iter().map(row).collect())
}

impl Request<'_> {
    fn arg<T: DeserializeOwned>(&self, index: usize) -> ApiResult<T> {
        let invalid =
            |error| ApiError::bad_request(format!("argument {index} of {}: {error}", self.method));
        T::deserialize(&self.args[index]).map_err(invalid)
    }

    fn string_list_arg(&self, index: usize) -> Vec<String> {
        items(&self.args[index]).iter().map(text).collect()
    }

    /// Ganeti's commands may send the job ID as a number or as a string.
    fn job_id(&self) -> ApiResult<JobId> {
        text(&self.args[0])
            .parse()
            .map_err(|_| ApiError::bad_request("that is not the number of a job"))
    }

    async fn list(&self, resource: Resource) -> ApiResult<Value> {
        if self.args[2] == true {
            return Err(ApiError::bad_request("Sync queries are not allowed"));
        }
        let query =
            tables::table_query(resource, &self.string_list_arg(1), self.string_list_arg(0), None);
        table_to_rows(tables::query_table(&self.client, &query).await?)
    }

    async fn query_tags(&self) -> ApiResult<Value> {
        let kind = text(&self.args[0]).replace("nodegroup", "group");
        let name = text(&self.args[1]);
        let resource =
            Resource::from_name(&kind).ok_or_else(|| ApiError::bad_request("unknown kind"))?;
        let names = Vec::from_iter((resource != Resource::Cluster).then_some(name));
        Ok(table_to_rows(self.client.query(resource, &["tags"], &names).await?)?[0][0].clone())
    }

    /// Handles `QueryConfigValues`.
    async fn query_config_values(&self) -> ApiResult<Value> {
        let info = self.client.query_cluster().await?;
        let mut values = compat::cluster_json(&info.cluster, &info.master);
        let settings = &info.cluster.settings;
        let pause = settings.watcher_pause.and_then(|pause| pause.in_force_until(crate::now()));
        values["cluster_name"] = values["name"].clone();
        values["master_node"] = values["master"].clone();
        values["drain_flag"] = json!(settings.queue_drained);
        values["watcher_pause"] = json!(pause.map(compat::seconds_json));
        Ok(self.string_list_arg(0).iter().map(|name| values[name].clone()).collect())
    }

    async fn wait_for_job_change(&self) -> ApiResult<Value> {
        let time = Duration::from_secs(self.arg::<f64>(4)? as u64).min(JOB_WAIT_MAX);
        let known = &self.args[2];
        let log_after = self.arg::<Option<u64>>(3)?.unwrap_or_default();
        match tables::wait_for_job(
            &self.client,
            self.job_id()?,
            &self.string_list_arg(1),
            known,
            log_after,
            time,
        )
        .await
        {
            Err(error) if error.code == "unknown_entity" => Ok(Value::Null),
            change => Ok(change?.map_or(json!("nochange"), Value::from)),
        }
    }

    async fn handle_query(&self) -> Option<ApiResult<Value>> {
        let client = &self.client;
        let resource = text(&self.args[0]);
        let query = async {
            tables::query(
                client,
                &resource,
                self.string_list_arg(1),
                tables::parse_filter(&self.args[2])?,
            )
            .await
        };
        let cluster = async {
            Ok(client
                .query_cluster()
                .await
                .map(|info| compat::cluster_json(&info.cluster, &info.master))?)
        };
        let export_fields = ["node", "export"].map(str::to_owned);
        Some(match self.method {
            "Query" => query.await,
            "QueryFields" => tables::query_fields(client, &resource, self.string_list_arg(1)).await,
            "QueryInstances" => self.list(Resource::Instance).await,
            "QueryNodes" => self.list(Resource::Node).await,
            "QueryGroups" => self.list(Resource::Group).await,
            "QueryNetworks" => self.list(Resource::Network).await,
            "QueryJobs" => self.list(Resource::Job).await,
            "QueryFilters" => self.list(Resource::Filter).await,
            "QueryExports" => tables::list_exports(client, &export_fields, self.string_list_arg(0))
                .await
                .and_then(table_to_rows),
            "QueryConfigValues" => self.query_config_values().await,
            "QueryClusterInfo" => cluster.await,
            "QueryTags" => self.query_tags().await,
            "WaitForJobChange" => self.wait_for_job_change().await,
            _ => return None,
        })
    }

    async fn parse_job(&self, documents: &Value) -> ApiResult<NewJob> {
        let mut ops = Vec::new();
        for document in items(documents) {
            let mut fields = crate::submit::body_fields(document)?;
            crate::submit::fill_cluster_defaults(
                &self.client,
                &text(&document["OP_ID"]),
                &mut fields,
            )
            .await?;
            let mut op = crate::submit::parse_opcode(fields)?;
            op.common.reason.retain(|entry| entry.source != USER_SOURCE);
            op.common.reason.push(crate::submit::reason(USER_SOURCE, self.user));
            op.common.origin = Origin::User { name: self.user.to_owned() };
            ops.push(op);
        }
        Ok(NewJob { ops })
    }

    async fn with_audit(
        &self,
        details: Value,
        change: impl Future<Output = ApiResult<Value>>,
    ) -> ApiResult<Value> {
        let trace = self.client.trace().0.simple().to_string();
        let request = format!("LUXI {}", self.method);
        let entry = json!({ "user": self.user, "request": request, "trace": trace });
        self.gateway.audit.record_change(entry, details, change).await
    }

    async fn submit(&self) -> ApiResult<Value> {
        // The only argument is the job, or the list of jobs.
        let is_many = self.method == "SubmitManyJobs";
        let argument = &self.args[0];
        let jobs = if is_many { items(argument) } else { std::slice::from_ref(argument) };
        let documents = jobs;
        let mut jobs = Vec::new();
        for ops in documents {
            jobs.push(self.parse_job(ops).await?);
        }
        let details = jobs.iter().flat_map(|job| &job.ops).map(OpRequest::input_fields).collect();
        let submission = async {
            let ignores_drain = self.method == "SubmitJobToDrainedQueue";
            let mut results = self.client.submit_with(jobs, ignores_drain).await?.into_iter();
            if !is_many {
                return Ok(json!(results.next().transpose()?));
            }
            Ok(results
                .map(|result| {
                    result.map_or_else(
                        |fault| json!([false, fault.one_line()]),
                        |job| json!([true, job]),
                    )
                })
                .collect())
        };
        self.with_audit(details, submission).await
    }

    async fn handle_change(&self) -> ApiResult<Value> {
        let client = &self.client;
        let queue =
            async |change, answer| Ok(client.change_queue(&change).await.map(|()| answer)?);
        match self.method {
            "CancelJob" => {
                let job = self.job_id()?;
                let kill = self.args[1] == true;
                let canceled = client.cancel_job(job, kill).await?;
                Ok(json!([canceled.is_success(), canceled.text(job)]))
            }
            "ChangeJobPriority" => {
                let changed = client.change_job_priority(self.job_id()?, self.arg(1)?).await?;
                Ok(json!([changed.is_success(), changed.text(self.job_id()?)]))
            }
            "ArchiveJob" => {
                Ok(json!(client.archive(vec![self.job_id()?]).await?.iter().all(Result::is_ok)))
            }
            "AutoArchiveJobs" => {
                let age = Some(self.arg::<f64>(0)?).filter(|age| *age >= 0.0);
                let done =
                    client.auto_archive(age.map(|seconds| Millis((seconds * 1e3) as u64))).await?;
                Ok(json!([done.archived, done.left]))
            }
            "SetDrainFlag" => queue(ChangeQueue::Drain(self.arg(0)?), json!(true)).await,
            "SetWatcherPause" => {
                let now_ms = crate::now().0 / 1_000;
                let pause = |until: f64| Millis(((until * 1e3) as u64).saturating_sub(now_ms));
                let until = client.pause_watcher(self.arg::<Option<f64>>(0)?.map(pause)).await?;
                Ok(json!(until.map(compat::seconds_json)))
            }
            "ReplaceFilter" => {
                let parts = [1, 2, 3, 4].map(|index| &self.args[index]);
                let (uuid, change) =
                    tables::build_filter_change(self.args[0].as_str(), parts, self.user)?;
                queue(change, json!(uuid)).await
            }
            _ => queue(ChangeQueue::RemoveFilter(self.arg(0)?), Value::Null).await,
        }
    }

    async fn handle(&self) -> ApiResult<Value> {
        match self.method {
            "SubmitJob" | "SubmitJobToDrainedQueue" | "SubmitManyJobs" => self.submit().await,
            "CancelJob" | "ChangeJobPriority" | "ArchiveJob" | "AutoArchiveJobs"
            | "SetDrainFlag" | "SetWatcherPause" | "ReplaceFilter" | "DeleteFilter" => {
                self.with_audit(self.args.clone(), self.handle_change()).await
            }
            method => self.handle_query().await.unwrap_or_else(|| {
                Err(ApiError::bad_request(format!("unknown method {method:?}")))
            }),
        }
    }
}

/// Encodes an error as a Ganeti exception.
fn to_exception(error: ApiError) -> Value {
    let ApiError { status, code, text, .. } = error;
    match code {
        "queue_drained" => json!(["JobQueueDrainError", [text]]),
        "queue_full" => json!(["JobQueueFull", [text]]),
        _ if status.is_client_error() => json!(["OpPrereqError", [text, code]]),
        _ => json!(["GenericError", [text]]),
    }
}

async fn serve(gateway: &Gateway, stream: UnixStream) -> std::io::Result<()> {
    let uid = nix::unistd::Uid::from_raw(stream.peer_cred()?.uid());
    let account = tokio::task::spawn_blocking(move || nix::unistd::User::from_uid(uid)).await?;
    let user = account.ok().flatten().map_or(uid.to_string(), |account| account.name);
    let mut stream = BufReader::new(stream);
    loop {
        let mut message = Vec::new();
        let mut limited = (&mut stream).take(MESSAGE_BYTES_MAX);
        tokio::time::timeout(IDLE_TIMEOUT, limited.read_until(MESSAGE_END, &mut message)).await??;
        if message.pop() != Some(MESSAGE_END) {
            return Ok(());
        }
        let message: Value = serde_json::from_slice(&message).unwrap_or_default();
        let client = gateway.client.clone().with_request_ids(Arc::new(uuid::Uuid::new_v4));
        let method = message["method"].as_str().unwrap_or_default();
        let args = &message["args"];
        let response = Request { gateway, client, user: &user, method, args }.handle().await;
        let response =
            json!({ "success": response.is_ok(), "result": response.unwrap_or_else(to_exception) });
        let bytes = [response.to_string().as_bytes(), &[MESSAGE_END]].concat();
        tokio::time::timeout(IDLE_TIMEOUT, stream.write_all(&bytes)).await??;
    }
}

/// Binds the socket and returns the future that serves it.
pub(crate) fn start(
    gateway: &Arc<Gateway>,
    path: &Path,
) -> Result<impl Future<Output = ()> + use<>, GatewayError> {
    if let Some(directory) = path.parent() {
        files::make_directory(directory, 0o755)?;
    }
    let is_socket = path.symlink_metadata().is_ok_and(|metadata| metadata.file_type().is_socket());
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err() {
        std::fs::remove_file(path).map_err(GatewayError::file(path))?;
    }
    let listener = UnixListener::bind(path).map_err(GatewayError::file(path))?;
    let admins = nix::unistd::Group::from_name(ADMIN_GROUP).ok().flatten();
    let is_shared =
        admins.is_some_and(|group| nix::unistd::chown(path, None, Some(group.gid)).is_ok());
    let mode = std::fs::Permissions::from_mode(if is_shared { 0o660 } else { 0o600 });
    std::fs::set_permissions(path, mode).map_err(GatewayError::file(path))?;
    tracing::info!("serving LUXI at {}", path.display());
    let gateway = Arc::clone(gateway);
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    Ok(async move {
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let gateway = gateway.clone();
            gantry_tasks::spawn_once(async move {
                if let Err(error) = serve(&gateway, stream).await {
                    tracing::debug!(%error, "a LUXI connection has ended");
                }
                drop(permit);
            });
        }
    })
}
