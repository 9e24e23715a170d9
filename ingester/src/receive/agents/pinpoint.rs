//! The gRPC services of a Pinpoint collector. Agents use three ports, but every listener serves all services.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::HeaderName;
use tricord_model::protobuf::{self, put};
use tricord_wire::ErrorKind;

use super::grpc::{self, GrpcCall};
use super::{AgentContext, DECODE_COST_FACTOR, MessageDecoder};
use crate::agent_dictionary::DictionaryId;
use crate::decode::otlp_builder::OtlpBuilder;
use crate::decode::pinpoint::{self, Agent, MetadataKey, MetadataKind};
use crate::error::Error;
use crate::ingester::unavailable;
use crate::outcome::Rejections;
use crate::receive::{RequestMetricsGuard, grpc_framing, header_value};

/// A `PResult` with `success` set. Agents treat an empty result as a failure.
const SUCCESS: [u8; 2] = [1 << 3, 1];

/// The functions that decode one type of message.
#[derive(Clone, Copy)]
struct MessageFormat {
    collect_keys: fn(&[u8], &mut BTreeSet<MetadataKey>),
    decode: fn(&[u8], &Agent, &mut OtlpBuilder) -> Result<(), Error>,
}

const SPAN: MessageFormat =
    MessageFormat { collect_keys: pinpoint::collect_keys, decode: pinpoint::decode_span_message };
const SPAN_BATCH: MessageFormat = MessageFormat {
    collect_keys: |batch, keys| {
        protobuf::messages(batch, 1).for_each(|span| pinpoint::collect_keys(span, keys))
    },
    decode: pinpoint::decode_span_batch,
};
const STATS: MessageFormat = MessageFormat { collect_keys: |_, _| {}, decode: pinpoint::decode_stats };
const EXCEPTIONS: MessageFormat =
    MessageFormat { collect_keys: |_, _| {}, decode: pinpoint::decode_exceptions };

pub(in crate::receive) fn routes() -> Router<AgentContext> {
    let metadata = |kind: MetadataKind| method(move |call| store_metadata(call, kind));
    Router::new()
        .route("/v1.Agent/RequestAgentInfo", metadata(MetadataKind::AgentInfo))
        .route("/v1.Agent/PingSession", session(true))
        .route("/v1.Metadata/RequestApiMetaData", metadata(MetadataKind::Api))
        .route("/v1.Metadata/RequestSqlMetaData", metadata(MetadataKind::Sql))
        .route("/v1.Metadata/RequestSqlUidMetaData", metadata(MetadataKind::SqlUid))
        .route("/v1.Metadata/RequestStringMetaData", metadata(MetadataKind::String))
        .route("/v1.Metadata/RequestExceptionMetaData", method(write_exceptions))
        .route("/v1.Span/SendSpan", method(|call| write_stream(call, SPAN)))
        .route("/v1.Span/SendSpanBatch", method(write_span_batch))
        .route("/v1.Stat/SendAgentStat", method(|call| write_stream(call, STATS)))
        // No commands are sent, but an agent logs an error and reconnects if this stream ends.
        .route("/v1.ProfilerCommandService/HandleCommand", session(false))
        .route("/v1.ProfilerCommandService/HandleCommandV2", session(false))
}

