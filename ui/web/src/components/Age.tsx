// A time relative to the last refresh.

import type { ReactElement } from "react";
import { formatDateTime, formatElapsed } from "../lib/time";
import { useRefreshTimeMs, useTimeZone } from "../state/timeRange";

/** Shows how long ago a Unix time in seconds was, and the exact time on hover. */
export function Age({ time }: { time: number }): ReactElement {
  const [nowMs, timeZone] = [useRefreshTimeMs(), useTimeZone()];
  return (
    <span className="secondary numeric" title={formatDateTime(time * 1000, timeZone)}>
      {nowMs - time * 1000 < 1000 ? "now" : `${formatElapsed(nowMs - time * 1000)} ago`}
    </span>
  );
}
