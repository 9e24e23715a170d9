// The usage of tenants against their limits.

import type { ReactElement, ReactNode } from "react";
import type { TenantUsage, TenantUsageList } from "../../api/generated";
import type { ApiQuery } from "../../api/useApi";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { Panel, QueryPanel } from "../../components/Panel";
import { EmptyState } from "../../components/status";
import {
  formatBytes,
  formatCount,
  formatNumber,
  formatOptional,
  formatRate,
  formatSeconds,
  NO_VALUE,
  pluralize,
  type ValueFormatter,
} from "../../lib/format";
import { useTenant } from "../../state/session";
import { screenHref, setParams } from "../../state/url";
import { numberColumn, RatioCell } from "./columns";
import { countRejected, useUsage } from "./usage";

interface Quota {
  name: string;
  used: number;
  /** 0 means unlimited, and undefined means that the server did not report the limit. */
  limit: number | undefined;
  format: ValueFormatter;
}

function listQuotas({ series, rates, limits }: TenantUsage): Quota[] {
  return [
    { name: "Active series", used: series, limit: limits.max_series, format: formatCount },
    { name: "All signals", used: rates.items, limit: limits.rate, format: formatRate },
    { name: "Spans", used: rates.spans, limit: limits.span_rate, format: formatRate },
    { name: "Log records", used: rates.log_records, limit: limits.log_rate, format: formatRate },
    { name: "Profiles", used: rates.profiles, limit: limits.profile_rate, format: formatRate },
  ];
}

/** Returns the largest used fraction of the quotas, or undefined if none has a limit. */
function highestRatio(quotas: readonly Quota[]): number | undefined {
  const ratios = quotas.flatMap(({ used, limit }) => (limit ? used / limit : []));
  return ratios.length > 0 ? Math.max(...ratios) : undefined;
}

function renderHighestRatio(quotas: readonly Quota[]): ReactNode {
  const ratio = highestRatio(quotas);
  if (ratio !== undefined) return <RatioCell ratio={ratio} isLimit />;

  const isUnlimited = quotas.every(({ limit }) => limit === 0);
  return <span className="secondary">{isUnlimited ? "No limit" : NO_VALUE}</span>;
}

function formatRetention({ retention }: TenantUsage): string {
  return retention.period_ms === null ? "Forever" : formatSeconds(retention.period_ms / 1000);
}

const TENANT_COLUMNS: readonly TableColumn<TenantUsage>[] = [
  textColumn("Tenant", "minmax(120px, 1fr)", ({ tenant }) => tenant),
  {
    header: "Highest use of a limit",
    width: "minmax(140px, 240px)",
    sortValue: (usage) => highestRatio(listQuotas(usage)),
    render: (usage) => renderHighestRatio(listQuotas(usage)),
  },
  ...[
    numberColumn<TenantUsage>("Active series", ({ series }) => series),
    numberColumn<TenantUsage>("Samples", ({ rates }) => rates.samples, formatRate),
    numberColumn<TenantUsage>("Spans", ({ rates }) => rates.spans, formatRate),
    numberColumn<TenantUsage>("Log records", ({ rates }) => rates.log_records, formatRate),
    numberColumn<TenantUsage>("Profiles", ({ rates }) => rates.profiles, formatRate),
    { ...numberColumn("Rejected", countRejected), render: renderRejected },
    {
      ...numberColumn<TenantUsage>("Retention", ({ retention }) => retention.period_ms ?? Number.MAX_VALUE),
      render: formatRetention,
    },
  ].map((column) => ({ ...column, width: "104px" })),
];

function renderRejected(usage: TenantUsage): ReactNode {
  const count = countRejected(usage);
  const href = (): string => screenHref("status", { tab: "rejected", tenant: usage.tenant });
  return count === 0 ? "0" : <Link href={href}>{formatCount(count)}</Link>;
}

export function TenantsTab(): ReactElement {
  const { selected, all } = useUsage();
  const usage = selected.response?.data;
  return (
    <>
      <QueryPanel
        title={`Usage of ${useTenant()}`}
        note="Rates are averages of the last one to two minutes"
        query={selected}
        skeletonHeight={72}
      >
        {(usage) => (
          <dl className="status-quotas">
            {listQuotas(usage).map((quota) => (
              <div key={quota.name}>
                <dt className="secondary truncate">{quota.name}</dt>
                <dd>
                  <strong>{quota.format(quota.used)}</strong>
                  {quota.limit !== undefined && quota.limit > 0 && (
                    <span className="secondary"> of {quota.format(quota.limit)}</span>
                  )}
                </dd>
                <dd>{renderHighestRatio([quota])}</dd>
              </div>
            ))}
          </dl>
        )}
      </QueryPanel>
      {usage && <LimitPanels usage={usage} />}
      {all.request && <AllTenants query={all} />}
    </>
  );
}

function LimitPanels({ usage }: { usage: TenantUsage }): ReactElement {
  const { limits, retention } = usage;
  const panels = {
    Retention: { Period: formatRetention(usage), Class: retention.class },
    "Ingestion limits": {
      "Burst size":
        limits.rate === 0 ? "No limit" : formatOptional(limits.burst, (burst) => pluralize(burst, "item")),
      "Labels per series": formatOptional(limits.max_labels, formatCount),
      "Label name length": formatOptional(limits.max_label_name_bytes, formatBytes),
      "Label value length": formatOptional(limits.max_label_value_bytes, formatBytes),
    },
    "Query limits": {
      "Concurrent queries": formatOptional(limits.max_concurrent_queries, formatCount),
      "Samples per query": formatOptional(limits.max_query_samples, formatNumber),
      "Response size per data node": formatOptional(limits.max_query_bytes, formatBytes),
      Timeout: formatOptional(limits.max_query_ms, (timeoutMs) => formatSeconds(timeoutMs / 1000)),
    },
  };
  return (
    <div className="columns">
      {Object.entries(panels).map(([title, values]) => (
        <Panel key={title} title={title}>
          <dl className="status-limits">
            {Object.entries(values).map(([name, value]) => (
              <div key={name} className="row">
                <dt className="fill">{name}</dt>
                <dd className="numeric">{value}</dd>
              </div>
            ))}
          </dl>
        </Panel>
      ))}
    </div>
  );
}

function AllTenants({ query }: { query: ApiQuery<TenantUsageList> }): ReactElement {
  const selected = useTenant();
  const ratio = (usage: TenantUsage): number => highestRatio(listQuotas(usage)) ?? 0;
  return (
    <QueryPanel
      title="All tenants"
      note="With data, recent activity or their own limits"
      query={query}
      className="fill"
      isFlush
    >
      {({ tenants }) =>
        tenants.length === 0 ? (
          <EmptyState title="No tenant has data" />
        ) : (
          <DataTable
            label="Tenants"
            columns={TENANT_COLUMNS}
            rows={tenants.toSorted((a, b) => ratio(b) - ratio(a) || b.series - a.series)}
            rowKey={({ tenant }) => tenant}
            sortParam="sort"
            isRowSelected={({ tenant }) => tenant === selected}
            onRowAction={({ tenant }) => setParams({ tenant, env: undefined })}
          />
        )
      }
    </QueryPanel>
  );
}
