//! Tests of overrides across changes of the configuration.

use tricord_alert_routing::ScheduleOverride;

use super::*;
use crate::operations::override_renames::{check_overrides, describe_conflicts, rename_overrides};
use crate::operations::overrides::{add_override, delete_override};

const ALERTMANAGER: &str = "
route: {receiver: pager, group_wait: 0s}
receivers:
  - {name: pager}
  - {name: phone-1, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}
  - {name: phone-2, webhook_configs: [{url: 'http://127.0.0.1:2/'}]}
";
const ON_CALL: &str = "
people:
  absent: {receivers: [phone-1]}
  substitute: {receivers: [phone-2]}
schedules:
  desk: {start: 2026-01-05, rotation: 1w, people: [absent]}
  reserve: {start: 2026-02-02, rotation: 1d, people: [absent]}
escalation_chains:
  default: {receivers: [pager], steps: [{schedules: [desk]}, {schedules: [reserve]}], fallback_receiver: phone-1}
";
const SUBSTITUTE: [&str; 1] = ["phone-2/webhook[0] +a"];

/// Pairs of a substring of the files and its replacement.
type FileEdits<'a> = &'a [(&'a str, &'a str)];

fn leave() -> ScheduleOverride {
    ScheduleOverride {
        id: "leave".to_owned(),
        schedule: "desk".to_owned(),
        person: "substitute".to_owned(),
        replaces: Some("absent".to_owned()),
        start_ms: START_MS,
        end_ms: START_MS + 3_600_000,
        created_ms: START_MS,
        created_by: String::new(),
        comment: String::new(),
    }
}

fn start() -> SimulatedHolder {
    let mut holder = SimulatedHolder::new(ALERTMANAGER, ON_CALL);
    holder.update(|transaction, _| add_override(transaction, leave())).unwrap();
    holder
}

/// Replaces the holder by one that has edited files.
fn restart(holder: &mut SimulatedHolder, edits: FileEdits<'_>) {
    let edit = |text: &str| edits.iter().fold(text.to_owned(), |text, &(old, new)| text.replace(old, new));
    holder.config = Arc::new(parse_config(&edit(ALERTMANAGER), &edit(ON_CALL)));
    holder.scheduler = Scheduler::new(Arc::clone(&holder.config));
}

fn conflicts(holder: &SimulatedHolder) -> Vec<String> {
    let mut state = holder.state.clone();
    rename_overrides(&mut state, &holder.config);
    describe_conflicts(&state, &holder.config, holder.now_ms)
}

#[test]
fn override_follows_renames_and_their_reversal() {
    let copy = "schedules:\n  copy: {start: 2026-01-05, rotation: 1w, people: [absent]}\n";
    let cases: [FileEdits<'_>; 6] = [
        &[("desk", "platform")],
        &[("desk", "platform"), ("reserve", "second"), ("default", "renamed")],
        &[("desk", "platform"), ("2026-01-05", "2026-01-06"), ("[absent]", "[absent, absent]")],
        &[("[desk]", "[copy]"), ("schedules:\n", copy)],
        &[("absent", "away"), ("substitute", "cover")],
        &[("absent", "away"), ("phone-1", "mobile")],
    ];
    for edits in cases {
        let mut holder = start();
        let previous = Arc::clone(&holder.config);
        restart(&mut holder, edits);
        assert_eq!(check_overrides(holder.state.clone(), &previous, &holder.config, START_MS), Ok(()));
        assert_eq!(conflicts(&holder), NONE, "{edits:?}");
        holder.fire("instance=a");
        assert_eq!(holder.deliver_at(0), SUBSTITUTE, "{edits:?}");

        restart(&mut holder, &[]);
        holder.tick_at(1);
        assert_eq!(holder.state.all_overrides(), [&leave()], "{edits:?}");
    }
}

#[test]
fn override_that_cannot_be_carried_over_is_kept_and_reported() {
    let first_step = ("{schedules: [desk]}, ", "");
    let cases: [(FileEdits<'_>, &str); 3] = [
        (&[first_step, ("  desk:", "  # desk:")], "the schedule is not in"),
        (&[first_step], "no chain uses the schedule"),
        (&[("  substitute:", "  # substitute:")], "person \"substitute\" is not in"),
    ];
    for (edits, expected) in cases {
        let mut holder = start();
        let previous = Arc::clone(&holder.config);
        restart(&mut holder, edits);
        holder.tick_at(0);
        assert_eq!(holder.state.all_overrides(), [&leave()], "{edits:?}");
        let warning = conflicts(&holder).concat();
        assert!(warning.starts_with("override leave ") && warning.contains(expected), "{warning}");

        let reload = |current: &crate::TenantConfig, now_ms: i64| {
            check_overrides(holder.state.clone(), current, &holder.config, now_ms)
        };
        assert_eq!(reload(&previous, START_MS).unwrap_err().to_string(), warning);
        assert_eq!(reload(&previous, leave().end_ms), Ok(()));
        assert_eq!(reload(&holder.config, START_MS), Ok(()), "an existing conflict must not block reloads");
    }
}

#[test]
fn holder_adds_missing_signatures_and_deletes_obsolete_ones() {
    let mut holder = SimulatedHolder::new(ALERTMANAGER, ON_CALL);
    holder.update(|transaction, _| transaction.state.overrides.put("leave", leave()));
    holder.tick_at(0);
    restart(&mut holder, &[("desk", "platform")]);
    holder.fire("instance=a");
    assert_eq!(holder.deliver_at(0), SUBSTITUTE);

    holder.update(|transaction, _| delete_override(transaction, "leave", "")).unwrap();
    holder.tick_at(1);
    assert_eq!(holder.state.override_signatures.count(), 0);
}
