//! Asks data nodes for the data of a request's tenants. This is the one way there: what stands behind it need not know how
//! many tenants there are.

use std::collections::BTreeMap;
use std::time::Instant;

use futures::future::try_join_all;
use tricord_fragment::{Fragment, FragmentBody, Partial, QueryLimits};
use tricord_model::{NodeId, Tenant};

use super::{Engine, LIGHT_PARTIAL_BYTES};
use crate::error::Error;
use crate::merge::tenants::{join_traces, label};
use crate::plan::target::Target;
use crate::plan::tenants::{TenantFragment, ask};
use crate::scatter::{CallReport, Job, ReplicaSelection, ScatterResult, Shards};
use crate::tenants::Tenants;

/// Which data nodes are asked, and how.
#[derive(Clone, Debug)]
pub(crate) struct Asking {
    /// What each may use.
    pub(crate) limits: QueryLimits,
    /// Where.
    pub(crate) shards: Shards,
    /// How it is spread over replicas.
    pub(crate) spread: ReplicaSelection,
    /// The time of asking, in milliseconds.
    pub(crate) now_ms: i64,
    /// When the asker gives up.
    pub(crate) deadline: Instant,
}

impl Engine {
    /// What data nodes answer for the tenants of a request. Those of several tell by a label whose they are, and merge as
    /// those of one.
    ///
    /// # Errors
    /// As [`Scatter::run`](crate::scatter::Scatter::run), and [`Error::Execution`] where all tenants together pass a limit.
    pub(crate) async fn ask(
        &self,
        tenants: &Tenants,
        body: FragmentBody,
        asking: &Asking,
    ) -> Result<ScatterResult, Error> {
        match tenants.all() {
            [tenant] => self.scatter.run(&self.job(tenant, body, asking)).await,
            _ => Box::pin(self.ask_several(tenants, body, asking)).await,
        }
    }

    async fn ask_several(
        &self,
        tenants: &Tenants,
        body: FragmentBody,
        asking: &Asking,
    ) -> Result<ScatterResult, Error> {
        let is_backward = matches!(&body, FragmentBody::LogLines(query) if !query.forward);
        let is_bounded = matches!(body, FragmentBody::Promql(_) | FragmentBody::Raw(_));
        let shown_spans = match &body {
            FragmentBody::TraceSearch(query) => query.spans_per_trace,
            FragmentBody::Traceql(query) => query.spans_per_set,
            _ => 0,
        };
        let mut runs = Vec::new();
        for (place, tenant) in tenants.all().iter().enumerate() {
            if let Some(asked) = ask(tenant, place, body.clone())? {
                runs.push(self.ask_one(tenant, place, asked, asking));
            }
        }
        let mut answers = try_join_all(runs).await?;
        if is_backward {
            // Lines that nothing else tells apart are in the order of their tenants.
            answers.reverse();
        }
        let mut all = ScatterResult::default();
        answers.into_iter().for_each(|answer| all.add(answer));
        join_traces(&mut all.partials, shown_spans as usize);
        if is_bounded {
            check(&all.calls, asking.limits)?;
        }
        Ok(all)
    }

    /// What they answer for one of several tenants.
    async fn ask_one(
        &self,
        tenant: &Tenant,
        place: usize,
        TenantFragment { body, label: how }: TenantFragment,
        asking: &Asking,
    ) -> Result<ScatterResult, Error> {
        let mut answer = self.scatter.run(&self.job(tenant, body, asking)).await?;
        let is_heavy = answer.calls.iter().map(|call| call.bytes).sum::<u64>() > LIGHT_PARTIAL_BYTES;
        let (mut partials, tenant) = (std::mem::take(&mut answer.partials), tenant.clone());
        let labelling = move || -> Vec<Partial> {
            partials.iter_mut().for_each(|partial| label(partial, &tenant, place, how));
            partials
        };
        answer.partials = tricord_runtime::blocking_when(is_heavy, labelling).await;
        Ok(answer)
    }

    fn job(&self, tenant: &Tenant, body: FragmentBody, asking: &Asking) -> Job {
        let Asking { limits, shards, spread, now_ms, deadline } = asking;
        let reads_logs = matches!(
            body,
            FragmentBody::LogLines(_) | FragmentBody::LogSeries(_) | FragmentBody::LogStreams(_)
        );
        let past_logs =
            if reads_logs { self.settings.retention.past_logs(tenant, *now_ms) } else { Vec::new() };
        let fragment = Fragment {
            now_ms: *now_ms,
            horizon_ms: self.settings.horizon_ms(tenant, *now_ms),
            past_logs,
            limits: *limits,
            body,
        };
        let shards = match (shards, Target::of_body(&fragment.body)) {
            (Shards::All, Some(target)) => Shards::OfTarget(target),
            (shards, _) => shards.clone(),
        };
        Job { tenant: tenant.clone(), shards, fragment, spread: *spread, deadline: *deadline }
    }
}

/// Holds all tenants together to what a data node may use for one, in that one's words.
fn check(calls: &[CallReport], limits: QueryLimits) -> Result<(), Error> {
    let mut sums: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for call in calls {
        let (series, bytes) = sums.entry(call.node).or_default();
        *series += call.stats.series;
        *bytes += call.bytes;
    }
    let QueryLimits { max_series, max_bytes, .. } = limits;
    if sums.values().any(|(series, _)| *series > max_series) {
        return Err(Error::Execution(format!(
            "the query's selectors match more than {max_series} series on one data node: narrow them, or raise the \
             proxy's max_series"
        )));
    }
    if sums.values().any(|(_, bytes)| *bytes > max_bytes) {
        return Err(Error::Execution(format!(
            "a data node answers with more than {max_bytes} bytes: aggregate more, ask for fewer tenants or a shorter \
             range, or raise the proxy's max_partial_bytes (a tenant's own limit: max-query-bytes)"
        )));
    }
    Ok(())
}
