//! Selects the evaluator for each kind of fragment. This module and those that it calls are synchronous.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody};
use tricord_model::TagMapping;
use tricord_storage::StoreReader;
use tricord_wire::Error;

use super::limit::LimitCutoff;
use super::log::TaggedReader;
use super::metric::{self, FragmentBudget, PreparedFragment, labels};
use super::profile::{self, ProfileBudget};
use super::{catalog, invalid, log, trace};

/// The parsed form of a fragment and other state that all of its batches share.
pub(crate) enum PreparedBody {
    None,
    Promql(Box<PreparedFragment>),
    LogLines(Box<log::PreparedLines>),
    LogSeries(Box<log::PreparedSeries>),
    Profiles(ProfileBudget),
    TraceSearch(Box<trace::TraceSearch>),
    TraceMetric(Box<trace::MetricQuery>),
    OperationStats(Box<trace::OperationScan>),
    #[cfg(feature = "sql")]
    Sql(Box<super::sql::PreparedSql>),
}

/// Evaluates a fragment over a reader.
///
/// # Errors
/// `Limit` if the fragment exceeds a limit or the data causes a PromQL execution error, `Invalid` if the
/// fragment is invalid, `Cancelled` after `cancelled` is set, or a storage error.
pub(crate) fn evaluate(
    reader: &StoreReader,
    fragment: &Fragment,
    prepared: &PreparedBody,
    tags: Option<&Arc<TagMapping>>,
    budget: &FragmentBudget,
    cutoff: &LimitCutoff,
    cancelled: &Arc<AtomicBool>,
) -> Result<Partial, Error> {
    let limits = fragment.limits;
    let log_reader = TaggedReader { store: reader, tags };
    match &fragment.body {
        FragmentBody::Tagged { .. } => Err(invalid("a fragment can have only one set of tags")),
        FragmentBody::Downsampled { .. } => {
            Err(invalid("a fragment can have only one set of downsampling rules"))
        }
        FragmentBody::Promql(_) => match prepared {
            PreparedBody::Promql(prepared) => prepared.run(reader, budget, cutoff),
            _ => Err(invalid("PromQL fragment was not parsed before evaluation")),
        },
        FragmentBody::Sql(_query) => match prepared {
            #[cfg(feature = "sql")]
            PreparedBody::Sql(prepared) => prepared.run(reader, _query, &limits),
            _ => Err(invalid("this data node was built without SQL")),
        },
        FragmentBody::Profiles(query) => match prepared {
            PreparedBody::Profiles(budget) => profile::evaluate(reader, query, budget),
            _ => Err(invalid("profile fragment was not prepared before evaluation")),
        },
        FragmentBody::Raw(query) => metric::evaluate_raw(reader, query, budget, cutoff),
        FragmentBody::LabelNames(query) => labels::names(reader, query, limits, cutoff),
        FragmentBody::LabelValues { name, query } => labels::values(reader, name, query, limits, cutoff),
        FragmentBody::Series(query) => labels::series(reader, query, limits, cutoff),
        FragmentBody::Exemplars(query) => labels::exemplars(reader, query, limits),
        FragmentBody::Metadata { family, limit } => labels::metadata(reader, family, *limit),
        FragmentBody::Cardinality { top } => labels::cardinality(reader, *top),
        FragmentBody::Estimate(query) => labels::estimate(reader, query),
        FragmentBody::TraceById(query) => trace::by_id(reader, query, &limits, cancelled),
        FragmentBody::TraceSearch(_) | FragmentBody::Traceql(_) => {
            Err(invalid("a trace search must run in passes"))
        }
        FragmentBody::Operations { service, start_ns, end_ns } => {
            trace::operations(reader, service, (*start_ns, *end_ns))
        }
        FragmentBody::TraceqlSeries(_) => match prepared {
            PreparedBody::TraceMetric(query) => trace::traceql_series(reader, query, cancelled),
            _ => Err(invalid("TraceQL fragment was not parsed before evaluation")),
        },
        FragmentBody::OperationStats(_) => match prepared {
            PreparedBody::OperationStats(scan) => trace::operation_stats(reader, scan, cancelled),
            _ => Err(invalid("operation statistics fragment was not prepared before evaluation")),
        },
        FragmentBody::TraceqlValues(query) => trace::traceql_values(reader, query, cancelled),
        FragmentBody::Changes(probe) => Ok(Partial::new(PartialBody::Changes(reader.changes(probe)?))),
        FragmentBody::Catalog(query) => catalog::evaluate(reader, *query),
        FragmentBody::LogLines(query) => match prepared {
            PreparedBody::LogLines(prepared) => {
                log::evaluate_lines(log_reader, fragment, query, prepared, cutoff)
            }
            _ => Err(invalid("log fragment was not parsed before evaluation")),
        },
        FragmentBody::LogSeries(_) => match prepared {
            PreparedBody::LogSeries(prepared) => log::evaluate_series(log_reader, fragment, prepared),
            _ => Err(invalid("log fragment was not parsed before evaluation")),
        },
        FragmentBody::LogStreams(query) => log::evaluate_streams(log_reader, fragment, query),
    }
}
