// The dialog that creates a silence, with a preview of the alerts that it matches.

import { Plus, X } from "lucide-react";
import { type ReactElement, useState } from "react";
import { ALERTMANAGER_PATH, type Matcher, type RoutedAlert } from "../../api/alertmanager";
import { alertName } from "../../api/alerts";
import { useApiOnce } from "../../api/useApi";
import { Button, IconButton } from "../../components/Button";
import { Select, TextField } from "../../components/inputs";
import { Section } from "../../components/Section";
import { Notice } from "../../components/status";
import { capitalize, formatCount, formatLabels, pluralize } from "../../lib/format";
import { DAY_MS } from "../../lib/time";
import { useDebounced } from "../../lib/useDebounced";
import { toTimeParam, useTimeZone } from "../../state/timeRange";
import { closeSilenceForm } from "./dialogs";
import { DurationField, TimeField } from "./fields";
import { formatWithOffset, parseDurationInput, resolveInput, type TimeInput } from "./localTime";
import { createMatcher, formatMatcher, getOperator, OPERATORS, parseMatchers } from "./matchers";
import { ActionDialog } from "./responder";

export const SILENCE_DURATIONS = ["30m", "2h", "8h", "1d", "1w"];
const PREVIEW_DELAY_MS = 250;
const PREVIEW_COUNT = 5;
const EMPTY_MATCHER = createMatcher("", "=", "");
const OPERATOR_OPTIONS = OPERATORS.map((value) => ({ value, label: value }));

interface SilenceFormProps {
  /** Matchers in Alertmanager's syntax. */
  initialMatchers: string;
  initialComment: string;
}

export function SilenceForm({ initialMatchers, initialComment }: SilenceFormProps): ReactElement {
  const [parsed, timeZone] = [parseMatchers(initialMatchers), useTimeZone()];
  const [rows, setRows] = useState(parsed?.length ? parsed : [EMPTY_MATCHER]);
  const [start, setStart] = useState<TimeInput>();
  const [duration, setDuration] = useState("2h");
  const [comment, setComment] = useState(initialComment);
  const matchers = rows.map((row) => ({ ...row, name: row.name.trim() }));
  const startMs = start === undefined ? undefined : resolveInput(start, timeZone);
  const durationMs = parseDurationInput(duration);
  const getEndMs = (): number => Math.max(startMs ?? 0, Date.now()) + (durationMs ?? 0);
  const toSilence = (createdBy: string): object => ({
    matchers,
    // The server moves a past start to its present, so the silence starts immediately even if this clock is fast.
    startsAt: toTimeParam(startMs ?? Date.now() - DAY_MS),
    endsAt: toTimeParam(getEndMs()),
    createdBy,
    comment: comment.trim(),
  });
  return (
    <ActionDialog
      title="New silence"
      submitLabel="Create silence"
      successMessage="Silence created"
      request={(by) => ({ path: `${ALERTMANAGER_PATH}/silences`, method: "POST", json: toSilence(by) })}
      onClose={closeSilenceForm}
    >
      {!parsed && <Notice tone="warning">The matchers in this link are invalid. Enter them below.</Notice>}
      <MatcherFields matchers={rows} onChange={setRows} />
      <Preview matchers={matchers} />
      <DurationField label="Duration" presets={SILENCE_DURATIONS} value={duration} onChange={setDuration} />
      {start !== undefined && (
        <TimeField
          label="Start"
          timeZone={timeZone}
          value={start}
          onChange={setStart}
          error={startMs === undefined ? `Enter a date and time that exists in ${timeZone}.` : undefined}
        />
      )}
      <div className="row">
        <span className="fill secondary">
          {durationMs && `Ends ${formatWithOffset(getEndMs(), timeZone)}`}
        </span>
        <Button variant="quiet" onPress={() => setStart(start === undefined ? Date.now() : undefined)}>
          {start === undefined ? "Start later" : "Start now"}
        </Button>
      </div>
      <TextField
        label="Comment (required)"
        placeholder="The reason for the silence"
        value={comment}
        onChange={setComment}
        validate={(text) => (text.trim() ? undefined : "Enter the reason, so that other responders know it.")}
      />
    </ActionDialog>
  );
}

function MatcherFields(props: {
  matchers: readonly Matcher[];
  onChange(matchers: Matcher[]): void;
}): ReactElement {
  const { matchers, onChange } = props;
  const add = (
    <Button variant="quiet" icon={Plus} onPress={() => onChange([...matchers, EMPTY_MATCHER])}>
      Add matcher
    </Button>
  );
  return (
    <Section title="Matchers" actions={add}>
      {matchers.map((matcher, index) => (
        <div key={index} className="on-call-matcher">
          <TextField
            label={`Label ${index + 1}`}
            placeholder="Label"
            value={matcher.name}
            onChange={(name) => onChange(matchers.with(index, { ...matcher, name }))}
            validate={(name) => (name.trim() ? undefined : "Enter a label name.")}
          />
          <Select
            label={`Operator ${index + 1}`}
            options={OPERATOR_OPTIONS}
            value={getOperator(matcher)}
            onChange={(operator) =>
              onChange(matchers.with(index, createMatcher(matcher.name, operator, matcher.value)))
            }
          />
          <TextField
            label={`Value ${index + 1}`}
            placeholder={matcher.isRegex ? "Regular expression" : "Value"}
            value={matcher.value}
            onChange={(value) => onChange(matchers.with(index, { ...matcher, value }))}
          />
          <IconButton
            icon={X}
            label={`Remove matcher ${index + 1}`}
            isDisabled={matchers.length === 1}
            onPress={() => onChange(matchers.toSpliced(index, 1))}
          />
        </div>
      ))}
    </Section>
  );
}

function Preview({ matchers }: { matchers: readonly Matcher[] }): ReactElement {
  const texts = matchers.filter(({ name }) => name).map(formatMatcher);
  const filter: string[] = JSON.parse(useDebounced(JSON.stringify(texts), PREVIEW_DELAY_MS));
  const { request, response, error, isLoading } = useApiOnce<RoutedAlert[]>(
    filter.length > 0 ? { path: `${ALERTMANAGER_PATH}/alerts`, params: { filter } } : undefined,
    () => false,
  );
  const alerts = (!error && response?.data) || [];
  // The labels that all matches share would hide the ones that differ.
  const fixedNames = [
    "alertname",
    ...matchers.filter((matcher) => getOperator(matcher) === "=").map(({ name }) => name),
  ];
  function summarize(): string {
    if (!request) return "Enter a matcher to see the alerts that it matches.";
    if (error) return capitalize(error.message);
    if (!response) return "Searching for matching alerts…";
    return alerts.length > 0
      ? `Matches ${pluralize(alerts.length, "firing alert")}`
      : "Matches no firing alerts";
  }
  return (
    <div className="on-call-preview code-block" aria-busy={isLoading}>
      <p role="status" className={error ? "text-error" : undefined}>
        {summarize()}
      </p>
      {alerts.slice(0, PREVIEW_COUNT).map(({ fingerprint, labels }) => {
        const others = Object.fromEntries(
          Object.entries(labels).filter(([name]) => !fixedNames.includes(name)),
        );
        return (
          <p key={fingerprint} className="truncate mono secondary" title={formatLabels(labels)}>
            {alertName(labels)} {Object.keys(others).length > 0 && formatLabels(others)}
          </p>
        );
      })}
      {alerts.length > PREVIEW_COUNT && (
        <p className="secondary">and {formatCount(alerts.length - PREVIEW_COUNT)} more</p>
      )}
    </div>
  );
}
