// Labels and shortens the entries of an incident's timeline.

import type { IncidentEvent, IncidentEventKind } from "../../api/generated";
import { capitalize, clip } from "../../lib/format";
import { splitSummary } from "../investigate/analysis";

const MAX_CAUSE_LENGTH = 100;

/** The text of these events is the summary of a finding. */
const SUMMARY_EVENTS: readonly IncidentEventKind[] = [
  "opened",
  "reopened",
  "escalated",
  "cause_revised",
  "finding",
];

/** The server records these responses as notes, whose text has the label and any details. */
const RESPONSE = /^(Acknowledged|Unassigned)\.(?: (.*))?$|^(Assigned) (to .*)\.$/s;

export interface TimelineEntry {
  label: string;
  text: string;
  /** The long form of a summary, which mostly repeats the cause. */
  details?: string;
}

function shortenSummary(summary: string, kind: IncidentEventKind): Omit<TimelineEntry, "label"> {
  const { harm, cause } = splitSummary(summary);

  if (!cause || cause.startsWith("Next: ")) {
    // A quoted error is long, and the cause usually quotes it too.
    const text = harm.replace(/: ".*/s, ".");
    return { text, details: text === summary ? undefined : summary };
  }
  if (kind === "cause_revised") return { text: clip(cause, MAX_CAUSE_LENGTH), details: summary };

  // The figures are those of the entry's time, so their period is redundant. Older entries start with an onset.
  const measured = harm.replace(/^(?:In a sample from \S+ to|Since) \S+ UTC, /, "");
  const text = measured.replace(/^\S+% of (?:the )?/, "Some ").replace(/\S+% of (?:the )?/g, "some ");
  return { text, details: `At this time, ${measured} ${cause}` };
}

export function toTimelineEntry({ kind, text }: IncidentEvent): TimelineEntry {
  const label = capitalize(kind.replaceAll("_", " "));

  if (SUMMARY_EVENTS.includes(kind)) return { label, ...shortenSummary(text, kind) };

  const match = kind === "note" ? RESPONSE.exec(text) : null;
  const [response, comment = ""] = match?.slice(1).filter(Boolean) ?? [];
  return response ? { label: response, text: comment } : { label, text };
}
