//! Sends traces to an OpenTelemetry collector, as OTLP over HTTP.
//!
//! A span is exported if it or one of its ancestors has the field `trace`. The IDs of parents in
//! other processes are derived from data that each process already has: a request's span ID is
//! the start of its trace ID, and a job's span ID is its job ID. tracing-opentelemetry chooses IDs
//! itself, so this layer hands finished spans directly to the SDK.

mod span;

use std::sync::Arc;

use gantry_http::RequestError;
use gantry_http::reqwest::blocking;
use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanKind, TraceId};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{
    BatchSpanProcessor, Config, SamplingDecision, ShouldSample, SpanProcessor as _,
};
use tracing::span::{Attributes, Id, Record};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use self::span::{Fields, OpenSpan, SpanIds};
use crate::{GatewayError, outbound};

/// The target of the spans that exist only for export. They have the level `debug`.
pub const TARGET: &str = "gantry_trace";

/// A `tracing` layer that exports spans on its own thread.
pub struct TraceExport {
    processor: Arc<BatchSpanProcessor>,
    sampler: Box<dyn ShouldSample>,
}

/// Sends the waiting spans when it is dropped, which blocks for up to five seconds.
pub struct FlushGuard(Arc<BatchSpanProcessor>);

impl Drop for FlushGuard {
    fn drop(&mut self) {
        if let Err(error) = self.0.force_flush() {
            tracing::warn!(%error, "the last traces were not sent");
        }
    }
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

impl TraceExport {
    /// Returns `None` unless `OTEL_EXPORTER_OTLP_ENDPOINT` or `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`
    /// is set. The SDK reads its other variables, such as `OTEL_TRACES_SAMPLER`.
    ///
    /// # Errors
    /// [`GatewayError::HttpClient`] if the CA file is unusable, [`GatewayError::Input`] if a
    /// variable is invalid, or [`GatewayError::TraceThread`].
    pub fn from_environment(service: &str) -> Result<Option<Self>, GatewayError> {
        if !is_set("OTEL_EXPORTER_OTLP_ENDPOINT") && !is_set("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") {
            return Ok(None);
        }
        // A blocking client must not be created on a thread that runs an event loop.
        let thread =
            std::thread::Builder::new().spawn(build_exporter).map_err(GatewayError::TraceThread)?;
        let exporter = thread.join().map_err(|_| GatewayError::ServiceEnded)??;
        let mut processor = BatchSpanProcessor::builder(exporter).build();
        processor.set_resource(&describe_process(service));
        Ok(Some(Self { processor: Arc::new(processor), sampler: Config::default().sampler }))
    }

    /// Keep the result until the process is about to exit.
    #[must_use]
    pub fn flush_guard(&self) -> FlushGuard {
        FlushGuard(Arc::clone(&self.processor))
    }
}

fn build_exporter() -> Result<SpanExporter, GatewayError> {
    let client = build_blocking_client().map_err(GatewayError::HttpClient)?;
    let exporter = SpanExporter::builder().with_http().with_http_client(client).build();
    exporter.map_err(|error| GatewayError::Input(format!("cannot export traces: {error}")))
}

fn build_blocking_client() -> Result<blocking::Client, RequestError> {
    Ok(blocking::ClientBuilder::from(outbound::builder()?).build()?)
}

fn describe_process(service: &str) -> Resource {
    let host = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    let mut resource = Resource::builder().with_attribute(KeyValue::new("host.name", host));
    if !is_set("OTEL_SERVICE_NAME") {
        resource = resource.with_service_name(service.to_owned());
    }
    resource.build()
}

/// Depends only on the ID, so all processes keep the same traces.
fn is_sampled(sampler: &dyn ShouldSample, trace: TraceId) -> bool {
    // The SDK takes the last eight bytes as a random number, but in a UUID the first of them has
    // fixed bits. See findings/otel-ratio-sampler-uuid-trace-ids.sh.
    let random = TraceId::from(u128::from_be_bytes(trace.to_bytes()).rotate_left(8));
    let result = sampler.should_sample(None, random, "", &SpanKind::Internal, &[], &[]);
    result.decision == SamplingDecision::RecordAndSample
}

impl<S: tracing::Subscriber + for<'a> LookupSpan<'a>> Layer<S> for TraceExport {
    fn on_new_span(&self, attrs: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut fields = Fields::default();
        attrs.record(&mut fields);
        let inherited = || {
            let mut ancestors = span.scope().skip(1);
            ancestors
                .find_map(|ancestor| Some(ancestor.extensions().get::<OpenSpan>()?.ids.child()))
        };
        if let Some(ids) = SpanIds::from_fields(span.name(), &fields).or_else(inherited)
            && is_sampled(self.sampler.as_ref(), ids.trace)
        {
            span.extensions_mut().insert(OpenSpan::new(ids, fields));
        }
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
        // The SDK may log, so the span's extensions must be unlocked by then.
        let open = span.extensions_mut().remove::<OpenSpan>();
        if let Some(open) = open {
            self.processor.on_end(open.finish(span.name()));
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_sdk::trace::Sampler;

    use super::*;

    #[test]
    fn a_ratio_keeps_that_share_of_the_traces() {
        let uuids =
            (0..=u8::MAX).map(|byte| uuid::Builder::from_random_bytes([byte; 16]).into_uuid());
        let kept =
            uuids.filter(|id| is_sampled(&Sampler::TraceIdRatioBased(0.25), id.as_u128().into()));
        assert_eq!(kept.count(), 64);
    }
}
