// Selects the baseline of a diff.

import { ChevronDown, Clock, Scale, X } from "lucide-react";
import { type FormEvent, type ReactElement, useState } from "react";
import { Button, IconButton } from "../../components/Button";
import { TextField } from "../../components/inputs";
import { ActionMenu, PopoverDialog } from "../../components/Overlay";
import { Notice } from "../../components/status";
import { QueryEditor } from "../../editor/QueryEditor";
import { formatDateTime, HOUR_MS, parseTime, type TimeRange } from "../../lib/time";
import { readProfileType, setProfileType } from "../../query/profileQuery";
import { baselineRangeParams } from "../../state/links";
import { useRefreshTimeMs, useTimeRange, useTimeZone } from "../../state/timeRange";
import { setParams, useParam } from "../../state/url";
import type { Baseline } from "./selection";

const NO_BASELINE = { baseline_query: undefined, baseline_start: undefined, baseline_end: undefined };

/** Returns the baseline in the URL. Each of its parts defaults to that of the selection. */
export function useBaseline(query: string): { baseline?: Baseline; isInvalid?: boolean } {
  const [text, from, to] = [
    useParam("baseline_query").trim(),
    useParam("baseline_start"),
    useParam("baseline_end"),
  ];
  const [range, nowMs, timeZone] = [useTimeRange(), useRefreshTimeMs(), useTimeZone()];
  if (!text && !from && !to) return {};
  const startMs = from ? parseTime(from, nowMs, timeZone) : range.startMs;
  const endMs = to ? parseTime(to, nowMs, timeZone, true) : range.endMs;
  if (startMs === undefined || endMs === undefined || startMs >= endMs) return { isInvalid: true };
  const baselineQuery = setProfileType(text || query, readProfileType(text) || readProfileType(query));
  return { baseline: { query: baselineQuery, startMs, endMs } };
}

export function CompareMenu({ query }: { query: string }): ReactElement {
  const { startMs, endMs } = useTimeRange();
  const offsets = {
    "With the previous period": endMs - startMs,
    "With one day earlier": 24 * HOUR_MS,
    "With one week earlier": 7 * 24 * HOUR_MS,
  };
  const periods = Object.entries(offsets).map(([label, offsetMs]) => {
    const range = { startMs: startMs - offsetMs, endMs: endMs - offsetMs };
    return { label, run: () => setParams({ ...NO_BASELINE, ...baselineRangeParams(range) }) };
  });
  const compareQuery = (): void =>
    setParams({ ...NO_BASELINE, baseline_query: setProfileType(query, "") || "{}" });
  return (
    <ActionMenu
      trigger={
        <Button icon={Scale}>
          Compare
          <ChevronDown />
        </Button>
      }
      actions={[...periods, { label: "With another query", run: compareQuery }]}
    />
  );
}

export function InvalidBaseline(): ReactElement {
  return (
    <Notice tone="warning" action={<Button onPress={() => setParams(NO_BASELINE)}>Remove</Button>}>
      The baseline's time range is invalid, so nothing is compared.
    </Notice>
  );
}

export function BaselineEditor({ baseline, query }: { baseline: Baseline; query: string }): ReactElement {
  const timeZone = useTimeZone();
  const [from, to] = [formatDateTime(baseline.startMs, timeZone), formatDateTime(baseline.endMs, timeZone)];
  // Without its own type, the baseline follows the type picker.
  const setQuery = (text: string): void =>
    setParams({
      baseline_query:
        (readProfileType(text) === readProfileType(query) ? setProfileType(text, "") : text) || "{}",
    });
  return (
    <section className="section" aria-label="Baseline">
      <div className="row">
        <h2>Baseline</h2>
        <PopoverDialog
          label="Baseline time range"
          trigger={
            <Button variant="quiet" icon={Clock}>
              {from.slice(5, 16)} to {to.slice(to.startsWith(from.slice(0, 10)) ? 11 : 5, 16)}
              <ChevronDown />
            </Button>
          }
        >
          {(close) => <RangeForm initial={{ from, to }} onDone={close} />}
        </PopoverDialog>
        <IconButton icon={X} label="Stop comparing" onPress={() => setParams(NO_BASELINE)} />
      </div>
      <QueryEditor language="pyroscope" label="Baseline query" value={baseline.query} onRun={setQuery} />
    </section>
  );
}

function RangeForm({
  initial,
  onDone,
}: {
  initial: { from: string; to: string };
  onDone(): void;
}): ReactElement {
  const [draft, setDraft] = useState(initial);
  const [nowMs, timeZone] = [useRefreshTimeMs(), useTimeZone()];
  const [startMs, endMs] = [
    parseTime(draft.from, nowMs, timeZone),
    parseTime(draft.to, nowMs, timeZone, true),
  ];
  const range: TimeRange | undefined =
    startMs !== undefined && endMs !== undefined && startMs < endMs ? { startMs, endMs } : undefined;
  function apply(event: FormEvent): void {
    event.preventDefault();
    if (!range) return;
    setParams(baselineRangeParams(range));
    onDone();
  }
  return (
    <form className="stack" onSubmit={apply}>
      <TextField label="From" value={draft.from} onChange={(from) => setDraft({ ...draft, from })} />
      <TextField label="To" value={draft.to} onChange={(to) => setDraft({ ...draft, to })} />
      {!range && <Notice tone="error">Enter a start and a later end, such as now-2h and now-1h.</Notice>}
      <Button type="submit" variant="primary" isDisabled={!range}>
        Apply
      </Button>
    </form>
  );
}
