// Selects the time range and the time zone.

import { ChevronDown, Clock, TriangleAlert, ZoomOut } from "lucide-react";
import { type ReactElement, useState } from "react";
import { Form } from "react-aria-components";
import { Button, IconButton } from "../components/Button";
import { Select, TextField } from "../components/inputs";
import { PopoverDialog } from "../components/Overlay";
import { formatDateTime, parseTime, type TimeRange } from "../lib/time";
import {
  DEFAULT_FROM,
  LOCAL_TIME_ZONE,
  refresh,
  toTimeParam,
  useTimeRange,
  useTimeZone,
  widenTimeRange,
} from "../state/timeRange";
import { setParams, useParam } from "../state/url";

const UNIT_NAMES: Record<string, string> = {
  s: "second",
  m: "minute",
  h: "hour",
  d: "day",
  w: "week",
  M: "month",
  y: "year",
};
const CALENDAR_PRESETS = [
  { from: "now/d", to: "now", label: "Today" },
  { from: "now-1d/d", to: "now-1d/d", label: "Yesterday" },
  { from: "now/w", to: "now", label: "This week" },
  { from: "now-1w/w", to: "now-1w/w", label: "Previous week" },
];
const PRESETS = [
  ...["5m", "15m", "30m", "1h", "3h", "6h", "12h", "24h", "2d", "7d", "30d"].map((length) => ({
    from: `now-${length}`,
    to: "now",
  })),
  ...CALENDAR_PRESETS,
];

/** Returns a name such as `Last 5 minutes` or `Yesterday`, if the range has one. */
function describeRelative(from: string, to: string): string | undefined {
  const [, count, unit = ""] = /^now-(\d+)([smhdwMy])$/.exec(from) ?? [];
  if (!count || to !== "now")
    return CALENDAR_PRESETS.find((preset) => preset.from === from && preset.to === to)?.label;

  return count === "1" ? `Last ${UNIT_NAMES[unit]}` : `Last ${count} ${UNIT_NAMES[unit]}s`;
}

function describeAbsolute({ startMs, endMs }: TimeRange, timeZone: string): string {
  const [start, end] = [formatDateTime(startMs, timeZone), formatDateTime(endMs, timeZone)];
  return `${start} – ${start.slice(0, 10) === end.slice(0, 10) ? end.slice(11) : end}`;
}

export function TimePicker(): ReactElement {
  const [from, to] = [useParam("from") || DEFAULT_FROM, useParam("to") || "now"];
  const [range, timeZone] = [useTimeRange(), useTimeZone()];
  const description = range.isInvalid
    ? "Invalid range, showing the last hour"
    : (describeRelative(from, to) ?? describeAbsolute(range, timeZone));
  const trigger = (
    <Button icon={range.isInvalid ? TriangleAlert : Clock} aria-label={`Time range: ${description}`}>
      <span className={`truncate numeric ${range.isInvalid ? "text-error" : ""}`}>{description}</span>
      {timeZone !== LOCAL_TIME_ZONE && <span className="secondary">{timeZone}</span>}
      <ChevronDown />
    </Button>
  );
  const editable = (text: string, timeMs: number): string =>
    text.startsWith("now") || range.isInvalid ? text : formatDateTime(timeMs, timeZone);
  return (
    <div className="time-picker">
      <PopoverDialog label="Time range" trigger={trigger}>
        {(close) => (
          <TimeRangeForm
            key={timeZone}
            from={editable(from, range.startMs)}
            to={editable(to, range.endMs)}
            onApply={(newFrom, newTo) => {
              setParams({ from: newFrom, to: newTo === "now" ? undefined : newTo });
              refresh();
              close();
            }}
          />
        )}
      </PopoverDialog>
      <IconButton
        icon={ZoomOut}
        label="Zoom out"
        variant="default"
        onPress={() => widenTimeRange(range, 2)}
      />
    </div>
  );
}

function TimeRangeForm(props: {
  from: string;
  to: string;
  onApply(from: string, to: string): void;
}): ReactElement {
  const timeZone = useTimeZone();
  const [from, setFrom] = useState(props.from);
  const [to, setTo] = useState(props.to);
  const parse = (text: string, isEnd = false): number | undefined =>
    parseTime(text, Date.now(), timeZone, isEnd);
  const validate = (text: string): string | undefined =>
    parse(text) === undefined ? "Enter now-90m, a date and time, or a Unix timestamp." : undefined;
  const validateEnd = (text: string): string | undefined =>
    validate(text) ??
    ((parse(text, true) ?? 0) <= (parse(from) ?? 0) ? "The end must be after the start." : undefined);

  const toParam = (text: string): string =>
    text.trim().startsWith("now") ? text.trim() : toTimeParam(parse(text) ?? 0);
  const zones = [...new Set([LOCAL_TIME_ZONE, "UTC", timeZone])];
  return (
    <div className="time-range-form">
      <Form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault();
          props.onApply(toParam(from), toParam(to));
        }}
      >
        <TextField label="From" value={from} onChange={setFrom} validate={validate} />
        <TextField label="To" value={to} onChange={setTo} validate={validateEnd} />
        <p className="secondary">
          Accepts 2026-05-01 10:00, now-90m, now-1d/d, RFC 3339 and Unix timestamps.
        </p>
        <Button type="submit" variant="primary">
          Apply
        </Button>
        <div className="text-field">
          <span className="secondary">Time zone</span>
          <Select
            label="Time zone"
            options={zones.map((value) => ({
              value,
              label: value === LOCAL_TIME_ZONE ? `${value} (local)` : value,
            }))}
            value={timeZone}
            onChange={(tz) => setParams({ tz: tz === LOCAL_TIME_ZONE ? undefined : tz })}
          />
        </div>
      </Form>
      <div className="choice-list">
        {PRESETS.map((preset) => (
          <Button
            key={preset.from}
            variant="quiet"
            aria-current={preset.from === props.from && preset.to === props.to}
            onPress={() => props.onApply(preset.from, preset.to)}
          >
            {describeRelative(preset.from, preset.to)}
          </Button>
        ))}
      </div>
    </div>
  );
}
