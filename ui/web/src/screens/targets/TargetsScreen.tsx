// The scrape pools and their targets.

import { Crosshair, Server } from "lucide-react";
import { type ReactElement, useMemo } from "react";
import type { SetupList } from "../../api/generated";
import { useApi } from "../../api/useApi";
import { Button, CopyButton } from "../../components/Button";
import { SearchInput, SegmentedControl } from "../../components/inputs";
import { Link } from "../../components/Link";
import { Panel, QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState } from "../../components/status";
import { quoteShell } from "../../lib/escape";
import { capitalize, formatCount } from "../../lib/format";
import { useTenant } from "../../state/session";
import { useAutoRefresh } from "../../state/timeRange";
import { screenHref, setParams, useChoiceParam, useParam } from "../../state/url";
import { AddEntryButton } from "../setup/buttons";
import { SCRAPE_JOBS, useSetupList } from "../setup/sections";
import { PoolTable } from "./PoolTable";
import { StoredJobs } from "./StoredJobs";
import { TargetDetails, TargetTable, useSortedTargets } from "./TargetTable";
import { filterTargets, HEALTH_FILTERS, type TargetsData, toPoolRows, toTargetRows } from "./targets";
import "./targets.css";

const ACTIVE_REQUEST = { path: "/api/v1/targets", params: { state: "active" } };
/** Dropped targets can far outnumber the active ones, so they are loaded on demand. */
const DROPPED_REQUEST = { path: "/api/v1/targets", params: { state: "dropped" } };
const FIRST_SCRAPE_POLL_MS = 2000;
const HEALTH_OPTIONS = HEALTH_FILTERS.map((value) => ({ value, label: capitalize(value) }));

export default function TargetsScreen(): ReactElement {
  const [text, pool, targetKey] = [useParam("filter"), useParam("pool"), useParam("target")];
  const health = useChoiceParam("health", HEALTH_FILTERS);
  const showsDropped = health === "dropped";
  const activeQuery = useApi<TargetsData>(ACTIVE_REQUEST);
  const droppedQuery = useApi<TargetsData>(showsDropped ? DROPPED_REQUEST : undefined);
  const query = showsDropped ? droppedQuery : activeQuery;
  const [active, data] = [activeQuery.response?.data, query.response?.data];
  const pools = useMemo(() => (active ? toPoolRows(active) : []), [active]);
  const allRows = useSortedTargets(useMemo(() => (data ? toTargetRows(data) : []), [data]));
  const rows = useMemo(() => filterTargets(allRows, text, health, pool), [allRows, text, health, pool]);
  const selected = allRows.find(({ key }) => key === targetKey);
  const tenant = useTenant();
  const setup = useSetupList(SCRAPE_JOBS).response?.data;
  const stored = setup?.tenant === tenant ? setup : undefined;
  const hasNoPools = active !== undefined && pools.length === 0 && !stored?.entries.length;
  useAutoRefresh(awaitsFirstScrape(stored, active), FIRST_SCRAPE_POLL_MS);
  const count = rows.length < allRows.length ? `${formatCount(rows.length)} of ` : "";
  return (
    <Screen title="Targets">
      {!hasNoPools && (
        <div className="targets-filters row wrap">
          <SearchInput
            label="Filter by URL, label or error"
            value={text}
            onChange={(filter) => setParams({ filter }, { replace: true })}
          />
          <SegmentedControl
            label="Health"
            options={HEALTH_OPTIONS}
            value={health}
            onChange={(value) => setParams({ health: value === "all" ? undefined : value })}
          />
          {pool && <Button onPress={() => setParams({ pool: undefined })}>Show all pools</Button>}
          <span className="fill" />
          <Link className="button default" href={() => screenHref("entities", { kind: "host" })}>
            <Server />
            Show hosts
          </Link>
          {stored && <AddEntryButton section={SCRAPE_JOBS} list={stored} />}
        </div>
      )}
      {stored && stored.entries.length > 0 && <StoredJobs list={stored} />}
      {pools.length > 0 && (
        <Panel title="Scrape pools" note={formatCount(pools.length)} isFlush>
          <PoolTable pools={pools} />
        </Panel>
      )}
      <QueryPanel
        title={showsDropped ? "Dropped targets" : "Active targets"}
        note={allRows.length > 0 && `${count}${formatCount(allRows.length)}`}
        query={query}
        className="fill"
        isFlush
      >
        {() => {
          if (hasNoPools) return <NoPools stored={stored} />;
          if (rows.length > 0) return <TargetTable rows={rows} />;
          if (allRows.length > 0) return <EmptyState title="No targets match" />;
          if (showsDropped) return <EmptyState title="No dropped targets" />;
          return (
            <EmptyState title="No active targets">
              Service discovery found no targets, or relabeling dropped all of them.
            </EmptyState>
          );
        }}
      </QueryPanel>
      {selected && <TargetDetails row={selected} />}
    </Screen>
  );
}

function awaitsFirstScrape(stored: SetupList | undefined, data: TargetsData | undefined): boolean {
  const scraped = data?.activeTargets.filter(({ health }) => health !== "unknown") ?? [];
  const pools = new Set(scraped.map(({ scrapePool }) => scrapePool));
  return stored?.entries.some(({ name, error }) => !error && !pools.has(name)) ?? false;
}

function NoPools({ stored }: { stored: SetupList | undefined }): ReactElement {
  const title = "Nothing is scraped for this tenant";
  const tenant = useTenant().split("|")[0];
  const file = tenant && tenant !== "default" ? quoteShell(`${tenant}@prometheus.yml`) : "prometheus.yml";
  const command = `tricord --scrape-config ${file}`;
  if (stored && !stored.read_only_reason) {
    const button = <AddEntryButton section={SCRAPE_JOBS} list={stored} variant="primary" />;
    return (
      <EmptyState icon={Crosshair} title={title} action={button}>
        To monitor a host, run node_exporter on it and add its address, such as 10.0.0.5:9100. To monitor a
        URL, a port or a certificate, choose a probe as the kind. For service discovery, start Tricord with{" "}
        <code>--scrape-config {file}</code>.
      </EmptyState>
    );
  }

  return (
    <EmptyState
      icon={Crosshair}
      title={title}
      action={
        <div className="targets-example">
          <pre className="code-block">{command}</pre>
          <CopyButton label="Copy command" getText={() => command} />
        </div>
      }
    >
      Pass a Prometheus configuration file to scrape its targets. In a cluster, pass it to the ingesters and
      the proxies.
    </EmptyState>
  );
}
