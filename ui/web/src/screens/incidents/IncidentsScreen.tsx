// The list of incidents, and the inspection of any time.

import { ScanSearch, X } from "lucide-react";
import { type ReactElement, useMemo, useState } from "react";
import { Form } from "react-aria-components";
import { useIncidents, useInspection } from "../../api/incidents";
import { Button, IconButton } from "../../components/Button";
import { FindingList } from "../../components/FindingList";
import { SegmentedControl, TextField } from "../../components/inputs";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState, Notice } from "../../components/status";
import { formatCount } from "../../lib/format";
import { formatDateTime, parseTime } from "../../lib/time";
import { toTimeParam, useTimeZone } from "../../state/timeRange";
import { setParams, useChoiceParam, useParam } from "../../state/url";
import { IncidentRows } from "./IncidentRows";
import "./incidents.css";

const MAX_INCIDENTS = 200;
const INVALID_TIME = "Enter a time such as now-2h or 2026-05-01 10:00.";
const STATUS_OPTIONS = [
  { value: "all", label: "All" },
  { value: "open", label: "Open" },
  { value: "resolved", label: "Resolved" },
] as const;

export default function IncidentsScreen(): ReactElement {
  const time = useParam("time");
  const timeZone = useTimeZone();
  const timeMs = useMemo(() => parseTime(time, Date.now(), timeZone), [time, timeZone]);
  return (
    <Screen title="Incidents">
      <InspectionForm />
      {time && timeMs === undefined && <Notice tone="error">The time in this link is invalid.</Notice>}
      {timeMs !== undefined && <FindingsPanel timeMs={timeMs} />}
      <IncidentsPanel />
    </Screen>
  );
}

function InspectionForm(): ReactElement {
  const timeZone = useTimeZone();
  const [text, setText] = useState("");
  const parse = (): number | undefined => parseTime(text.trim() || "now", Date.now(), timeZone);
  return (
    <Form
      className="incidents-inspect row"
      onSubmit={(event) => {
        event.preventDefault();
        const seconds = Math.floor((parse() ?? 0) / 1000);
        setParams({ time: toTimeParam(seconds * 1000) });
      }}
    >
      <TextField
        label={`Find problems at a time (${timeZone})`}
        placeholder="now, now-2h or 2026-05-01 10:00"
        value={text}
        onChange={setText}
        validate={() => (parse() === undefined ? INVALID_TIME : undefined)}
      />
      <Button type="submit" icon={ScanSearch}>
        Inspect
      </Button>
    </Form>
  );
}

function FindingsPanel({ timeMs }: { timeMs: number }): ReactElement {
  const query = useInspection(timeMs);
  const timeZone = useTimeZone();
  return (
    <QueryPanel
      title="Findings"
      note={formatDateTime(timeMs, timeZone)}
      actions={
        <IconButton icon={X} label="Close the findings" onPress={() => setParams({ time: undefined })} />
      }
      query={query}
      isFlush
    >
      {({ findings, checked }) =>
        findings.length > 0 ? (
          <FindingList findings={findings} />
        ) : (
          <EmptyState title="No findings at this time">
            {checked.length > 0 ? `Checked: ${checked.join("; ")}.` : "There is no data to inspect."}
          </EmptyState>
        )
      }
    </QueryPanel>
  );
}

function IncidentsPanel(): ReactElement {
  const status = useChoiceParam("status", ["all", "open", "resolved"]);
  const filter = status === "all" ? "" : status;
  const query = useIncidents({ status: filter, limit: MAX_INCIDENTS });
  const count = query.response?.data.incidents.length ?? 0;
  return (
    <QueryPanel
      title="Incidents"
      note={count > 0 && `${count === MAX_INCIDENTS ? "First " : ""}${formatCount(count)}`}
      actions={
        <SegmentedControl
          label="Status"
          options={STATUS_OPTIONS}
          value={status}
          onChange={(value) => setParams({ status: value })}
        />
      }
      query={query}
      isFlush
    >
      {(list) => (
        <>
          <IncidentRows {...list} />
          {count === 0 && (
            <EmptyState title={`No ${filter} incidents`}>
              Inspection opens an incident for each problem that it finds. It needs no rules.
            </EmptyState>
          )}
        </>
      )}
    </QueryPanel>
  );
}
