//! Sends traces to an OpenTelemetry collector, as OTLP in JSON over HTTP.
//!
//! A span is exported if it or one of its ancestors has the field `trace`. The IDs of parents in
//! other processes are derived from data that each process already has: a request's span ID is
//! the start of its trace ID, and a job's span ID is its job ID. The official OpenTelemetry crates
//! are not used because they would add a hundred dependencies.

use std::collections::BTreeMap;
use std::time::Duration;

use gantry_http::RequestError;
use gantry_http::reqwest::Client;
use gantry_http::reqwest::header::CONTENT_TYPE;
use gantry_wire::ErrorChain;
use serde_json::{Value, json};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use crate::GatewayError;

/// The target of the spans that exist only for export. They have the level `debug`.
pub const TARGET: &str = "gantry_trace";

/// Capacity of the span queue, at about 1 KiB per span. Further spans are dropped.
const QUEUED_SPANS_MAX: usize = 4_096;

/// How long spans are batched before they are sent.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// A `tracing` layer that exports spans on its own thread.
pub struct TraceExport(Sender<Value>);

#[derive(Default)]
struct Fields(BTreeMap<&'static str, String>);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }
}

/// A span that is not closed yet. IDs are hexadecimal.
struct OpenSpan {
    trace: String,
    id: String,
    parent: Option<String>,
    began_us: u64,
    fields: Fields,
}

fn attributes<'a>(pairs: impl IntoIterator<Item = (String, &'a str)>) -> Value {
    let attribute = |(key, value)| json!({ "key": key, "value": { "stringValue": value } });
    pairs.into_iter().map(attribute).collect()
}

impl TraceExport {
    /// Returns `None` unless `OTEL_EXPORTER_OTLP_ENDPOINT` or `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`
    /// is set.
    /// `OTEL_EXPORTER_OTLP_HEADERS` and `OTEL_SERVICE_NAME` have their usual meaning.
    ///
    /// # Errors
    /// [`GatewayError::HttpClient`] if a collector is named and the CA file is unusable, or
    /// [`GatewayError::TraceThread`].
    pub fn from_environment(service: &str) -> Result<Option<Self>, GatewayError> {
        let var = |name: &str| {
            std::env::var(format!("OTEL_{name}")).ok().filter(|value| !value.is_empty())
        };
        let traces_url = |base: String| format!("{}/v1/traces", base.trim_end_matches('/'));
        let url =
            var("EXPORTER_OTLP_TRACES_ENDPOINT").or(var("EXPORTER_OTLP_ENDPOINT").map(traces_url));
        let Some(url) = url else { return Ok(None) };
        let headers = var("EXPORTER_OTLP_HEADERS").unwrap_or_default();
        let client = crate::outbound::build_client().map_err(GatewayError::HttpClient)?;
        let collector = Collector { client, url, headers };
        let host = nix::unistd::gethostname().unwrap_or_default();
        let service = var("SERVICE_NAME").unwrap_or(service.to_owned());
        let identity = [("service.name", &*service), ("host.name", &host.to_string_lossy())];
        let identity = attributes(identity.map(|(key, value)| (key.to_owned(), value)));
        let resource = json!({ "attributes": identity });
        let (sender, spans) = mpsc::channel(QUEUED_SPANS_MAX);
        let export =
            move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(export_loop(spans, &collector, &resource)),
                Err(error) => tracing::error!(%error, "cannot start the event loop for traces"),
            };
        let thread = std::thread::Builder::new().name("traces".into());
        thread.spawn(export).map_err(GatewayError::TraceThread)?;
        Ok(Some(Self(sender)))
    }
}

/// The server that receives the traces.
struct Collector {
    client: Client,
    url: String,
    /// Pairs such as `name=value`, separated by commas, with percent-encoded values.
    headers: String,
}

impl Collector {
    async fn send(&self, body: String) -> Result<(), RequestError> {
        let mut request = self.client.post(&self.url).header(CONTENT_TYPE, crate::response::JSON);
        for (name, value) in self.headers.split(',').filter_map(|pair| pair.split_once('=')) {
            let value = percent_encoding::percent_decode_str(value.trim()).decode_utf8_lossy();
            request = request.header(name.trim(), &*value);
        }
        let status = request.body(body).send().await?.status();
        if status.is_success() { Ok(()) } else { Err(RequestError::Status(status)) }
    }
}

