//! JSON schemas for the bodies of API version 3. The gateway's tests check real responses against
//! them.

use gantry_model::query::Resource;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Schema {
    Any,
    Empty,
    Redirect,
    Text,
    Events,
    WebSocket,
    Object(Resource),
    Page(Resource),
    Submitted,
    Login,
    Session,
    Cluster,
    Health,
    Names,
    Loads,
    Usage,
    Balance,
    NewJob,
    Job,
    Jobs,
    Canceled,
}

/// Builds an object schema from `name:type` words. A type is a JSON type, `time`, `any` or
/// `@Schema`. The prefix `[]` makes it a list, and the suffix `?` allows null.
fn object(fields: &str) -> Value {
    let pairs = || fields.split_whitespace().filter_map(|field| field.split_once(':'));
    let properties = Value::from_iter(pairs().map(|(name, kind)| (name, type_schema(kind))));
    let required = Value::from_iter(pairs().map(|(name, _)| name));
    json!({ "type": "object", "properties": properties, "required": required })
}

pub(super) fn type_schema(kind: &str) -> Value {
    if let Some(kind) = kind.strip_suffix('?') {
        return json!({ "anyOf": [type_schema(kind), { "type": "null" }] });
    }
    match (kind.strip_prefix("[]"), kind.strip_prefix('@')) {
        (Some(item), _) => json!({ "type": "array", "items": type_schema(item) }),
        (_, Some(name)) => json!({ "$ref": format!("#/components/schemas/{name}") }),
        _ if kind == "any" => json!({}),
        _ if kind == "time" => json!({ "type": "string", "format": "date-time" }),
        _ if kind.contains('|') => {
            json!({ "type": "string", "enum": Value::from_iter(kind.split('|')) })
        }
        _ => json!({ "type": kind }),
    }
}

const JOB: &str = "id:integer status:@Status summary:string user:string? received:time \
    started:time? ended:time?";

const NAMED_SCHEMAS: [(&str, &str); 14] = [
    ("Problem", "status:integer title:string code:string detail:string"),
    (
        "Finding",
        "code:string severity:error|warning type:string object:string text:string \
      fix:string since:time? cause:string?",
    ),
    ("Load", "node:string cpus:number?"),
    (
        "Point",
        "time:time cpus:number memory_bytes:integer read_bytes_per_s:integer \
      written_bytes_per_s:integer received_bytes_per_s:integer sent_bytes_per_s:integer",
    ),
    ("Move", "instance:string from:[]string to:[]string score:number ops:[]object"),
    ("JobItem", JOB),
    (
        "Op",
        "summary:string status:@Status input:object result:any error:@Failure? steps:[]@Step \
      log:[]@LogLine",
    ),
    ("Failure", "code:string detail:string"),
    ("Step", "name:string status:running|done|failed|undone"),
    ("LogLine", "serial:integer time:time kind:string text:string"),
    ("Plan", "ops:[]@PlannedOp"),
    (
        "PlannedOp",
        "summary:string locks:[]array nodes:[]string steps:[]@PlannedStep \
      changes:[]@Change submits:[]string",
    ),
    ("PlannedStep", "name:string action:string node:string? undo:string? may_fail:boolean"),
    ("Change", "object:string field:string before:any after:any"),
];

/// The schemas that other schemas refer to, except for the query tables.
pub(super) fn named_schemas() -> impl Iterator<Item = (String, Value)> {
    let status = type_schema("queued|waiting|canceling|running|canceled|success|error");
    let schemas = NAMED_SCHEMAS.into_iter().map(|(name, fields)| (name, object(fields)));
    schemas.chain([("Status", status)]).map(|(name, schema)| (name.to_owned(), schema))
}

pub(super) fn schema_name(resource: Resource) -> String {
    let (first, rest) = resource.as_str().split_at(1);
    first.to_uppercase() + rest
}

impl Schema {
    /// Returns `None` if the body is not JSON.
    pub(super) fn to_json(self) -> Option<Value> {
        let page = |item: &str| object(&format!("items:[]@{item} total:integer next:string?"));
        Some(match self {
            Self::Empty | Self::Redirect | Self::Text | Self::Events | Self::WebSocket => {
                return None;
            }
            Self::Any => json!({}),
            Self::Object(resource) => type_schema(&format!("@{}", schema_name(resource))),
            Self::Page(resource) => page(&schema_name(resource)),
            Self::Jobs => page("JobItem"),
            Self::Submitted => object("job:integer"),
            Self::Login => object("user:string password:string"),
            Self::Session => object(
                "user:string? cluster:list|read|operate|write? instances:list|read|operate|write? \
                 has_oidc:boolean",
            ),
            Self::Cluster => object(
                "name:string uuid:string version:string master:string voters:[]string \
                 is_queue_drained:boolean hypervisors:[]string disk_templates:[]string \
                 groups:[]string instances:object settings:object",
            ),
            Self::Health => object("findings:[]@Finding"),
            Self::Names => object("items:[]string"),
            Self::Loads => object("items:[]@Load"),
            Self::Usage => object("points:[]@Point"),
            Self::Balance => object(
                "initial_score:number score:number copied_mib:integer migrated_mib:integer \
                 moves:[]@Move",
            ),
            Self::NewJob => object("ops:[]object"),
            Self::Job => object(&format!("{JOB} ops:[]@Op")),
            Self::Canceled => object("is_canceled:boolean text:string"),
        })
    }
}
