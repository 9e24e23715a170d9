//! The gRPC services of a SkyWalking backend. Every method responds with an empty list of commands.

use axum::Router;
use axum::extract::{Request, State};
use axum::routing::post;
use tricord_runtime::now_ms;

use super::AgentContext;
use super::grpc::{self, GrpcCall};
use crate::decode::otlp_builder::OtlpBuilder;
use crate::decode::skywalking::{self, LogDecoder, MeterDecoder};
use crate::error::Error;

/// The type of a method's request messages.
#[derive(Clone, Copy)]
enum MessageType {
    Segment,
    SegmentCollection,
    Log,
    Meter,
    MeterCollection,
    JvmMetrics,
    Properties,
    KeepAlive,
    /// A poll, or data that is not stored. Agents log an error if such a method is unimplemented.
    Ignored,
}

/// The methods of the package `skywalking.v3`. Older agents call them without a package name.
const V3_METHODS: &[(&str, MessageType)] = &[
    ("TraceSegmentReportService/collect", MessageType::Segment),
    ("TraceSegmentReportService/collectInSync", MessageType::SegmentCollection),
    ("LogReportService/collect", MessageType::Log),
    ("MeterReportService/collect", MessageType::Meter),
    ("MeterReportService/collectBatch", MessageType::MeterCollection),
    ("JVMMetricReportService/collect", MessageType::JvmMetrics),
    ("ManagementService/reportInstanceProperties", MessageType::Properties),
    ("ManagementService/keepAlive", MessageType::KeepAlive),
    ("CLRMetricReportService/collect", MessageType::Ignored),
    ("ConfigurationDiscoveryService/fetchConfigurations", MessageType::Ignored),
    ("EventService/collect", MessageType::Ignored),
    ("ProfileTask/getProfileTaskCommands", MessageType::Ignored),
    ("ProfileTask/collectSnapshot", MessageType::Ignored),
    ("ProfileTask/goProfileReport", MessageType::Ignored),
    ("ProfileTask/reportTaskFinish", MessageType::Ignored),
];

/// The polls of the package `skywalking.v10`. Agents call its other methods only after they receive a task.
const V10_POLLS: [&str; 2] =
    ["AsyncProfilerTask/getAsyncProfilerTaskCommands", "PprofTask/getPprofTaskCommands"];

pub(in crate::receive) fn routes() -> Router<AgentContext> {
    let v3 = V3_METHODS.iter().flat_map(|&(method, message_type)| {
        [(format!("/skywalking.v3.{method}"), message_type), (format!("/{method}"), message_type)]
    });
    let v10 = V10_POLLS.map(|method| (format!("/skywalking.v10.{method}"), MessageType::Ignored));
    v3.chain(v10).fold(Router::new(), |router, (path, message_type)| {
        let handler = move |State(context): State<AgentContext>, request: Request| {
            grpc::handle(context, request, move |call| receive(call, message_type))
        };
        router.route(&path, post(handler))
    })
}

/// Writes the messages of a call. Agents do not repeat their periodic unary calls either, so these are
/// written like streams, with retries.
async fn receive(call: GrpcCall, message_type: MessageType) -> Result<Vec<u8>, Error> {
    let received_ms = now_ms();
    let mut logs = LogDecoder::default();
    let mut meters = MeterDecoder::new(received_ms);
    let decoder = move |message: &[u8], out: &mut OtlpBuilder| match message_type {
        MessageType::Segment => skywalking::decode_segment(message, out),
        MessageType::SegmentCollection => skywalking::decode_segment_collection(message, out),
        MessageType::Log => logs.decode(message, out),
        MessageType::Meter => meters.decode(message, out),
        MessageType::MeterCollection => meters.decode_collection(message, out),
        MessageType::JvmMetrics => skywalking::decode_jvm_metrics(message, out),
        MessageType::Properties => skywalking::decode_properties(message, received_ms, out),
        MessageType::KeepAlive => skywalking::decode_keep_alive(message, received_ms, out),
        MessageType::Ignored => Ok(()),
    };

    match message_type {
        MessageType::Ignored => call.discard().await,
        MessageType::SegmentCollection => call.write_unary(decoder).await,
        _ => call.write_stream(decoder).await,
    }
}
