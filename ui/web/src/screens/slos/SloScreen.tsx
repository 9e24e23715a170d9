// One SLO: its remaining error budget, the budget's history and the burn rates.

import { Pencil, Trash2 } from "lucide-react";
import { type ReactElement, useMemo, useState } from "react";
import type { Slo, SloBurnRate, SloDefinition, SloPoint, SloStatus } from "../../api/generated";
import { useApi } from "../../api/useApi";
import type { ChartSeries } from "../../charts/chartTypes";
import { TimeChart } from "../../charts/TimeChart";
import { Button } from "../../components/Button";
import { ChangeDialog } from "../../components/ChangeDialog";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { type Fact, FactList } from "../../components/FactList";
import { SeverityBadge } from "../../components/FindingList";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { PropertyList } from "../../components/PropertyList";
import { Screen } from "../../components/Screen";
import { Badge, EmptyState, Notice } from "../../components/status";
import type { ColorToken } from "../../lib/colors";
import { capitalize, formatCount, formatNumber, formatOptional } from "../../lib/format";
import { chooseStepMs, HOUR_MS, MINUTE_MS, type TimeRange, toDurationLiteral } from "../../lib/time";
import { queryHref, serviceHref } from "../../state/links";
import { useIsAdmin } from "../../state/session";
import { rangeParams } from "../../state/timeRange";
import { openHref, screenHref, useParam } from "../../state/url";
import { SloForm } from "./SloForm";
import { SloBadge } from "./SloTable";
import {
  describeCoverage,
  describeScope,
  formatBudget,
  formatCompliance,
  sloPath,
  toSloFields,
} from "./slos";

const CHART_HEIGHT = 200;
/** A budget that is overspent many times would flatten the part of its chart in which it ran out. */
const MIN_CHARTED_BUDGET = -1;
const CLIPPED_BUDGET = `cut off at ${formatBudget(MIN_CHARTED_BUDGET)}`;
/** The `$window` of a linked query divides its range into at most this many steps, of at least 5 minutes. */
const LINKED_QUERY_POINTS = 200;

const BURN_RATE_COLUMNS: readonly TableColumn<SloBurnRate>[] = [
  { header: "Severity", width: "56px", render: ({ severity }) => capitalize(severity) },
  {
    header: "Long window",
    width: "minmax(92px, 1fr)",
    isNumeric: true,
    render: (rate) => `${formatBurnRate(rate.long_rate)} in ${rate.long_window}`,
  },
  {
    header: "Short window",
    width: "minmax(92px, 1fr)",
    isNumeric: true,
    render: (rate) => `${formatBurnRate(rate.short_rate)} in ${rate.short_window}`,
  },
  {
    header: "Threshold",
    width: "64px",
    isNumeric: true,
    render: ({ threshold }) => formatBurnRate(threshold),
  },
  {
    header: "State",
    width: "88px",
    render: ({ is_exceeded, severity }) =>
      is_exceeded ? <SeverityBadge severity={severity}>Exceeded</SeverityBadge> : <Badge>Below</Badge>,
  },
];

function formatBurnRate(rate: number): string {
  return `${formatNumber(rate)}×`;
}

function formatChartedBudget(share: number): string {
  return share > MIN_CHARTED_BUDGET ? formatBudget(share) : `≤ ${formatBudget(share)}`;
}

function eventsHref({ language, period }: SloStatus, query: string, range: TimeRange): string {
  const windowMs = chooseStepMs(range, LINKED_QUERY_POINTS, 5 * MINUTE_MS);
  const expanded = language === "promql" ? query.replaceAll("$window", toDurationLiteral(windowMs)) : query;
  return queryHref({ ...period, language, query: expanded }, rangeParams(range));
}

export default function SloScreen(): ReactElement {
  const name = useParam("name");
  // The key discards the previous SLO, so that no action applies to it.
  return <SloLoader key={name} name={name} />;
}

function SloLoader({ name }: { name: string }): ReactElement {
  const query = useApi<Slo>(name ? { path: sloPath(name) } : undefined);
  const slo = query.response?.data;
  const isAdmin = useIsAdmin();
  const toolbar = slo && (
    <>
      <SloBadge slo={slo} />
      <span className="fill secondary truncate">{slo.definition.description}</span>
      {isAdmin && <SloActions slo={slo} />}
    </>
  );
  return (
    <Screen title={name || "SLO"} hasHeading toolbar={toolbar}>
      {!name && <Notice tone="error">This link has no SLO name.</Notice>}
      <QueryResult query={query}>
        {({ definition, status }) => status && <SloDetails definition={definition} status={status} />}
      </QueryResult>
    </Screen>
  );
}

