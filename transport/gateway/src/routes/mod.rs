//! The route table: each request's permission, arguments, handler and documentation.
//!
//! In version 2, a request that submits an opcode needs only a table entry: its path parameters are
//! named after the opcode's fields, and its body supplies the others. In version 3, a function
//! turns a typed body into opcodes.

mod v2;
mod v3;

use std::sync::LazyLock;

use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use hyper::Method;
use serde_json::{Map, Value};

use crate::auth::rights::Right;
use crate::call::Call;
use crate::response::ApiResult;
use crate::v3::content::{Answer, Content, SchemaFn};

pub(crate) static ROUTES: LazyLock<Vec<Route>> =
    LazyLock::new(|| v2::ALL.iter().flat_map(|routes| routes()).chain(v3::routes()).collect());

/// The permission that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// No authentication. Used by the login routes.
    Nothing,
    /// Any user. The response contains only what that user may see.
    Login,
    /// This level for the whole cluster.
    Cluster(Right),
    /// This level for the instance in the path.
    Instance(Right),
    /// This level for at least one instance. The response contains only such instances.
    SomeInstances(Right),
}

/// The exceptions to the way in which requests are admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Normal,
    /// It counts as one of the user's streams, not as a request.
    LongPoll,
    /// Other sites may send a browser here, with arguments of their own.
    SingleSignOn,
    /// Its job is submitted without a plan, which could wait for a node that hangs.
    Urgent,
    /// What it sets is not in the configuration, so its plan does not show if anything changes.
    OutsideConfiguration,
    /// Its handler reads the body, which can take hours.
    Upload,
}

/// The type of a query argument.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ArgumentKind {
    /// 0 or 1; in version 3 also `false` or `true`.
    Flag,
    Number,
    Text,
    /// Text that may be given several times.
    Texts,
    /// One of the words of an enum.
    Choice(SchemaFn),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Argument {
    pub(crate) name: &'static str,
    pub(crate) kind: ArgumentKind,
    /// The opcode field that this argument sets, if any.
    pub(crate) field: Option<&'static str>,
    pub(crate) doc: &'static str,
}

const fn argument(name: &'static str, kind: ArgumentKind, doc: &'static str) -> Argument {
    Argument { name, kind, field: None, doc }
}

impl Argument {
    const fn sets(self, field: &'static str) -> Self {
        Self { field: Some(field), ..self }
    }
}

const REASON: Argument =
    argument("reason", ArgumentKind::Text, "Why; it is recorded with the job.");

pub(crate) type Fields = Map<String, Value>;

/// Describes how a request is turned into an opcode.
#[derive(Default)]
pub(crate) struct JobTemplate {
    pub(crate) op_id: &'static str,
    /// Pairs of an alias that the body or path may use and the opcode field that it means.
    pub(crate) renames: &'static [(&'static str, &'static str)],
    /// Fields with a fixed string value.
    pub(crate) constants: &'static [(&'static str, &'static str)],
    /// Fields with a default string value that the request may override.
    pub(crate) defaults: &'static [(&'static str, &'static str)],
    /// Ganeti ignores the body of some requests, and clients send arbitrary content there.
    pub(crate) ignores_body: bool,
    /// A final transformation of the fields.
    pub(crate) adjust: Option<fn(&Call, &mut Fields) -> ApiResult<()>>,
}

pub(crate) enum Action {
    Job(JobTemplate),
    Handle(Box<dyn Fn(Call) -> BoxFuture<'static, ApiResult> + Send + Sync>),
}

pub(crate) struct Route {
    /// The name of the function in generated clients. Empty in version 2.
    pub(crate) id: &'static str,
    /// The module of that function.
    pub(crate) tag: &'static str,
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) permission: Permission,
    pub(crate) mode: Mode,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) body: Option<SchemaFn>,
    pub(crate) response: Content,
    pub(crate) action: Action,
}

/// Defines a route, such as `"GET /path"`, that a function handles.
fn route<A: Answer + 'static, F: Future<Output = ApiResult<A>> + Send + 'static>(
    request: &'static str,
    permission: Permission,
    summary: &'static str,
    handle: impl Fn(Call) -> F + Send + Sync + 'static,
) -> Route {
    let action = Action::Handle(Box::new(move |call| Box::pin(handle(call).map_ok(A::into_http))));
    Route::new(request, permission, summary, action).returns(A::CONTENT)
}

/// Defines a route, such as `"PUT /path"`, that submits an opcode and requires write access.
fn job(request: &'static str, op_id: &'static str, summary: &'static str) -> Route {
    let action = Action::Job(JobTemplate { op_id, ..JobTemplate::default() });
    Route::new(request, Permission::Cluster(Right::Write), summary, action)
        .with_arguments(&[REASON])
}

impl Route {
    fn new(
        request: &'static str,
        permission: Permission,
        summary: &'static str,
        action: Action,
    ) -> Self {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        Self {
            id: "",
            tag: "",
            method: method.parse().expect("a method"),
            path,
            summary,
            permission,
            mode: Mode::Normal,
            arguments: Vec::new(),
            body: None,
            response: Content::Ganeti,
            action,
        }
    }

