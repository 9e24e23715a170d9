// The list of silences, and the dialogs that extend and expire one.

import { BellOff, BellRing, Clock, Plus, RotateCcw } from "lucide-react";
import { type ReactElement, useMemo, useState } from "react";
import { ALERTMANAGER_PATH, type Silence } from "../../api/alertmanager";
import { useApi } from "../../api/useApi";
import { QueryPanel } from "../../components/Panel";
import { Badge, EmptyState } from "../../components/status";
import { clip, formatCount } from "../../lib/format";
import { toTimeParam } from "../../state/timeRange";
import { useParam } from "../../state/url";
import { openSilenceForm, showDialog } from "./dialogs";
import { AbsoluteTime, Item, ItemList, MatcherChips, RelativeTime } from "./display";
import { DurationField } from "./fields";
import { SearchFilter } from "./filters";
import { parseDurationInput } from "./localTime";
import { formatMatchers } from "./matchers";
import { ActionButton, ActionDialog } from "./responder";
import { SILENCE_DURATIONS } from "./SilenceForm";
import { searchSilences } from "./search";

const SILENCES_PATH = `${ALERTMANAGER_PATH}/silences`;
const MAX_COMMENT_LENGTH = 1000;
const BADGES = {
  active: { tone: "accent", icon: BellOff, children: "Active" },
  pending: { tone: "warning", icon: Clock, children: "Pending" },
  expired: { children: "Expired" },
} as const;

export function SilencesTab(): ReactElement {
  const [text, query] = [useParam("filter"), useApi<Silence[]>({ path: SILENCES_PATH })];
  const loaded = query.response?.data;
  const silences = useMemo(() => searchSilences(loaded ?? [], text), [loaded, text]);
  const activeCount = silences.filter(({ status }) => status.state === "active").length;
  return (
    <>
      <div className="on-call-filters row wrap">
        <SearchFilter param="filter" label="Filter by matcher, comment or author" />
        <ActionButton variant="primary" icon={Plus} onPress={() => openSilenceForm("{}")}>
          New silence
        </ActionButton>
      </div>
      <QueryPanel
        title="Silences"
        note={silences.length > 0 && `${formatCount(activeCount)} active`}
        query={query}
        isFlush
      >
        {() => {
          if (silences.length === 0 && text) return <EmptyState title="No silences match" />;
          if (silences.length === 0) {
            return (
              <EmptyState icon={BellOff} title="No silences">
                A silence stops the notifications of matching alerts for a limited time.
              </EmptyState>
            );
          }
          return (
            <ItemList items={silences} itemKey={({ id }) => id}>
              {(silence) => <SilenceItem silence={silence} />}
            </ItemList>
          );
        }}
      </QueryPanel>
    </>
  );
}

function SilenceItem({ silence }: { silence: Silence }): ReactElement {
  const { matchers, comment, startsAt, endsAt, status } = silence;
  const isExpired = status.state === "expired";
  const actions = isExpired ? (
    <ActionButton icon={RotateCcw} onPress={() => openSilenceForm(formatMatchers(matchers), comment)}>
      Recreate
    </ActionButton>
  ) : (
    <>
      <ActionButton icon={Clock} onPress={() => showDialog(<ExtendDialog silence={silence} />)}>
        Extend
      </ActionButton>
      <ActionButton icon={BellRing} onPress={() => showDialog(<ExpireDialog silence={silence} />)}>
        Expire
      </ActionButton>
    </>
  );
  return (
    <Item actions={actions}>
      <div className="row wrap">
        <Badge {...BADGES[status.state]} />
        <MatcherChips matchers={matchers} />
      </div>
      <p>{clip(comment, MAX_COMMENT_LENGTH)}</p>
      <p className="secondary">
        {status.state === "pending" && (
          <>
            Starts <AbsoluteTime time={startsAt} />
            {" · "}
          </>
        )}
        {isExpired ? "Ended" : "Ends"} <AbsoluteTime time={endsAt} /> (
        <RelativeTime time={endsAt} isDeadline={!isExpired} />) · Created by{" "}
        {clip(silence.createdBy, MAX_COMMENT_LENGTH)}
      </p>
    </Item>
  );
}

function ExtendDialog({ silence }: { silence: Silence }): ReactElement {
  const [duration, setDuration] = useState("2h");
  const { id, matchers, startsAt, createdBy, comment } = silence;
  const endsAt = toTimeParam(
    Math.max(Date.now(), Date.parse(silence.endsAt)) + (parseDurationInput(duration) ?? 0),
  );
  return (
    <ActionDialog
      title="Extend the silence"
      submitLabel="Extend"
      successMessage="Silence extended"
      request={(by) => ({
        path: SILENCES_PATH,
        method: "POST",
        params: { by },
        json: { id, matchers, startsAt, endsAt, createdBy, comment },
      })}
    >
      <MatcherChips matchers={matchers} />
      <DurationField label="Extend by" presets={SILENCE_DURATIONS} value={duration} onChange={setDuration} />
      <p className="secondary">
        Ends <AbsoluteTime time={endsAt} />
      </p>
    </ActionDialog>
  );
}

function ExpireDialog({ silence: { id, matchers } }: { silence: Silence }): ReactElement {
  return (
    <ActionDialog
      title="Expire the silence?"
      submitLabel="Expire"
      successMessage="Silence expired"
      request={(by) => ({
        path: `${ALERTMANAGER_PATH}/silence/${encodeURIComponent(id)}`,
        method: "DELETE",
        params: { by },
      })}
    >
      <MatcherChips matchers={matchers} />
      <p>Matching alerts that still fire will notify their receivers again.</p>
    </ActionDialog>
  );
}
