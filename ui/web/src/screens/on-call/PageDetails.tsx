// The side panel of a page, with its alerts and its timeline.

import { type ReactElement, useState } from "react";
import type { OnCallHistory, OnCallPage } from "../../api/generated";
import { HISTORY_PATH, pagePath } from "../../api/onCall";
import { useLiveApi } from "../../api/useApi";
import { QueryResult } from "../../components/Panel";
import { Section } from "../../components/Section";
import { SidePanel } from "../../components/SidePanel";
import { Badge } from "../../components/status";
import { clip, formatCount, labelsKey } from "../../lib/format";
import { DAY_MS, formatDateTime, MINUTE_MS } from "../../lib/time";
import { useTimeZone } from "../../state/timeRange";
import { setParams } from "../../state/url";
import { AlertBadge, SilencedBadge } from "../alerts/AlertBadge";
import { AlertItem } from "./AlertItem";
import { ItemList } from "./display";
import { describeEvent, eventLabel, eventTone } from "./events";
import { PageActions } from "./PageActions";
import { PageSummary } from "./PageSummary";
import { PermissionNotice } from "./responder";

const MAX_EVENTS = 200;
const FALLBACK_PERIOD_MS = 30 * DAY_MS;
const MAX_TEXT_LENGTH = 1000;

export function PageDetails({ id }: { id: string }): ReactElement {
  const query = useLiveApi<OnCallPage>({ path: pagePath(id) });
  const page = query.response?.data;
  return (
    <SidePanel label="Page" onClose={() => setParams({ page: undefined })}>
      <div className="on-call on-call-details stack">
        <QueryResult query={query}>{(loaded) => <PageContent page={loaded} />}</QueryResult>
        {/* The history outlives a resolved page, so an old link still shows the timeline. */}
        {(page || query.error) && <Timeline id={id} openedAt={page?.opened_at} />}
      </div>
    </SidePanel>
  );
}

function PageContent({ page }: { page: OnCallPage }): ReactElement {
  const { alerts = [], alert_count } = page;
  const count = (
    <span className="secondary">{`${formatCount(alerts.length)} of ${formatCount(alert_count)}`}</span>
  );
  return (
    <div className="stack">
      <div className="section">
        <PageSummary page={page} title={clip(page.title, MAX_TEXT_LENGTH)} />
      </div>
      <PermissionNotice />
      <PageActions page={page} />
      {page.source === "webhook" && page.state !== "resolved" && (
        <p className="secondary">
          Tricord's silences do not apply to this page. Silence its alerts in the Alertmanager that sent them.
        </p>
      )}
      {alerts.length > 0 && (
        <Section title="Alerts" actions={alerts.length < alert_count && count}>
          <ItemList items={alerts} itemKey={({ labels }) => labelsKey(labels)} initialCount={5}>
            {(alert) => (
              <AlertItem
                alert={{ ...alert, startsAt: alert.starts_at, generatorURL: alert.generator_url }}
                badges={
                  <>
                    <AlertBadge state={alert.status} />
                    {alert.status === "firing" && <SilencedBadge labels={alert.labels} />}
                  </>
                }
                canSilence={page.source === "group"}
                startsExpanded={alerts.length === 1}
              />
            )}
          </ItemList>
        </Section>
      )}
    </div>
  );
}

/** @param openedAt Undefined if the server no longer has the page. */
function Timeline({ id, openedAt }: { id: string; openedAt: string | undefined }): ReactElement {
  const timeZone = useTimeZone();
  const [fallbackStartMs] = useState(() => Date.now() - FALLBACK_PERIOD_MS);
  const startMs = openedAt ? Date.parse(openedAt) - MINUTE_MS : fallbackStartMs;
  const query = useLiveApi<OnCallHistory>({
    path: HISTORY_PATH,
    params: { page: id, start: Math.floor(startMs / 1000), limit: MAX_EVENTS },
  });
  const isTruncated = query.response?.data.events.length === MAX_EVENTS;
  const note = `${isTruncated ? `Newest ${MAX_EVENTS} events` : "Newest first"}, in ${timeZone}`;
  return (
    <Section title="Timeline" actions={<span className="secondary">{note}</span>}>
      <QueryResult query={query} skeletonHeight={60}>
        {({ events }) =>
          events.length === 0 ? (
            <p className="secondary">The history has no events for this page.</p>
          ) : (
            <ItemList items={events} itemKey={(event) => event.id}>
              {(event) => (
                <>
                  <div className="row">
                    <Badge tone={eventTone(event)}>{eventLabel(event)}</Badge>
                    <time className="fill secondary numeric">
                      {formatDateTime(Date.parse(event.time), timeZone)}
                    </time>
                  </div>
                  <p>{clip(describeEvent(event), MAX_TEXT_LENGTH)}</p>
                </>
              )}
            </ItemList>
          )
        }
      </QueryResult>
    </Section>
  );
}