/// Returns the route of a method that responds with one message.
fn method<F>(handler: impl Fn(GrpcCall) -> F + Copy + Send + Sync + 'static) -> MethodRouter<AgentContext>
where
    F: Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
{
    post(move |State(context): State<AgentContext>, request: Request| grpc::handle(context, request, handler))
}

/// Returns the route of a bidirectional stream that stays open until the agent ends it.
fn session(should_echo: bool) -> MethodRouter<AgentContext> {
    post(move |State(context): State<AgentContext>, request: Request| async move {
        open_session(&context, request, should_echo)
            .unwrap_or_else(|error| grpc_framing::error_response(&error))
    })
}

fn open_session(context: &AgentContext, request: Request, should_echo: bool) -> Result<Response, Error> {
    let call = GrpcCall::new(context, request)?;
    let (_, dictionary) = identify(&call)?;
    let responses = stream::unfold((call, dictionary), move |(mut call, dictionary)| async move {
        let count = call.next_batch().await.ok()??.messages.len();
        call.context.ingester.agent_dictionary.keep_alive(&dictionary);
        let pings = std::iter::repeat_n(Bytes::new(), if should_echo { count } else { 0 });
        Some((stream::iter(pings), (call, dictionary)))
    });
    Ok(grpc_framing::streaming_response(responses.flatten()))
}

fn identify(call: &GrpcCall) -> Result<(Agent, DictionaryId), Error> {
    let agent = Agent::from_headers(|name| header_value(&call.headers, &HeaderName::from_static(name)))?;
    let dictionary = DictionaryId::new(&call.context.tenant, &agent.id, agent.start_ms);
    Ok((agent, dictionary))
}

/// Stores a metadata message, and responds after it is durable.
async fn store_metadata(mut call: GrpcCall, kind: MetadataKind) -> Result<Vec<u8>, Error> {
    let (_, dictionary) = identify(&call)?;
    let ingester = Arc::clone(&call.context.ingester);
    while let Some(batch) = call.next_batch().await? {
        for message in &batch.messages {
            let (key, text) = pinpoint::decode_metadata(kind, message)?;
            let metrics_guard = RequestMetricsGuard::new(&ingester, call.context.protocol);
            let result = ingester.agent_dictionary.insert(&dictionary, key.to_string(), &text).await;
            metrics_guard.record_result(result.map_err(|error| match error.kind {
                ErrorKind::Limit => Error::TooLarge(error.message),
                _ => unavailable(format!("cannot store agent metadata: {error}")),
            }))?;
        }
    }
    Ok(SUCCESS.to_vec())
}

async fn write_stream(mut call: GrpcCall, format: MessageFormat) -> Result<Vec<u8>, Error> {
    let sender = identify(&call)?;
    let mut result = Ok(());
    while let Some(batch) = call.next_batch().await? {
        let agent = load_metadata(&call.context, &sender, batch.messages.clone(), format).await;
        result =
            result.and(call.context.write_with_retries(&batch.messages, &mut decoder(agent, format)).await);
    }
    result.map(|()| Vec::new())
}

async fn write_exceptions(mut call: GrpcCall) -> Result<Vec<u8>, Error> {
    let sender = identify(&call)?;
    while let Some(batch) = call.next_batch().await? {
        for message in &batch.messages {
            let agent = load_metadata(&call.context, &sender, vec![message.clone()], EXCEPTIONS).await;
            let rejected = call.context.write(message.clone(), decoder(agent, EXCEPTIONS)).await?.rejected;
            if rejected.records > 0 {
                return Err(Error::Invalid(rejected.reasons.join("; ")));
            }
        }
    }
    Ok(SUCCESS.to_vec())
}

/// Responds with a `PSpanResultBatch`. Agents only log a failure, so the write is retried like that of a stream.
async fn write_span_batch(mut call: GrpcCall) -> Result<Vec<u8>, Error> {
    let sender = identify(&call)?;
    let mut rejected = Rejections::default();
    while let Some(batch) = call.next_batch().await? {
        for message in &batch.messages {
            let agent = load_metadata(&call.context, &sender, vec![message.clone()], SPAN_BATCH).await;
            match call.context.write_unary_with_retries(message, decoder(agent, SPAN_BATCH)).await {
                Ok(outcome) => rejected.add(outcome.rejected),
                Err(error) => {
                    let span_messages = protobuf::messages(message, 1).count();
                    call.context.record_dropped(span_messages.max(1), &error);
                    return Err(error);
                }
            }
        }
    }

    let mut partial_success = Vec::new();
    let mut response = Vec::new();
    if rejected.spans > 0 {
        put::varint(1, rejected.spans, &mut partial_success);
        put::bytes(3, rejected.reasons.join("; ").as_bytes(), &mut partial_success);
        put::bytes(1, &partial_success, &mut response);
    }
    Ok(response)
}

/// Returns the agent with the metadata that `messages` refer to.
async fn load_metadata(
    context: &AgentContext,
    (agent, dictionary): &(Agent, DictionaryId),
    messages: Vec<Bytes>,
    format: MessageFormat,
) -> Agent {
    let cost = messages.iter().map(Bytes::len).sum::<usize>().saturating_mul(DECODE_COST_FACTOR);
    let collect = move || {
        let mut keys = BTreeSet::from([MetadataKey::AGENT_INFO]);
        messages.iter().for_each(|message| (format.collect_keys)(message, &mut keys));
        keys
    };
    let keys = context.ingester.run_cpu_work(&context.tenant, cost, collect).await;

    let stored_keys: BTreeSet<String> = keys.iter().map(MetadataKey::to_string).collect();
    let mut texts = context.ingester.agent_dictionary.lookup(dictionary, stored_keys).await;
    context.ingester.metrics.unresolved_names.inc_by(keys.len().saturating_sub(texts.len()) as u64);

    agent.clone().with_metadata(
        keys.into_iter().filter_map(|key| Some((key, texts.remove(&key.to_string())?))).collect(),
    )
}

fn decoder(agent: Agent, format: MessageFormat) -> impl MessageDecoder {
    let agent = Arc::new(agent);
    move |message: &[u8], out: &mut OtlpBuilder| (format.decode)(message, &agent, out)
}
