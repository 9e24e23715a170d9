// The table of targets, and the details of the selected target.

import { type ReactElement, useMemo } from "react";
import { Age } from "../../components/Age";
import { textColumn } from "../../components/columns";
import { DataTable, sortRows, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { PropertyList } from "../../components/PropertyList";
import { Section } from "../../components/Section";
import { SidePanel } from "../../components/SidePanel";
import { Badge, Notice, type Tone } from "../../components/status";
import { capitalize, clip, formatCount, formatOptional, formatSeconds, NO_VALUE } from "../../lib/format";
import { screenHref, setParams, useParam } from "../../state/url";
import { type ActiveTarget, labelPairs, type TargetHealth, type TargetRow, upQuery } from "./targets";

const MAX_CELL_LENGTH = 300;
const SORT_PARAM = "sort";
const TONES: Record<TargetHealth, Tone> = { up: "ok", down: "error", unknown: "neutral", dropped: "neutral" };

function HealthBadge({ health }: { health: TargetHealth }): ReactElement {
  return <Badge tone={TONES[health]}>{capitalize(health)}</Badge>;
}

/** Returns the target if it has been scraped at least once. */
function scraped({ active }: TargetRow): ActiveTarget | undefined {
  return active?.health === "unknown" ? undefined : active;
}

function lastScrapeTime(row: TargetRow): number | undefined {
  const target = scraped(row);
  return target && Date.parse(target.lastScrape) / 1000;
}

function LabelsOrError({ row: { active, discoveredLabels } }: { row: TargetRow }): ReactElement {
  const text = active?.lastError || labelPairs(active?.labels ?? discoveredLabels).join(" ");
  return (
    <span className={active?.lastError ? "text-error" : "secondary mono"}>{clip(text, MAX_CELL_LENGTH)}</span>
  );
}

const DROPPED_COLUMNS: readonly TableColumn<TargetRow>[] = [
  textColumn("Address", "minmax(96px, 1fr)", ({ endpoint }) => endpoint),
  textColumn("Pool", "minmax(80px, 1fr)", ({ scrapePool }) => scrapePool, { isOptional: true }),
  { header: "Discovered labels", width: "minmax(96px, 4fr)", render: (row) => <LabelsOrError row={row} /> },
];

const ACTIVE_COLUMNS: readonly TableColumn<TargetRow>[] = [
  { header: "Health", width: "84px", render: ({ health }) => <HealthBadge health={health} /> },
  textColumn("Endpoint", "minmax(96px, 3fr)", ({ endpoint }) => endpoint),
  textColumn("Pool", "minmax(64px, 1fr)", ({ scrapePool }) => scrapePool, { isOptional: true }),
  { header: "Labels or error", width: "minmax(96px, 4fr)", render: (row) => <LabelsOrError row={row} /> },
  {
    header: "Scraped",
    width: "80px",
    render: (row) => {
      const time = lastScrapeTime(row);
      return time === undefined ? NO_VALUE : <Age time={time} />;
    },
    sortValue: lastScrapeTime,
    isNumeric: true,
    isOptional: true,
  },
  {
    header: "Duration",
    width: "72px",
    render: (row) => formatOptional(scraped(row)?.lastScrapeDuration, formatSeconds),
    sortValue: (row) => scraped(row)?.lastScrapeDuration,
    isNumeric: true,
    isOptional: true,
  },
  {
    header: "Samples",
    width: "72px",
    render: (row) => formatOptional(scraped(row)?.lastSamplesScraped, formatCount),
    sortValue: (row) => scraped(row)?.lastSamplesScraped,
    isNumeric: true,
    isOptional: true,
  },
  textColumn("Scraper", "minmax(64px, 1.5fr)", ({ active }) => active?.scraper, { isOptional: true }),
];

function columnsFor(rows: readonly TargetRow[]): readonly TableColumn<TargetRow>[] {
  return rows[0]?.active ? ACTIVE_COLUMNS : DROPPED_COLUMNS;
}

/** Sorts the targets before they are filtered. The table then sorts in linear time after each keystroke. */
export function useSortedTargets(rows: readonly TargetRow[]): readonly TargetRow[] {
  const sort = useParam(SORT_PARAM);
  return useMemo(() => sortRows(rows, columnsFor(rows), sort), [rows, sort]);
}

/** Shows either active or dropped targets. */
export function TargetTable({ rows }: { rows: readonly TargetRow[] }): ReactElement {
  const selectedKey = useParam("target");
  return (
    <DataTable
      label="Targets"
      columns={columnsFor(rows)}
      rows={rows}
      rowKey={({ key }) => key}
      sortParam={SORT_PARAM}
      isRowSelected={({ key }) => key === selectedKey}
      onRowAction={({ key }) => setParams({ target: key })}
    />
  );
}

export function TargetDetails({ row }: { row: TargetRow }): ReactElement {
  const { active, discoveredLabels, endpoint, health, scrapePool } = row;
  return (
    <SidePanel
      label="Target"
      title={endpoint}
      actions={<HealthBadge health={health} />}
      onClose={() => setParams({ target: undefined })}
    >
      {active?.lastError && <Notice tone="error">{active.lastError}</Notice>}
      {active ? (
        <>
          <Section title="Scrape">
            <PropertyList
              properties={Object.entries({
                url: endpoint,
                pool: scrapePool,
                interval: active.scrapeInterval,
                timeout: active.scrapeTimeout,
                scraper: active.scraper,
              })}
            />
          </Section>
          <Section
            title="Labels"
            actions={<Link href={() => screenHref("metrics", { q: upQuery(active.labels) })}>Query up</Link>}
          >
            <PropertyList properties={Object.entries(active.labels)} />
          </Section>
        </>
      ) : (
        <Notice>
          The <code>relabel_configs</code> of {scrapePool} drop this target.
        </Notice>
      )}
      <Section title="Discovered labels">
        <PropertyList properties={Object.entries(discoveredLabels)} />
      </Section>
    </SidePanel>
  );
}
