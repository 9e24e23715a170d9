// The shifts, gaps and overrides of each schedule in the next two weeks.

import { CalendarDays, Globe, Plus, Trash2, TriangleAlert } from "lucide-react";
import type { ReactElement } from "react";
import type { OnCallOverride, OnCallSchedule, OnCallStatus, ScheduleList } from "../../api/generated";
import { ON_CALL_PATH } from "../../api/onCall";
import { useLiveApi } from "../../api/useApi";
import { Select } from "../../components/inputs";
import { Panel, QueryResult } from "../../components/Panel";
import { Section } from "../../components/Section";
import { Badge, EmptyState, Swatch } from "../../components/status";
import { type ColorToken, cssColor, seriesColor } from "../../lib/colors";
import { formatSeconds } from "../../lib/format";
import type { TimeRange } from "../../lib/time";
import { useTimeZone } from "../../state/timeRange";
import { setParams } from "../../state/url";
import { showDialog } from "./dialogs";
import { AbsoluteTime, Item, ItemList } from "./display";
import { formatDay, formatMinute } from "./localTime";
import { DeleteOverrideDialog, OverrideForm, timeZoneOptions } from "./OverrideForm";
import { ActionButton } from "./responder";
import { type ScheduleEntry, toEntries, toTimeRange } from "./schedules";

export const SCHEDULES_REQUEST = { path: `${ON_CALL_PATH}/schedules` };

export function SchedulesTab({ status }: { status: OnCallStatus }): ReactElement {
  const [query, timeZone] = [useLiveApi<ScheduleList>(SCHEDULES_REQUEST), useTimeZone()];
  const people = status.people.map(({ name }) => name);
  return (
    <QueryResult query={query}>
      {({ schedules }) =>
        schedules.length === 0 ? (
          <EmptyState icon={CalendarDays} title="No schedules">
            Define people and schedules in the file of <code>--on-call-config</code>.
          </EmptyState>
        ) : (
          <div className="stack">
            <div className="row">
              <span className="secondary">Show times in</span>
              <Select
                label="Time zone"
                icon={Globe}
                options={timeZoneOptions(timeZone, schedules)}
                value={timeZone}
                onChange={(tz) => setParams({ tz })}
              />
            </div>
            {schedules.map((schedule) => (
              <SchedulePanel key={schedule.name} schedule={schedule} people={people} />
            ))}
          </div>
        )
      }
    </QueryResult>
  );
}

/** Shows who is on call, and until when. */
export function CurrentShift({ schedule: { on_call, shifts } }: { schedule: OnCallSchedule }): ReactElement {
  const until = on_call ? on_call.until : shifts[0]?.start;
  return (
    <p>
      {on_call ? <strong>{on_call.person}</strong> : <strong className="text-warning">No one</strong>} is on
      call
      {until && (
        <>
          {" until "}
          <AbsoluteTime time={until} />
        </>
      )}{" "}
      {on_call?.override_id && <Badge>Override</Badge>}
    </p>
  );
}

function formatPeriod({ startMs, endMs }: TimeRange, timeZone: string): string {
  return `${formatMinute(startMs, timeZone)} – ${formatMinute(endMs, timeZone)}`;
}

function SchedulePanel({
  schedule,
  people,
}: {
  schedule: OnCallSchedule;
  people: readonly string[];
}): ReactElement {
  const [entries, timeZone] = [toEntries(schedule), useTimeZone()];
  const colorOf = (person: string): ColorToken => seriesColor(Math.max(0, people.indexOf(person)));
  const openForm = (entry?: ScheduleEntry): void =>
    showDialog(<OverrideForm schedule={schedule} people={people} entry={entry} />);
  const add = (
    <ActionButton icon={Plus} onPress={() => openForm()}>
      Add override
    </ActionButton>
  );
  return (
    <Panel title={schedule.name} note={`Hands over in ${schedule.time_zone}`} actions={add}>
      <CurrentShift schedule={schedule} />
      <ShiftBar entries={entries} colorOf={colorOf} />
      <div className="on-call-schedule columns">
        <Section title="Next two weeks">
          <ItemList items={entries} itemKey={({ endMs }) => String(endMs)} initialCount={6}>
            {(entry, index) => (
              <div className="row">
                <div className="on-call-shift fill">
                  <span className="row">
                    {entry.person ? (
                      <Swatch color={colorOf(entry.person)} />
                    ) : (
                      <Badge tone="warning" icon={TriangleAlert}>
                        Gap
                      </Badge>
                    )}
                    {entry.person}
                    {entry.isOverride && <Badge>Override</Badge>}
                  </span>
                  <span className="secondary">
                    {/* The server clips the first and the last entry to the two weeks. */}
                    {index === 0 ? "Now" : formatMinute(entry.startMs, timeZone)} –{" "}
                    {formatMinute(entry.endMs, timeZone)}
                    {index === entries.length - 1 && " or later"}
                  </span>
                </div>
                <ActionButton variant="quiet" onPress={() => openForm(entry)}>
                  Cover
                </ActionButton>
              </div>
            )}
          </ItemList>
        </Section>
        <Section title="Overrides">
          {schedule.overrides.length === 0 && <p className="secondary">None</p>}
          <ItemList items={schedule.overrides} itemKey={({ id }) => id} initialCount={6}>
            {(override) => <OverrideItem override={override} />}
          </ItemList>
        </Section>
      </div>
    </Panel>
  );
}

/** Draws the entries to scale. The list below has the same information as text. */
function ShiftBar(props: {
  entries: readonly ScheduleEntry[];
  colorOf(person: string): ColorToken;
}): ReactElement {
  const { entries, colorOf } = props;
  const timeZone = useTimeZone();
  const [startMs, endMs] = [entries[0]?.startMs ?? Date.now(), entries.at(-1)?.endMs ?? Date.now()];
  return (
    <div className="section" aria-hidden>
      <div className="on-call-shift-bar">
        {entries.map(({ person, ...range }) => (
          <span
            key={range.endMs}
            title={`${person ?? "Gap"}: ${formatPeriod(range, timeZone)} (${formatSeconds((range.endMs - range.startMs) / 1000)})`}
            style={{
              flexGrow: (range.endMs - range.startMs) / 1000,
              background: person && cssColor(colorOf(person)),
            }}
          />
        ))}
      </div>
      <div className="on-call-shift-axis secondary">
        <span>Now</span>
        <span>{formatDay((startMs + endMs) / 2, timeZone)}</span>
        <span>{formatDay(endMs, timeZone)}</span>
      </div>
    </div>
  );
}

function OverrideItem({ override }: { override: OnCallOverride }): ReactElement {
  const { person, replaces, comment, created_by } = override;
  const period = formatPeriod(toTimeRange(override), useTimeZone());
  const remove = (
    <ActionButton
      variant="quiet"
      icon={Trash2}
      onPress={() => showDialog(<DeleteOverrideDialog override={override} />)}
    >
      Delete
    </ActionButton>
  );
  return (
    <Item actions={remove}>
      <p>
        <strong>{person}</strong>
        {replaces && ` replaces ${replaces}`}
        {comment && `: ${comment}`}
      </p>
      <p className="secondary">
        {period}
        {created_by && ` · Added by ${created_by}`}
      </p>
    </Item>
  );
}
