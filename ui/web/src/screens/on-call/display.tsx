// Small components that several on-call tabs use.

import { type ReactElement, type ReactNode, useEffect, useState } from "react";
import type { Matcher } from "../../api/alertmanager";
import { severityRank } from "../../api/alerts";
import { Button } from "../../components/Button";
import { Badge } from "../../components/status";
import { clip, formatCount, type Labels } from "../../lib/format";
import { formatElapsed } from "../../lib/time";
import { useTimeZone } from "../../state/timeRange";
import { formatWithOffset } from "./localTime";
import { formatMatcher, toMatchers } from "./matchers";

const MAX_CHIP_LENGTH = 200;
const SHOW_MORE_COUNT = 50;

interface RelativeTimeProps {
  time: string;
  /** Shows `now` instead of the age once the time has passed. */
  isDeadline?: boolean;
}

/** Shows `in 3 min` or `3 min ago`, and updates every second. */
export function RelativeTime({ time, isDeadline }: RelativeTimeProps): ReactElement {
  const [timeMs, timeZone] = [Date.parse(time), useTimeZone()];
  const [, setText] = useState("");
  useEffect(() => {
    const timer = setInterval(() => setText(formatRelative(timeMs, isDeadline)), 1000);
    return () => clearInterval(timer);
  }, [timeMs, isDeadline]);
  return (
    <time dateTime={time} title={formatWithOffset(timeMs, timeZone)}>
      {formatRelative(timeMs, isDeadline)}
    </time>
  );
}

function formatRelative(timeMs: number, isDeadline = false): string {
  const remainingMs = timeMs - Date.now();
  if (isDeadline) return remainingMs < 1000 ? "now" : `in ${formatElapsed(remainingMs)}`;
  return remainingMs > -1000 ? "just now" : `${formatElapsed(-remainingMs)} ago`;
}

/** Shows a time in the selected time zone, with its UTC offset. */
export function AbsoluteTime({ time }: { time: string }): ReactElement {
  return <time dateTime={time}>{formatWithOffset(Date.parse(time), useTimeZone())}</time>;
}

export function MatcherChips({ matchers }: { matchers: readonly Matcher[] }): ReactElement {
  return (
    <span className="on-call-chips">
      {matchers.map(formatMatcher).map((text, index) => (
        <code key={index}>{clip(text, MAX_CHIP_LENGTH)}</code>
      ))}
    </span>
  );
}

export function LabelChips({ labels }: { labels: Labels }): ReactNode {
  return Object.keys(labels).length > 0 && <MatcherChips matchers={toMatchers(labels)} />;
}

export function SeverityBadge({ severity }: { severity: string | undefined }): ReactNode {
  const urgency = severityRank("warning") - severityRank(severity);
  const tone = urgency > 0 ? "error" : urgency === 0 ? "warning" : "neutral";
  return severity && <Badge tone={tone}>{clip(severity, MAX_CHIP_LENGTH)}</Badge>;
}

interface ItemListProps<T> {
  items: readonly T[];
  itemKey(item: T, index: number): string;
  /** The number of items to show at first. */
  initialCount?: number;
  children(item: T, index: number): ReactNode;
}

/** A list of items of any height. It renders more of them on request, so that a long list stays responsive. */
export function ItemList<T>(props: ItemListProps<T>): ReactElement {
  const { items, itemKey, initialCount = SHOW_MORE_COUNT, children } = props;
  const [count, setCount] = useState(initialCount);
  return (
    <ul className="on-call-list">
      {items.slice(0, count).map((item, index) => (
        <li key={itemKey(item, index)}>{children(item, index)}</li>
      ))}
      {items.length > count && (
        <li>
          <Button onPress={() => setCount(count + SHOW_MORE_COUNT)}>
            Show more ({formatCount(items.length - count)})
          </Button>
        </li>
      )}
    </ul>
  );
}

/** The content of a list item, with its buttons at the end or, if the list is narrow, below. */
export function Item({ actions, children }: { actions?: ReactNode; children: ReactNode }): ReactElement {
  return (
    <div className="on-call-item">
      <div className="section">{children}</div>
      {actions && <div className="row wrap">{actions}</div>}
    </div>
  );
}
