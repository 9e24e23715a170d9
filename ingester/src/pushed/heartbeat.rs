//! Records the heartbeats of jobs.
//!
//! A run is written once, as samples. Only the job's schedule is a pushed group, so a heartbeat that does not change it needs
//! neither a commit nor a metadata quorum. Inspection reads both, and keeps the last run beyond the retention.

use tricord_api::types::heartbeats::{CREATED_TIME, EXIT_CODE, GRACE, LAST_TIME, NAME_LABEL, PERIOD};
use tricord_metadata_client::ObjectCollection;
use tricord_model::{Labels, Tenant};
use tricord_runtime::now_ms;

use super::group::{HEARTBEAT_KEY_PREFIX, PushedGroup, heartbeat_key};
use super::store::{GroupStore, write_samples};
use crate::error::Error;
use crate::ingester::{JobSchedules, unavailable};

fn to_seconds(time_ms: i64) -> f64 {
    time_ms as f64 / 1000.0
}

pub(super) fn list_schedules(groups: &ObjectCollection<PushedGroup>) -> JobSchedules {
    let keys = groups.names().filter(|key| key.starts_with(HEARTBEAT_KEY_PREFIX));
    keys.filter_map(|key| Some((key.to_owned(), groups.get(key).ok()??.0.schedule()))).collect()
}

/// Stores a run, and then the period and the grace time in `schedule_ms` if they are new. On success, both are durable and
/// visible to queries.
pub(crate) async fn record_run(
    groups: &GroupStore,
    tenant: &Tenant,
    name: &str,
    exit_code: u64,
    schedule_ms: [Option<i64>; 2],
) -> Result<(), Error> {
    let labels = Labels::from_pairs([(NAME_LABEL, name)]);
    let time_ms = now_ms();
    let mut run = PushedGroup::new(labels.clone());
    run.set_gauge(LAST_TIME, to_seconds(time_ms));
    run.set_gauge(EXIT_CODE, exit_code as f64);
    write_samples(&groups.ingester, tenant, run.to_batch(time_ms)?).await?;

    let key = heartbeat_key(name);
    let schedule = schedule_ms.map(|value_ms| value_ms.map(to_seconds));
    // JSON may change the last digit of a float.
    let is_unchanged = |stored: [f64; 2]| {
        schedule.into_iter().zip(stored).all(|(new, old)| new.is_none_or(|new| (new - old).abs() < 1e-4))
    };
    if groups.find_schedule(tenant, &key).await?.is_some_and(is_unchanged) {
        return Ok(());
    }

    let change = move |stored: Option<PushedGroup>, change_ms: i64| -> Result<Option<PushedGroup>, Error> {
        let mut group = stored.unwrap_or_else(|| PushedGroup::new(labels.clone()));
        group.gauges.entry(CREATED_TIME.to_owned()).or_insert(to_seconds(change_ms));
        for (gauge, value) in [PERIOD, GRACE].into_iter().zip(schedule) {
            group.gauges.extend(value.map(|value| (gauge.to_owned(), value)));
        }

        if !group.gauges.contains_key(PERIOD) {
            let message = "the first heartbeat of a job needs a period, such as ?period=1d";
            return Err(Error::Invalid(message.to_owned()));
        }
        Ok(Some(group))
    };
    match groups.update(tenant, &key, change).await {
        Err(error) if error.retryable() => {
            Err(unavailable(format!("stored the run, but not its period: {error}")))
        }
        result => result.map(drop),
    }
}
