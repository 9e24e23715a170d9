//! Lists who is on call, and adds and deletes overrides.

use std::ops::Range;

use tricord_alert_routing::{Schedule, ScheduleOverride, Shift, find_gaps};
use tricord_api::ApiError;
use tricord_api::types::on_call::{
    CurrentShift, OnCallActorParams, OnCallConfirmation, OnCallGap, OnCallOverride, OnCallRangeParams,
    OnCallSchedule, OnCallShift, ScheduleList, ScheduleOverrideRequest,
};
use tricord_auth::audit_detail;
use tricord_model::format_timestamp;
use uuid::Uuid;

use super::params::{DAY_MS, future_range};
use super::typed_handler::{ApiCall, ApiResult, render_with_overrides, success};
use crate::operations::overrides::{add_override, delete_override};
use crate::tenant::TenantSnapshot;

const MAX_RANGE_DAYS: i64 = 400;

pub(super) async fn list(call: ApiCall<OnCallRangeParams>) -> ApiResult<ScheduleList> {
    let handle = call.context.tenant_handle()?;
    render_with_overrides(&handle, move |snapshot| {
        let range = future_range(&call.params, snapshot.now_ms)?;
        if range.end - range.start > MAX_RANGE_DAYS * DAY_MS {
            return Err(ApiError::bad_request(format!(
                "the time range exceeds the limit of {MAX_RANGE_DAYS} days"
            )));
        }
        let schedules = snapshot.config.on_call.schedules.iter();
        let schedules = schedules.map(|(name, schedule)| render_schedule(snapshot, name, schedule, &range));
        Ok(ScheduleList { schedules: schedules.collect() })
    })
    .await
}

pub(super) async fn post_override(call: ApiCall<(), ScheduleOverrideRequest>) -> ApiResult<OnCallOverride> {
    let handle = call.context.tenant_handle()?;
    let request = call.body.read().await?;
    let id = Uuid::new_v4().to_string();
    let actor = call.context.actor(request.by.as_deref());

    audit_detail("override", &id);
    audit_detail("schedule", &request.schedule);
    audit_detail("person", &request.person);

    let added = handle.update(move |transaction| {
        let entry = ScheduleOverride {
            id: id.clone(),
            schedule: request.schedule.clone(),
            person: request.person.clone(),
            replaces: request.replaces.clone().filter(|person| !person.is_empty()),
            start_ms: request.start.map_or(transaction.now_ms, |start| start.0),
            end_ms: request.end.0,
            created_ms: transaction.now_ms,
            created_by: actor.clone(),
            comment: request.comment.clone().unwrap_or_default(),
        };
        add_override(transaction, entry)
    });
    success(render_override(&added.await?))
}

pub(super) async fn remove_override(call: ApiCall<OnCallActorParams>) -> ApiResult<OnCallConfirmation> {
    let handle = call.context.tenant_handle()?;
    let actor = call.context.actor(Some(&call.params.by));
    handle.update(move |transaction| delete_override(transaction, &call.id, &actor)).await?;
    success(OnCallConfirmation {})
}

fn render_schedule(
    snapshot: &TenantSnapshot,
    name: &str,
    schedule: &Schedule,
    range: &Range<i64>,
) -> OnCallSchedule {
    let mut overrides = snapshot.state.schedule_overrides(name);
    let find_shifts = |range| {
        let mut shifts = schedule.shifts(&overrides, range);
        // A substitute who was removed from the configuration cannot be notified.
        shifts.retain(|shift| snapshot.config.on_call.people.contains_key(&shift.person));
        shifts
    };
    // The person on call does not depend on the requested range.
    let horizon_ms = snapshot.now_ms + MAX_RANGE_DAYS * DAY_MS;
    let current =
        find_shifts(snapshot.now_ms..horizon_ms).into_iter().find(|shift| shift.start_ms == snapshot.now_ms);
    let shifts = find_shifts(range.clone());
    let gaps = find_gaps(shifts.iter().map(|shift| shift.start_ms..shift.end_ms), range.clone());
    overrides.retain(|entry| entry.start_ms < range.end && range.start < entry.end_ms);
    overrides.sort_by_key(|entry| (entry.start_ms, entry.created_ms));

    OnCallSchedule {
        name: name.to_owned(),
        time_zone: schedule.time_zone().to_owned(),
        people: schedule.people().to_vec(),
        on_call: current.map(|shift| CurrentShift {
            until: (shift.end_ms < horizon_ms).then(|| format_timestamp(shift.end_ms)),
            person: shift.person,
            override_id: shift.override_id,
        }),
        shifts: shifts.into_iter().map(render_shift).collect(),
        gaps: gaps.into_iter().map(render_gap).collect(),
        overrides: overrides.into_iter().map(render_override).collect(),
    }
}

fn render_shift(shift: Shift) -> OnCallShift {
    OnCallShift {
        person: shift.person,
        start: format_timestamp(shift.start_ms),
        end: format_timestamp(shift.end_ms),
        override_id: shift.override_id,
    }
}

pub(super) fn render_gap(gap: Range<i64>) -> OnCallGap {
    OnCallGap { start: format_timestamp(gap.start), end: format_timestamp(gap.end) }
}

fn render_override(entry: &ScheduleOverride) -> OnCallOverride {
    OnCallOverride {
        id: entry.id.clone(),
        schedule: entry.schedule.clone(),
        person: entry.person.clone(),
        replaces: entry.replaces.clone(),
        start: format_timestamp(entry.start_ms),
        end: format_timestamp(entry.end_ms),
        comment: entry.comment.clone(),
        created_by: entry.created_by.clone(),
    }
}