    pub(crate) fn is_version_3(&self) -> bool {
        is_version_3(self.path)
    }

    fn with_arguments(mut self, arguments: &[Argument]) -> Self {
        self.arguments.extend_from_slice(arguments);
        self
    }

    fn requires(self, permission: Permission) -> Self {
        Self { permission, ..self }
    }

    fn with_mode(self, mode: Mode) -> Self {
        Self { mode, ..self }
    }

    fn returns(self, response: Content) -> Self {
        Self { response, ..self }
    }

    fn map_template(mut self, change: impl FnOnce(&mut JobTemplate)) -> Self {
        let Action::Job(template) = &mut self.action else {
            unreachable!("{} is no job", self.path)
        };
        change(template);
        self
    }

    fn with_renames(self, renames: &'static [(&'static str, &'static str)]) -> Self {
        self.map_template(|template| template.renames = renames)
    }

    fn with_constants(self, constants: &'static [(&'static str, &'static str)]) -> Self {
        self.map_template(|template| template.constants = constants)
    }

    fn with_defaults(self, defaults: &'static [(&'static str, &'static str)]) -> Self {
        self.map_template(|template| template.defaults = defaults)
    }

    fn without_body(self) -> Self {
        self.map_template(|template| template.ignores_body = true)
    }

    fn with_adjustment(self, adjust: fn(&Call, &mut Fields) -> ApiResult<()>) -> Self {
        self.map_template(|template| template.adjust = Some(adjust))
    }

    /// The names of the path parameters.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = &'static str> {
        self.path.split('/').filter_map(parameter_name)
    }
}

fn parameter_name(segment: &'static str) -> Option<&'static str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}

pub(crate) fn is_version_3(path: &str) -> bool {
    path.starts_with("/3/") || path == "/metrics"
}

#[cfg(test)]
mod tests {
    use gantry_model::opcodes::OpCode;

    use super::*;

    fn request(route: &Route) -> String {
        format!("{} {}", route.method, route.path)
    }

    #[test]
    fn each_route_of_version_3_says_what_it_returns() {
        for route in ROUTES.iter().filter(|route| route.is_version_3()) {
            assert!(!matches!(route.response, Content::Ganeti), "{}", request(route));
        }
    }

    #[test]
    fn job_routes_name_an_opcode_and_instance_routes_an_instance() {
        for route in ROUTES.iter() {
            if let Action::Job(template) = &route.action {
                assert!(
                    OpCode::ALL.iter().any(|entry| entry.0 == template.op_id),
                    "{}",
                    template.op_id
                );
            }
            let has_instance = route.parameters().any(|name| name == "instance_name");
            assert!(
                has_instance || !matches!(route.permission, Permission::Instance(_)),
                "{}",
                route.path
            );
        }
    }

    /// A new route that changes something without write access must be added here deliberately.
    // covers: X2
    #[test]
    fn only_listed_non_get_routes_work_without_write_access() {
        let is_open = |route: &&Route| {
            route.method != "GET" && route.permission != Permission::Cluster(Right::Write)
        };
        let open = ROUTES.iter().filter(is_open).map(|route| {
            let name = if route.id.is_empty() { request(route) } else { route.id.to_owned() };
            format!("{name} {:?}", route.permission)
        });
        let expected = [
            "POST /2/instances/{instance_name}/reboot Instance(Operate)",
            "PUT /2/instances/{instance_name}/startup Instance(Operate)",
            "PUT /2/instances/{instance_name}/shutdown Instance(Operate)",
            "PUT /2/query/{resource} Cluster(Read)",
            "log_in Nothing",
            "log_out Nothing",
            "change_password Login",
            "generate_totp_secret Login",
            "add_second_factor Login",
            "remove_second_factor Login",
            "create_token Login",
            "revoke_token Login",
            "undo_job SomeInstances(Manage)",
            "abort_workflow SomeInstances(Manage)",
            "create_instance SomeInstances(Manage)",
            "update_instance Instance(Manage)",
            "delete_instance Instance(Manage)",
            "start_instance Instance(Operate)",
            "stop_instance Instance(Operate)",
            "reboot_instance Instance(Operate)",
            "reinstall_instance Instance(Manage)",
            "add_disk Instance(Manage)",
            "grow_disk Instance(Manage)",
            "delete_disk Instance(Manage)",
            "add_interface Instance(Manage)",
            "delete_interface Instance(Manage)",
            "create_snapshot Instance(Manage)",
            "revert_snapshot Instance(Manage)",
            "delete_snapshot Instance(Manage)",
            "restore_bin_entry SomeInstances(Manage)",
            "purge_bin_entry SomeInstances(Manage)",
            "restore_instance Instance(Manage)",
            "apply_manifest SomeInstances(Manage)",
            "set_instance Instance(Manage)",
        ];
        assert_eq!(Vec::from_iter(open), expected);
    }
}