async fn export_loop(mut spans: Receiver<Value>, collector: &Collector, resource: &Value) {
    let mut has_failed = false;
    while let Some(first) = spans.recv().await {
        tokio::time::sleep(BATCH_DELAY).await;
        let queued = std::iter::from_fn(|| spans.try_recv().ok()).take(QUEUED_SPANS_MAX);
        let batch = Value::from_iter(std::iter::once(first).chain(queued));
        let scopes = json!([{ "scope": { "name": "gantry" }, "spans": batch }]);
        let body = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": scopes }] });
        let result = collector.send(body.to_string()).await;
        if !has_failed && let Err(error) = &result {
            let reason = ErrorChain(error).to_string();
            tracing::warn!(reason, "the collector does not take traces; they are dropped");
        }
        has_failed = result.is_err();
    }
}

/// Returns the trace, span and parent IDs for a span that has its own `trace` field.
fn span_ids(kind: &str, fields: &Fields) -> Option<(String, Option<String>, Option<String>)> {
    let fields = &fields.0;
    let trace = fields.get("trace")?.parse::<uuid::Uuid>().ok()?.simple().to_string();
    let request = trace[..16].to_owned();
    let job = |text: &str| Some(format!("{:016x}", text.split('.').next()?.parse::<u64>().ok()?));
    Some(match kind {
        "request" => (trace, Some(request), None),
        "job" => (trace, job(fields.get("job")?), Some(request)),
        _ => (trace, None, job(fields.get("step")?)),
    })
}

impl<S: tracing::Subscriber + for<'a> LookupSpan<'a>> Layer<S> for TraceExport {
    fn on_new_span(&self, attrs: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut fields = Fields::default();
        attrs.record(&mut fields);
        let inherited = || {
            span.scope().skip(1).find_map(|ancestor| {
                let extensions = ancestor.extensions();
                let ancestor = extensions.get::<OpenSpan>()?;
                Some((ancestor.trace.clone(), None, Some(ancestor.id.clone())))
            })
        };
        let Some((trace, id, parent)) = span_ids(span.name(), &fields).or_else(inherited) else {
            return;
        };
        let id = id.unwrap_or_else(|| crate::random_secret().split_off(48));
        let began_us = fields.0.remove("began_us").and_then(|text| text.parse().ok());
        let began_us = began_us.unwrap_or(crate::now().0);
        span.extensions_mut().insert(OpenSpan { trace, id, parent, began_us, fields });
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(open) = span.extensions_mut().get_mut::<OpenSpan>()
        {
            values.record(&mut open.fields);
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        let Some(span) = context.span(&id) else { return };
        if let Some(open) = span.extensions_mut().remove::<OpenSpan>() {
            let _dropped_if_full = self.0.try_send(encode_span(span.name(), open));
        }
    }
}

fn encode_span(kind: &str, span: OpenSpan) -> Value {
    let OpenSpan { trace, id, parent, began_us, fields: Fields(mut fields) } = span;
    let name = fields.remove("name").or(fields.remove("call")).unwrap_or_default();
    // Link to the caller's trace instead of continuing it, because our trace IDs identify requests.
    let link = fields.remove("traceparent").and_then(|header| {
        let [_, trace, span, _] = Vec::from_iter(header.split('-'))[..] else { return None };
        let is_id = |id: &str, length| {
            id.len() == length && id.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        (is_id(trace, 32) && is_id(span, 16)).then(|| json!({ "traceId": trace, "spanId": span }))
    });
    fields.remove("trace");
    let has_failed =
        fields.get("status").is_some_and(|status| status == "error" || status.starts_with('5'));
    let fields = fields.iter().map(|(key, value)| (format!("gantry.{key}"), &**value));
    json!({
        "traceId": trace,
        "spanId": id,
        "parentSpanId": parent.unwrap_or_default(),
        "name": if kind == "request" { name } else { format!("{kind} {name}") },
        "kind": if kind == "request" { 2 } else { 1 },
        "startTimeUnixNano": format!("{began_us}000"),
        "endTimeUnixNano": format!("{}000", crate::now().0.max(began_us)),
        "attributes": attributes(fields),
        "links": Value::from_iter(link),
        "status": { "code": if has_failed { 2 } else { 0 } },
    })
}
