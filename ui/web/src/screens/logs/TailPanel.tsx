// New lines as they arrive. The newest is at the top.

import { Pause, Play, Radio, Unplug } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { LogRecord } from "../../api/logs";
import { normalizeWarning } from "../../api/warnings";
import { Button } from "../../components/Button";
import { Link } from "../../components/Link";
import { Panel, RequestMenu } from "../../components/Panel";
import { Badge, EmptyState, Notice } from "../../components/status";
import { capitalize, formatCount, pluralize } from "../../lib/format";
import { formatClock } from "../../lib/time";
import { rangeParams, refresh, useTimeZone } from "../../state/timeRange";
import { currentHref } from "../../state/url";
import { LogTable, LogTableOptions } from "./LogTable";
import type { TailSnapshot } from "./TailBuffer";
import { type TailConnection, tailRequest, useLiveTail } from "./useLiveTail";

interface TailPanelProps {
  query: string;
  onOpen(record: LogRecord): void;
}

export default function TailPanel({ query, onOpen }: TailPanelProps): ReactElement {
  const { snapshot, connection, retryReason } = useLiveTail(query);
  // A paused table keeps showing this snapshot while the tail continues.
  const [paused, setPaused] = useState<TailSnapshot>();
  // Resuming replaces the table, which resets its scroll position and the text selection.
  const [resumeCount, setResumeCount] = useState(0);
  const { records, received } = paused ?? snapshot;
  const pause = (): void => setPaused(paused ?? snapshot);
  function resume(): void {
    setPaused(undefined);
    setResumeCount(resumeCount + 1);
  }
  const count = pluralize(received, "line");
  const actions = (
    <>
      {paused && <Badge tone="accent">{pluralize(snapshot.received - received, "new line")}</Badge>}
      <ConnectionBadge connection={connection} isPaused={paused !== undefined} />
      <Button
        icon={paused ? Play : Pause}
        variant={paused ? "primary" : "default"}
        onPress={paused ? resume : pause}
      >
        {paused ? "Resume" : "Pause"}
      </Button>
      <LogTableOptions query={query} />
      <RequestMenu query={{ request: tailRequest(query), response: undefined }} />
    </>
  );
  const note = records.length < received ? `Newest ${formatCount(records.length)} of ${count}` : count;
  return (
    <Panel title="Live tail" className="fill logs-lines logs-tail" isFlush note={note} actions={actions}>
      {records.length > 0 ? (
        // Text selection starts with a pointer press, so the rows stop before any text is selected.
        <div
          className="query-result"
          onScrollCapture={pause}
          onPointerDownCapture={pause}
          onFocusCapture={pause}
        >
          <LogTable key={resumeCount} records={records} onOpen={onOpen} />
        </div>
      ) : (
        !(connection instanceof Error) && (
          <EmptyState icon={Radio} title="Waiting for log lines">
            Lines that match the query appear here as they arrive.
          </EmptyState>
        )
      )}
      {/* Notices are below the rows, so that they do not move them. */}
      {connection instanceof Error && (
        <Notice tone="error" action={<Button onPress={refresh}>Retry</Button>}>
          {connection.message}
        </Notice>
      )}
      {retryReason && <Notice tone="warning">{capitalize(retryReason)}</Notice>}
      {snapshot.warning && <Notice tone="warning">{capitalize(normalizeWarning(snapshot.warning))}</Notice>}
      {snapshot.dropped && <DroppedNotice {...snapshot.dropped} />}
    </Panel>
  );
}

function ConnectionBadge(props: { connection: TailConnection; isPaused: boolean }): ReactElement {
  const { connection, isPaused } = props;
  if (connection instanceof Error)
    return (
      <Badge tone="error" icon={Unplug}>
        Stopped
      </Badge>
    );
  if (connection === "reconnecting")
    return (
      <Badge tone="warning" icon={Unplug}>
        Reconnecting
      </Badge>
    );
  if (connection === "connecting") return <Badge>Connecting</Badge>;
  return isPaused ? (
    <Badge icon={Pause}>Paused</Badge>
  ) : (
    <Badge tone="ok" icon={Radio}>
      Streaming
    </Badge>
  );
}

function DroppedNotice({ start, end }: { start: string; end: string }): ReactElement {
  const timeZone = useTimeZone();
  const range = { startMs: Date.parse(start), endMs: Date.parse(end) + 1 };
  const link = (
    <Link className="button default" href={() => currentHref({ live: undefined, ...rangeParams(range) })}>
      Show this period
    </Link>
  );
  return (
    <Notice tone="warning" action={link}>
      The tail fell behind and skipped lines between {formatClock(range.startMs, timeZone)} and{" "}
      {formatClock(range.endMs, timeZone)}.
    </Notice>
  );
}
