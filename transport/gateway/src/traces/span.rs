//! Converts a span of `tracing` into one of OpenTelemetry.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, UNIX_EPOCH};

use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{
    Link, SpanContext, SpanId, SpanKind, Status, TraceContextExt as _, TraceFlags, TraceId,
    TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue, Value};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{
    IdGenerator as _, RandomIdGenerator, SpanData, SpanEvents, SpanLinks,
};
use tracing::field::{Field, Visit};
use uuid::Uuid;

#[derive(Default)]
pub(super) struct Fields(BTreeMap<&'static str, Value>);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0.insert(field.name(), format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned().into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name(), value.cast_signed().into());
    }
}

#[derive(Clone, Copy)]
pub(super) struct SpanIds {
    pub(super) trace: TraceId,
    own: SpanId,
    parent: SpanId,
}

impl SpanIds {
    /// The IDs of a span that has its own `trace` field.
    pub(super) fn from_fields(kind: &str, Fields(fields): &Fields) -> Option<Self> {
        let uuid: Uuid = fields.get("trace")?.as_str().parse().ok()?;
        let trace = TraceId::from(uuid.as_u128());
        let request = SpanId::from(uuid.as_u64_pair().0);
        let job_in = |field| {
            let number: u64 = fields.get(field)?.as_str().split('.').next()?.parse().ok()?;
            Some(Self { trace, own: number.into(), parent: request })
        };
        match kind {
            "request" => Some(Self { trace, own: request, parent: SpanId::INVALID }),
            "job" => job_in("job"),
            _ => job_in("step").map(Self::child),
        }
    }

    pub(super) fn child(self) -> Self {
        Self { own: RandomIdGenerator::default().new_span_id(), parent: self.own, ..self }
    }
}

pub(super) struct OpenSpan {
    pub(super) ids: SpanIds,
    pub(super) fields: Fields,
    began_us: u64,
}

impl OpenSpan {
    pub(super) fn new(ids: SpanIds, mut fields: Fields) -> Self {
        let began_us = match fields.0.remove("began_us") {
            Some(Value::I64(micros)) => micros.cast_unsigned(),
            _ => crate::now().0,
        };
        Self { ids, fields, began_us }
    }

    pub(super) fn finish(self, kind: &str) -> SpanData {
        let Self { ids, fields: Fields(mut fields), began_us } = self;
        let name = fields.remove("name").or(fields.remove("call")).unwrap_or("".into());
        let (span_kind, name) = match kind {
            "request" => (SpanKind::Server, name.to_string()),
            _ => (SpanKind::Internal, format!("{kind} {name}")),
        };
        let mut links = SpanLinks::default();
        links.links.extend(fields.remove("traceparent").as_ref().and_then(link_to_caller));
        fields.remove("trace");
        let has_failed = match fields.get("status") {
            Some(Value::I64(http_status)) => *http_status >= 500,
            Some(job_status) => job_status.as_str() == "error",
            None => false,
        };
        let attribute = |(key, value)| KeyValue::new(format!("gantry.{key}"), value);
        SpanData {
            span_context: SpanContext::new(
                ids.trace,
                ids.own,
                TraceFlags::SAMPLED,
                false,
                TraceState::NONE,
            ),
            parent_span_id: ids.parent,
            parent_span_is_remote: false,
            span_kind,
            name: name.into(),
            start_time: UNIX_EPOCH + Duration::from_micros(began_us),
            end_time: UNIX_EPOCH + Duration::from_micros(crate::now().0.max(began_us)),
            attributes: fields.into_iter().map(attribute).collect(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links,
            status: if has_failed { Status::error("") } else { Status::Unset },
            instrumentation_scope: InstrumentationScope::builder("gantry").build(),
        }
    }
}

/// The caller's trace is linked instead of continued, because our trace IDs identify requests.
fn link_to_caller(header: &Value) -> Option<Link> {
    let headers = HashMap::from([("traceparent".to_owned(), header.to_string())]);
    let caller = TraceContextPropagator::new().extract(&headers).span().span_context().clone();
    caller.is_valid().then(|| Link::with_context(caller))
}
