// The links from a selected point or period of a chart to its logs, traces and causes.

import { X } from "lucide-react";
import type { ReactElement } from "react";
import { IconButton } from "../../../components/Button";
import { Link } from "../../../components/Link";
import { quote } from "../../../lib/escape";
import type { Labels } from "../../../lib/format";
import { formatClock, MINUTE_MS, type TimeRange } from "../../../lib/time";
import { relatedHref } from "../../../related/relatedLink";
import { rangeParams, useTimeZone } from "../../../state/timeRange";
import { screenHref } from "../../../state/url";
import { Anchors } from "../DashboardLinks";
import type { ResolvedLink } from "../model/links";
import type { PanelQuery } from "../model/targets";

/** The period before and after a selected point that the links cover. */
const POINT_MARGIN_MS = 5 * MINUTE_MS;
/** A matcher that selects exactly one value. */
const EXACT_MATCHER = /([a-zA-Z_]\w*)\s*(?:=\s*"([^"\\]+)"|=~\s*"((?:[\w:/-]|\\\\\.)+)")/g;

export interface Spike extends TimeRange {
  labels?: Labels;
  /** The data links of the selected point. */
  links?: ResolvedLink[];
}

export function SpikeLinks({
  spike,
  queries,
  onClose,
}: {
  spike: Spike;
  queries: PanelQuery[];
  onClose(): void;
}): ReactElement {
  const timeZone = useTimeZone();
  const timeMs = (spike.startMs + spike.endMs) / 2;
  const marginMs = spike.startMs === spike.endMs ? POINT_MARGIN_MS : 0;
  const period = rangeParams({
    startMs: spike.startMs - marginMs,
    endMs: Math.min(Date.now(), spike.endMs + marginMs),
  });

  // An aggregation removes the labels that identify the source, but the matchers of all queries still have them.
  const [first = [], ...others] = queries.map(({ text }) =>
    [...text.matchAll(EXACT_MATCHER)].map(([, name, value, pattern]) => [
      name,
      value ?? pattern?.replaceAll("\\", ""),
    ]),
  );
  const shared = first.filter((pair) =>
    others.every((pairs) => pairs.some((other) => String(other) === String(pair))),
  );
  const series: Labels = { ...Object.fromEntries(shared), ...spike.labels };
  const service = series.service_name ?? series.service;

  return (
    <nav className="row wrap dashboard-spike" aria-label="Selection">
      <span className="secondary">{formatClock(timeMs, timeZone)}</span>
      {Object.keys(series).length > 0 && <Link href={() => relatedHref({ series, timeMs })}>Related</Link>}
      <Link href={screenHref("logs", { ...period, q: service && `{service_name=${quote(service)}}` })}>
        Logs
      </Link>
      <Link
        href={screenHref("traces", { ...period, q: service && `{resource.service.name=${quote(service)}}` })}
      >
        Traces
      </Link>
      <Link href={screenHref("investigate", { ...period, service })}>Causes</Link>
      <Anchors links={spike.links ?? []} />
      <IconButton isSmall icon={X} label="Clear the selection" onPress={onClose} />
    </nav>
  );
}
