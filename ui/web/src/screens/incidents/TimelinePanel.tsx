// The timeline of an incident.

import type { ReactElement } from "react";
import type { Incident, IncidentEvent } from "../../api/generated";
import { Panel } from "../../components/Panel";
import { formatClock, formatDateTime } from "../../lib/time";
import { useTimeZone } from "../../state/timeRange";
import { AddNoteButton } from "./IncidentActions";
import { toTimelineEntry } from "./timeline";

export function TimelinePanel({ incident }: { incident: Incident }): ReactElement {
  const timeZone = useTimeZone();
  const dates = incident.timeline.map(({ time }) => formatDateTime(time * 1000, timeZone).slice(0, 10));

  return (
    <Panel
      title="Timeline"
      note={`From ${dates[0]}, oldest first`}
      className="incident-history"
      actions={<AddNoteButton incident={incident} />}
      isFlush
    >
      <ol className="incident-timeline">
        {incident.timeline.map((event, index) => (
          <li key={index}>
            {index > 0 && dates[index] !== dates[index - 1] && <h3>{dates[index]}</h3>}
            <time className="secondary">{formatClock(event.time * 1000, timeZone)}</time>
            <EventText event={event} />
          </li>
        ))}
      </ol>
    </Panel>
  );
}

function EventText({ event }: { event: IncidentEvent }): ReactElement {
  const { label, text, details } = toTimelineEntry(event);
  return (
    <>
      <strong>{label}</strong>
      {details ? (
        <details>
          <summary>{text}</summary>
          {details}
        </details>
      ) : (
        <p>
          {text && `${event.author && event.kind !== "note" ? text.replace(/\.$/, "") : text} `}
          {event.author && <span className="secondary">by {event.author}</span>}
        </p>
      )}
    </>
  );
}
