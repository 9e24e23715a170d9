// The dialogs that add and delete an override of a schedule.

import { type ReactElement, useState } from "react";
import type { OnCallOverride, OnCallSchedule } from "../../api/generated";
import { ON_CALL_PATH } from "../../api/onCall";
import { SelectField, type SelectOption, TextField } from "../../components/inputs";
import { formatSeconds } from "../../lib/format";
import { DAY_MS, isTimeZone, MINUTE_MS, type TimeRange } from "../../lib/time";
import { LOCAL_TIME_ZONE, toTimeParam, useTimeZone } from "../../state/timeRange";
import { AbsoluteTime } from "./display";
import { TimeField } from "./fields";
import { formatWithOffset, type TimeInput } from "./localTime";
import { ActionDialog, useResponderName } from "./responder";
import { checkPeriod, type ScheduleEntry } from "./schedules";

const OVERRIDES_PATH = `${ON_CALL_PATH}/overrides`;

function toOptions(names: readonly string[]): SelectOption<string>[] {
  return [...new Set(names)].map((value) => ({ value, label: value }));
}

/** Offers the selected zone, the browser's zone, the zones of the schedules and UTC. */
export function timeZoneOptions(
  selected: string,
  schedules: readonly OnCallSchedule[],
): SelectOption<string>[] {
  return toOptions(
    [LOCAL_TIME_ZONE, ...schedules.map(({ time_zone }) => time_zone), "UTC", selected].filter(isTimeZone),
  );
}

interface OverrideFormProps {
  schedule: OnCallSchedule;
  people: readonly string[];
  /** The shift or gap to cover. */
  entry?: ScheduleEntry;
}

export function OverrideForm({ schedule, people, entry }: OverrideFormProps): ReactElement {
  const [displayZone, responder] = [useTimeZone(), useResponderName()];
  const minuteMs = Math.floor(Date.now() / MINUTE_MS) * MINUTE_MS;
  const candidates = people.filter((name) => name !== (entry ? entry.person : schedule.on_call?.person));
  const [person, setPerson] = useState(
    candidates.includes(responder) ? responder : (candidates[0] ?? people[0] ?? ""),
  );
  const [replaces, setReplaces] = useState("");
  const [timeZone, setTimeZone] = useState(displayZone);
  const [start, setStart] = useState<TimeInput>(entry?.startMs ?? minuteMs);
  const [end, setEnd] = useState<TimeInput>(entry?.endMs ?? minuteMs + DAY_MS);
  const [comment, setComment] = useState("");
  const { range, startError, endError } = checkPeriod(start, end, timeZone, Date.now());
  const json = {
    schedule: schedule.name,
    person,
    replaces: replaces || undefined,
    start: range && toTimeParam(range.startMs),
    end: range && toTimeParam(range.endMs),
    comment: comment.trim() || undefined,
  };
  return (
    <ActionDialog
      title={`Override ${schedule.name}`}
      submitLabel="Add override"
      successMessage="Override added"
      request={(by) => ({ path: OVERRIDES_PATH, method: "POST", json: { ...json, by } })}
    >
      <div className="on-call-fields">
        <SelectField label="Substitute" options={toOptions(people)} value={person} onChange={setPerson} />
        <SelectField
          label="Replaces"
          options={[{ value: "", label: "Anyone, and fills gaps" }, ...toOptions(schedule.people)]}
          value={replaces}
          onChange={setReplaces}
        />
        <TimeField label="Start" timeZone={timeZone} value={start} onChange={setStart} error={startError} />
        <TimeField label="End" timeZone={timeZone} value={end} onChange={setEnd} error={endError} />
        <SelectField
          label="Time zone of the start and end"
          options={timeZoneOptions(displayZone, [schedule])}
          value={timeZone}
          onChange={setTimeZone}
        />
        <TextField label="Comment" placeholder="Optional" value={comment} onChange={setComment} />
      </div>
      {range && <PeriodSummary range={range} timeZones={[timeZone, schedule.time_zone]} />}
    </ActionDialog>
  );
}

function PeriodSummary({
  range,
  timeZones,
}: {
  range: TimeRange;
  timeZones: readonly string[];
}): ReactElement {
  const { startMs, endMs } = range;
  return (
    <div className="code-block">
      <p>Lasts {formatSeconds((endMs - startMs) / 1000)}</p>
      {[...new Set(timeZones)].filter(isTimeZone).map((zone) => (
        <p key={zone} className="secondary">
          {zone}: {formatWithOffset(startMs, zone)} – {formatWithOffset(endMs, zone)}
        </p>
      ))}
    </div>
  );
}

export function DeleteOverrideDialog({ override }: { override: OnCallOverride }): ReactElement {
  return (
    <ActionDialog
      title="Delete the override?"
      submitLabel="Delete"
      successMessage="Override deleted"
      request={(by) => ({
        path: `${OVERRIDES_PATH}/${encodeURIComponent(override.id)}`,
        method: "DELETE",
        params: { by },
      })}
    >
      <p>
        <strong>{override.person}</strong> no longer covers {override.schedule} from{" "}
        <AbsoluteTime time={override.start} /> to <AbsoluteTime time={override.end} />.
      </p>
    </ActionDialog>
  );
}
