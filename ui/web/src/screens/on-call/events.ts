// Names and describes the events of the history.

import type { FeedbackVerdict, HistoryEvent, HistoryEventKind } from "../../api/generated";
import type { Tone } from "../../components/status";
import { capitalize, formatLabels, formatSeconds } from "../../lib/format";

export const VERDICT_LABELS: Record<FeedbackVerdict, string> = {
  false: "False alert",
  not_actionable: "Not actionable",
  badly_described: "Badly described",
};

/** The choices of the event filter. */
export const EVENT_FILTERS: readonly { value: string; label: string; events: HistoryEventKind[] }[] = [
  { value: "", label: "All events", events: [] },
  {
    value: "failures",
    label: "Failures",
    events: ["notification_retrying", "notification_failed", "hook_failed"],
  },
  {
    value: "pages",
    label: "Pages",
    events: ["page_opened", "page_escalated", "page_acknowledged", "page_reopened", "page_resolved"],
  },
  { value: "alerts", label: "Alerts", events: ["alert_firing", "alert_resolved"] },
  {
    value: "notifications",
    label: "Notifications",
    events: ["notification_sent", "notification_retrying", "notification_failed", "test_sent"],
  },
  { value: "silences", label: "Silences", events: ["silence_created", "silence_updated", "silence_expired"] },
  { value: "overrides", label: "Overrides", events: ["override_created", "override_deleted"] },
  { value: "hooks", label: "Hooks", events: ["hook_called", "hook_skipped", "hook_dry_run", "hook_failed"] },
  { value: "feedback", label: "Feedback", events: ["feedback"] },
];

export function eventLabel({ event }: Pick<HistoryEvent, "event">): string {
  return capitalize(event.replaceAll("_", " "));
}

export function eventTone({ event }: Pick<HistoryEvent, "event">): Tone {
  if (/_(failed|firing|opened|reopened)$/.test(event)) return "error";
  if (/_(retrying|escalated|skipped)$/.test(event)) return "warning";
  if (event.endsWith("_resolved")) return "ok";
  return event === "page_acknowledged" ? "accent" : "neutral";
}

/** Describes an event in one line, without its name, time and alert names. */
export function describeEvent(event: HistoryEvent): string {
  const { person, receiver, integration, schedule, hook, verdict, actor, message } = event;
  const { alertname: _name, ...labels } = event.labels ?? {};
  const destination = [receiver, integration].filter(Boolean).join(" ");
  return [
    verdict && (VERDICT_LABELS[verdict] ?? verdict),
    hook && `hook ${hook}`,
    person && destination ? `${person} via ${destination}` : person || destination,
    schedule && `schedule ${schedule}`,
    actor && `by ${actor}`,
    event.duration_seconds !== undefined && `after ${formatSeconds(event.duration_seconds)}`,
    event.event.startsWith("alert_") && Object.keys(labels).length > 0 && formatLabels(labels),
    message,
  ]
    .filter(Boolean)
    .join(" · ");
}
