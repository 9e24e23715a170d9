// The data that ingesters rejected recently, by reason, with the latest error and the remedy.

import { CircleCheck } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type { RejectedData, TenantUsage } from "../../api/generated";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Badge, EmptyState } from "../../components/status";
import { pluralize } from "../../lib/format";
import { formatClock } from "../../lib/time";
import { useTenant } from "../../state/session";
import { useTimeZone } from "../../state/timeRange";
import { screenHref, setParams } from "../../state/url";
import { numberColumn } from "./columns";
import { countRejected, useUsage } from "./usage";

const RATE_REMEDY = (
  <>
    Clients retry these writes, but lose data once their queues are full. Send less, or raise the limit with{" "}
    <code>tricord tenant limits</code> and <code>--rate</code>, <code>--span-rate</code>,{" "}
    <code>--log-rate</code> or <code>--profile-rate</code>.
  </>
);

/** The unit of the reasons that count undecoded data. */
const UNDECODED_NOUNS = new Map([
  ["requests over the rate", "request"],
  ["kafka", "message"],
]);

const REASONS = new Map<string, { title: string; remedy: ReactNode }>(
  Object.entries({
    series: {
      title: "Series limit reached",
      remedy: (
        <>
          Existing series still accept samples. Drop the{" "}
          <Link href={() => screenHref("status", { tab: "cardinality" })}>labels with the most values</Link>,
          or raise the limit with <code>tricord tenant limits</code> and <code>--max-series</code>.
        </>
      ),
    },
    labels: {
      title: "Label limit exceeded",
      remedy: (
        <>
          Drop or shorten the labels in the client, or raise the limit with <code>tricord tenant limits</code>{" "}
          and <code>--max-labels</code>, <code>--max-label-name-bytes</code> or{" "}
          <code>--max-label-value-bytes</code>.
        </>
      ),
    },
    rate: { title: "Rate limit exceeded", remedy: RATE_REMEDY },
    "requests over the rate": { title: "Requests over the rate limit", remedy: RATE_REMEDY },
    time: {
      title: "Timestamp out of range",
      remedy:
        "Check the client's clock and the unit of its timestamps. They must be within the retention period, and at most 10 minutes in the future.",
    },
    invalid: {
      title: "Invalid data",
      remedy: "Correct the data in the client. Sending it again does not help.",
    },
    kafka: {
      title: "Invalid Kafka messages",
      remedy: (
        <>
          The messages were skipped. Correct the producer, or the topic's signal and encoding in{" "}
          <code>--kafka-config</code>.
        </>
      ),
    },
  }),
);

function reasonTitle({ reason }: RejectedData): string {
  return REASONS.get(reason)?.title ?? reason;
}

const TENANT_COLUMNS: readonly TableColumn<TenantUsage>[] = [
  textColumn("Tenant", "minmax(120px, 1fr)", ({ tenant }) => tenant),
  textColumn("Reasons", "minmax(120px, 4fr)", ({ rejected }) => rejected.map(reasonTitle).join(", ")),
  numberColumn("Rejected", countRejected),
];

export function RejectedTab(): ReactElement {
  const tenant = useTenant();
  const { selected, all } = useUsage();
  const others = (all.response?.data.tenants ?? [])
    .filter((usage) => usage.tenant !== tenant && usage.rejected.length > 0)
    .sort((a, b) => countRejected(b) - countRejected(a));
  return (
    <>
      <QueryPanel title={`Rejected data of ${tenant}`} note="Last five minutes" query={selected} isFlush>
        {({ rejected }) =>
          rejected.length === 0 ? (
            <EmptyState icon={CircleCheck} title="No data was rejected">
              Samples, spans, log records and profiles appear here if they exceed a limit or are invalid.
              Requests that cannot be decoded are not counted.
            </EmptyState>
          ) : (
            <ul aria-label="Reasons">
              {rejected
                .toSorted((a, b) => b.items - a.items)
                .map((rejection) => (
                  <RejectionItem key={rejection.reason} rejection={rejection} />
                ))}
            </ul>
          )
        }
      </QueryPanel>
      {(others.length > 0 || all.error) && (
        <QueryPanel title="Other tenants with rejected data" query={all} isFlush>
          {() => (
            <DataTable
              label="Other tenants"
              columns={TENANT_COLUMNS}
              rows={others}
              rowKey={(usage) => usage.tenant}
              sortParam="sort"
              onRowAction={(usage) => setParams({ tenant: usage.tenant, env: undefined })}
            />
          )}
        </QueryPanel>
      )}
    </>
  );
}

/** Describes the counts by signal. Their sum can be less than the total. */
function describeCounts({ reason, items, samples, spans, log_records, profiles }: RejectedData): string[] {
  const otherNoun = UNDECODED_NOUNS.get(reason) ?? "item";
  const counts = {
    sample: samples,
    span: spans,
    "log record": log_records,
    profile: profiles,
    [otherNoun]: items - samples - spans - log_records - profiles,
  };
  return Object.entries(counts).flatMap(([noun, count]) => (count > 0 ? pluralize(count, noun) : []));
}

function RejectionItem({ rejection }: { rejection: RejectedData }): ReactElement {
  const { reason, message, message_time_ms: timeMs } = rejection;
  const timeZone = useTimeZone();
  return (
    <li className="status-rejection">
      <div>
        <h3>{reasonTitle(rejection)}</h3>
        <div className="row wrap">
          {describeCounts(rejection).map((text) => (
            <Badge key={text} tone="error">
              {text}
            </Badge>
          ))}
        </div>
      </div>
      <div>
        <div className="secondary">
          Latest error{timeMs !== null && ` at ${formatClock(timeMs, timeZone)}`}
        </div>
        {message === null ? "Unknown" : <code>{message}</code>}
      </div>
      <div>
        <div className="secondary">What to do</div>
        <p>{REASONS.get(reason)?.remedy ?? "See the error message."}</p>
      </div>
    </li>
  );
}
