//! The routes of API version 3.

mod accounts;
mod cluster;
mod instances;
mod manifests;
mod nodes;
mod storage;

use std::any::TypeId;
use std::sync::Arc;

use futures_util::FutureExt as _;
use schemars::{JsonSchema, SchemaGenerator};
use serde::de::DeserializeOwned;

use super::{Argument, ArgumentKind, Permission, REASON, Route, argument, route};
use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::change::{self, Opcodes};
use crate::v3::content::{Answer, Content, SchemaFn};
use crate::v3::input::{NoBody, parse_body};
use crate::v3::names;

const ANYONE: Permission = Permission::Nothing;
const LOGIN: Permission = Permission::Login;
const READ: Permission = Permission::Cluster(Right::Read);
const WRITE: Permission = Permission::Cluster(Right::Write);
const READ_SOME: Permission = Permission::SomeInstances(Right::Read);
const MANAGE_SOME: Permission = Permission::SomeInstances(Right::Manage);
const READ_INSTANCE: Permission = Permission::Instance(Right::Read);
const OPERATE: Permission = Permission::Instance(Right::Operate);
const MANAGE: Permission = Permission::Instance(Right::Manage);

const PLAN: Argument =
    argument("plan", ArgumentKind::Flag, "Answer with what the job would do, and submit nothing.");
const PERIOD: Argument = choice::<gantry_api::Period>("period", "The default is `hour`.");
const LIMIT: Argument =
    argument("limit", ArgumentKind::Number, "The number of items; the default is 100.");
const AFTER: Argument =
    argument("after", ArgumentKind::Text, "The value of `next` on the page before.");

pub(super) fn routes() -> impl Iterator<Item = Route> {
    let by_tag = [
        ("session", accounts::login_routes()),
        ("users", accounts::user_routes()),
        ("projects", accounts::project_routes()),
        ("cluster", cluster::cluster_routes()),
        ("jobs", cluster::job_routes()),
        ("workflows", cluster::workflow_routes()),
        ("notifications", cluster::notification_routes()),
        ("instances", instances::instance_routes()),
        ("instances", instances::instance_action_routes()),
        ("disks", instances::disk_routes()),
        ("disks", instances::replica_routes()),
        ("interfaces", instances::interface_routes()),
        ("snapshots", instances::snapshot_routes()),
        ("bin", instances::bin_routes()),
        ("backups", storage::backup_routes()),
        ("repositories", storage::repository_routes()),
        ("images", storage::image_routes()),
        ("nodes", nodes::node_routes()),
        ("groups", nodes::group_routes()),
        ("networks", nodes::network_routes()),
        ("firewall", nodes::firewall_routes()),
        ("pci", nodes::pci_routes()),
        ("manifests", manifests::routes()),
    ];
    by_tag
        .into_iter()
        .flat_map(|(tag, routes)| routes.into_iter().map(move |route| Route { tag, ..route }))
}

const fn choice<T: JsonSchema>(name: &'static str, doc: &'static str) -> Argument {
    argument(name, ArgumentKind::Choice(SchemaGenerator::subschema_for::<T>), doc)
}

/// A route that has no handler yet.
struct Operation {
    id: &'static str,
    request: &'static str,
    permission: Permission,
    summary: &'static str,
}

fn operation(id: &'static str, request: &'static str, permission: Permission) -> Operation {
    Operation { id, request, permission, summary: "" }
}

impl Operation {
    fn summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    /// The route finds the object in its path, and then calls `handle`.
    fn answers<A, F>(self, handle: impl Fn(Call) -> F + Copy + Send + Sync + 'static) -> Route
    where
        A: Answer + 'static,
        F: Future<Output = ApiResult<A>> + Send + 'static,
    {
        self.into_route(move |mut call| async move {
            names::resolve(&mut call).await?;
            handle(call).await
        })
    }

    /// Like [`Self::answers`], for a resource whose ETag a change can give as `If-Match`.
    fn shows<A, F>(self, handle: impl Fn(Call) -> F + Copy + Send + Sync + 'static) -> Route
    where
        A: Answer + 'static,
        F: Future<Output = ApiResult<A>> + Send + 'static,
    {
        self.answers(move |mut call| async move {
            // A version that is older than the body can only make a change fail.
            call.version = call.client.query_version(names::object_in_path(&call)?).await?;
            handle(call).await
        })
    }

    fn into_route<A, F>(self, handle: impl Fn(Call) -> F + Send + Sync + 'static) -> Route
    where
        A: Answer + 'static,
        F: Future<Output = ApiResult<A>> + Send + 'static,
    {
        Route { id: self.id, ..route(self.request, self.permission, self.summary, handle) }
    }

    /// Like [`Self::answers`], for a function that also takes the parsed body.
    fn takes_body<B, A, F>(self, handle: fn(Call, B) -> F) -> Route
    where
        B: DeserializeOwned + JsonSchema + Send + 'static,
        A: Answer + 'static,
        F: Future<Output = ApiResult<A>> + Send + 'static,
    {
        let route = self.answers(move |call| async move {
            let body = parse_body(&call.body)?;
            handle(call, body).await
        });
        Route { body: schema_of_body::<B>(), ..route }
    }

    /// The route checks and submits the job whose opcodes `build` returns.
    fn submits<B, F>(self, build: fn(Arc<Call>, B) -> F) -> Route
    where
        B: DeserializeOwned + JsonSchema + Send + 'static,
        F: Future<Output = Opcodes> + Send + 'static,
    {
        let build = move |call: Arc<Call>| {
            let body = parse_body(&call.body);
            async move { build(call, body?).await }.boxed()
        };
        let route = self.into_route(move |call| change::handle(call, Box::new(build)));
        Route { body: schema_of_body::<B>(), ..route }
            .with_arguments(&[REASON, PLAN])
            .returns(Content::Submitted)
    }
}

fn schema_of_body<B: JsonSchema + 'static>() -> Option<SchemaFn> {
    (TypeId::of::<B>() != TypeId::of::<NoBody>()).then_some(SchemaGenerator::subschema_for::<B>)
}
