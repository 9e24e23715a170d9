// The firing alerts in the groups of their routes, including the alerts that other systems send.

import { BellOff, CircleCheck, Moon, ShieldOff } from "lucide-react";
import { type ReactElement, useMemo } from "react";
import { ALERTMANAGER_PATH, type AlertGroup, type RoutedAlert } from "../../api/alertmanager";
import { alertName } from "../../api/alerts";
import type { OnCallStatus } from "../../api/generated";
import { useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Badge, EmptyState } from "../../components/status";
import { escapeRegex } from "../../lib/escape";
import { clip, formatCount, labelsKey, pluralize } from "../../lib/format";
import { useParam } from "../../state/url";
import { AlertBadge } from "../alerts/AlertBadge";
import { AlertItem } from "./AlertItem";
import { silenceLabels } from "./dialogs";
import { Item, ItemList, LabelChips } from "./display";
import { ReceiverFilter, SearchFilter } from "./filters";
import { ActionButton } from "./responder";
import { isSuppressed, searchGroups } from "./search";
import { tabHref } from "./tabs";

/** The names of the loaded alerts by fingerprint. */
type AlertNames = ReadonlyMap<string, string>;

export function GroupsTab({ status }: { status: OnCallStatus }): ReactElement {
  const [text, receiver] = [useParam("filter"), useParam("receiver")];
  const query = useApi<AlertGroup[]>({
    path: `${ALERTMANAGER_PATH}/alerts/groups`,
    params: { receiver: escapeRegex(receiver) },
  });
  const loaded = query.response?.data;
  const groups = useMemo(() => searchGroups(loaded ?? [], text), [loaded, text]);
  const names = useMemo(
    () =>
      new Map(
        loaded?.flatMap(({ alerts }) =>
          alerts.map(({ fingerprint, labels }) => [fingerprint, alertName(labels)]),
        ),
      ),
    [loaded],
  );
  return (
    <>
      <div className="on-call-filters row wrap">
        <SearchFilter param="filter" label="Filter by label or annotation" />
        <ReceiverFilter status={status} />
      </div>
      <QueryPanel
        title="Alert groups"
        note={groups.length > 0 && formatCount(groups.length)}
        query={query}
        isFlush
      >
        {() => {
          if (groups.length === 0 && (text || receiver)) return <EmptyState title="No alerts match" />;
          if (groups.length === 0) return <EmptyState icon={CircleCheck} title="No alerts are firing" />;
          return (
            <ItemList items={groups} itemKey={groupKey} initialCount={20}>
              {(group) => <Group group={group} names={names} />}
            </ItemList>
          );
        }}
      </QueryPanel>
    </>
  );
}

/** Two routes can have the same receiver and group labels. */
function groupKey({ receiver, labels, alerts }: AlertGroup): string {
  return JSON.stringify([receiver.name, labelsKey(labels), alerts[0]?.fingerprint]);
}

function Group({
  group: { labels, receiver, alerts },
  names,
}: {
  group: AlertGroup;
  names: AlertNames;
}): ReactElement {
  const suppressed = alerts.filter(isSuppressed).length;
  const hasLabels = Object.keys(labels).length > 0;
  const silence = (
    <ActionButton icon={BellOff} onPress={() => silenceLabels(labels)}>
      Silence group
    </ActionButton>
  );
  return (
    <div className="on-call-group section">
      <Item actions={hasLabels && silence}>
        <div className="row wrap">
          <h3>{receiver.name}</h3>
          <LabelChips labels={labels} />
          <span className="secondary">
            {pluralize(alerts.length, "alert")}
            {suppressed > 0 && `, ${formatCount(suppressed)} suppressed`}
          </span>
        </div>
      </Item>
      <ItemList items={alerts} itemKey={({ fingerprint }) => fingerprint} initialCount={3}>
        {(alert) => (
          <AlertItem
            alert={alert}
            groupLabels={labels}
            badges={<StatusBadges alert={alert} names={names} />}
          />
        )}
      </ItemList>
    </div>
  );
}

function StatusBadges({ alert, names }: { alert: RoutedAlert; names: AlertNames }): ReactElement {
  if (!isSuppressed(alert)) return <AlertBadge state="firing" />;
  const { silencedBy, inhibitedBy, mutedBy = [] } = alert.status;
  const inhibitor = names.get(inhibitedBy[0] ?? "");
  return (
    <>
      {silencedBy.map((id) => (
        <Link key={id} href={() => tabHref("silences", { filter: id })} title="Show the silence">
          <AlertBadge state="silenced" />
        </Link>
      ))}
      {inhibitedBy.length > 0 && (
        <Badge icon={ShieldOff}>Inhibited{inhibitor && ` by ${clip(inhibitor, 60)}`}</Badge>
      )}
      {mutedBy.length > 0 && <Badge icon={Moon}>Muted by {mutedBy.join(", ")}</Badge>}
    </>
  );
}