function SloActions({ slo }: { slo: Slo }): ReactElement {
  const [dialog, setDialog] = useState<"edit" | "delete">();
  const close = (): void => setDialog(undefined);
  return (
    <div className="row">
      <Button icon={Pencil} onPress={() => setDialog("edit")}>
        Edit
      </Button>
      <Button icon={Trash2} onPress={() => setDialog("delete")}>
        Delete
      </Button>
      {dialog === "edit" && <SloForm initialFields={toSloFields(slo)} onClose={close} />}
      {dialog === "delete" && (
        <ChangeDialog
          title={`Delete ${slo.name}?`}
          submitLabel="Delete"
          request={{ path: sloPath(slo.name), method: "DELETE" }}
          onSuccess={() => openHref(screenHref("slos"), { replace: true })}
          onClose={close}
        >
          <p>
            This deletes only the definition. If you create it again, its history is computed from the stored
            data.
          </p>
        </ChangeDialog>
      )}
    </div>
  );
}

function sloFacts({ objective, period }: SloDefinition, status: SloStatus): Fact[] {
  const allowed = status.total * (1 - objective / 100);
  const budget = status.compliance === undefined ? undefined : status.budget_remaining;
  return [
    {
      label: "Budget left",
      value: formatOptional(budget, formatBudget),
      detail: describeCoverage(status, period),
    },
    {
      label: "Good events",
      value: formatOptional(status.compliance, formatCompliance),
      detail: `Objective ${objective}%`,
    },
    {
      label: "Bad events",
      value: formatCount(status.bad),
      detail: `The budget allows ${formatCount(Math.floor(allowed + 1e-6))}`,
    },
    { label: "All events", value: formatCount(status.total) },
  ];
}

function SloDetails({ definition, status }: { definition: SloDefinition; status: SloStatus }): ReactElement {
  const { service, namespace, environment } = definition;
  const { period, history } = status;
  const first = history[0];
  const stepMs = first && history[1] ? (history[1].time - first.time) * 1000 : HOUR_MS;
  // The history starts with the first events, which can be much later than the period.
  const startMs = first ? first.time * 1000 - stepMs : period.start * 1000;
  const range = { startMs, endMs: period.end * 1000 };

  const queries = [
    ["Bad events", status.bad_query],
    ["All events", status.total_query],
  ] as const;
  const scope = describeScope(definition);

  return (
    <div className="stack">
      <FactList facts={sloFacts(definition, status)} />
      {first ? (
        <HistoryCharts status={status} range={range} stepMs={stepMs} />
      ) : (
        <EmptyState title="No events in this period" />
      )}
      <div className="columns">
        <Panel title="Burn rates" note="At 1×, the budget lasts exactly one period" isFlush>
          <DataTable
            label="Burn rates"
            columns={BURN_RATE_COLUMNS}
            rows={status.burn_rates}
            rowKey={({ long_window }) => long_window}
            sortParam="sort"
          />
        </Panel>
        <Panel
          title="Queries"
          note={
            service ? (
              <Link href={() => serviceHref({ service, namespace, environment })}>{scope}</Link>
            ) : (
              scope
            )
          }
        >
          <PropertyList
            properties={queries}
            renderValue={(_, query) => <Link href={() => eventsHref(status, query, range)}>{query}</Link>}
          />
        </Panel>
      </div>
    </div>
  );
}

function HistoryCharts({
  status,
  range,
  stepMs,
}: {
  status: SloStatus;
  range: TimeRange;
  stepMs: number;
}): ReactElement {
  const { history } = status;
  const isClipped = history.some((point) => point.budget_remaining < MIN_CHARTED_BUDGET);
  const budgetTitle = isClipped ? `Budget left, ${CLIPPED_BUDGET}` : "Budget left";

  const { budget, events } = useMemo(() => {
    const toSeries = (name: string, color: ColorToken, read: (point: SloPoint) => number): ChartSeries => ({
      name,
      color,
      points: history.map((point) => [point.time * 1000, read(point)]),
    });
    return {
      budget: [
        toSeries(budgetTitle, "--series-0", (point) => Math.max(MIN_CHARTED_BUDGET, point.budget_remaining)),
      ],
      events: [
        toSeries("Bad", "--error", ({ bad }) => bad),
        toSeries("Good", "--neutral-fill", ({ bad, total }) => total - bad),
      ],
    };
  }, [history, budgetTitle]);

  const onRangeSelect = (selected: TimeRange): void =>
    openHref(eventsHref(status, status.bad_query, selected));
  const shared = { range, stepMs, height: CHART_HEIGHT, onRangeSelect };
  return (
    <div className="columns">
      <Panel title={budgetTitle} note="Drag across a chart to see the bad events">
        <TimeChart {...shared} label="Budget left" series={budget} formatValue={formatChartedBudget} />
      </Panel>
      <Panel title="Events" note={`Per ${toDurationLiteral(stepMs)}`}>
        <TimeChart {...shared} label="Events" series={events} kind="bars" hasLegend />
      </Panel>
    </div>
  );
}
