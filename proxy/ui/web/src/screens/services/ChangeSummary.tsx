// Describes a change in one line.

import type { ReactElement } from "react";
import { type ServiceChange, serviceKey } from "../../api/catalog";
import { formatDateTime, formatElapsed } from "../../lib/time";
import { useRefreshTimeMs, useTimeZone } from "../../state/timeRange";

export function changeKey(change: ServiceChange): string {
  return [serviceKey(change), change.time, change.kind, change.version, change.description].join();
}

export function ChangeSummary({ change }: { change: ServiceChange }): ReactElement {
  const { kind, version, previous_version, description } = change;
  const versions = [previous_version, version].filter(Boolean).join(" → ");
  const prefix = kind === "deployment" ? "" : `${kind.replaceAll("_", " ")}: `;
  return (
    <span className="truncate" title={description}>
      {prefix}
      {version ? versions : description}
    </span>
  );
}

/** Shows how long ago a Unix time in seconds was, and the exact time on hover. */
export function Age({ time }: { time: number }): ReactElement {
  const [nowMs, timeZone] = [useRefreshTimeMs(), useTimeZone()];
  return (
    <span className="secondary numeric" title={formatDateTime(time * 1000, timeZone)}>
      {formatElapsed(nowMs - time * 1000)} ago
    </span>
  );
}
