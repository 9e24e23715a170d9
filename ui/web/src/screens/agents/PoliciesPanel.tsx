// The policies with their rollout progress, and the details of the selected policy.

import { SlidersHorizontal } from "lucide-react";
import { type ReactElement, useState } from "react";
import type { PolicyList, PolicyReport, RolloutState } from "../../api/generated";
import type { ApiQuery } from "../../api/useApi";
import { Age } from "../../components/Age";
import { textColumn } from "../../components/columns";
import { DataTable, type TableColumn, TEN_ROWS_HEIGHT } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { PropertyList } from "../../components/PropertyList";
import { Section } from "../../components/Section";
import { SidePanel } from "../../components/SidePanel";
import { Badge, EmptyState, Notice, ShareBar, type Tone } from "../../components/status";
import { capitalize, formatCount, formatPercent, NO_VALUE } from "../../lib/format";
import { screenHref, setParams, useParam } from "../../state/url";
import { NewPolicyButton, PolicyActions } from "./PolicyActions";
import { describeContent, describeSelector } from "./policies";

const TONES: Record<RolloutState, Tone> = {
  rolling_out: "accent",
  observing: "accent",
  complete: "ok",
  halted: "error",
};

function StateBadge({ policy: { state, spec } }: { policy: PolicyReport }): ReactElement {
  return (
    <Badge tone={TONES[state]}>
      {state === "rolling_out" ? `Rolling out, ${spec.rollout.percent}%` : capitalize(state)}
    </Badge>
  );
}

function RolloutProgress({ policy: { halt, agents, spec } }: { policy: PolicyReport }): ReactElement {
  if (halt)
    return (
      <span className="text-error" title={halt.reason}>
        {capitalize(halt.reason)}
      </span>
    );
  if (!spec.config) return <span className="secondary">Samplers do not report progress</span>;
  if (!agents?.matched) return <span className="secondary">{agents ? "No agents match" : NO_VALUE}</span>;
  const { matched, targeted, applied, failed } = agents;
  return (
    <span className="agents-progress row">
      <ShareBar share={applied / matched} color="--ok" />
      <span className="truncate">
        {formatCount(applied)} of {formatCount(matched)} applied
        {targeted < matched && `, ${formatCount(targeted)} targeted`}
      </span>
      {failed > 0 && <span className="text-error">{formatCount(failed)} failed</span>}
    </span>
  );
}

const COLUMNS: readonly TableColumn<PolicyReport>[] = [
  textColumn("Policy", "minmax(80px, 1fr)", ({ name }) => name),
  { header: "State", width: "128px", render: (policy) => <StateBadge policy={policy} /> },
  { header: "Progress", width: "minmax(96px, 5fr)", render: (policy) => <RolloutProgress policy={policy} /> },
  textColumn("Selector", "minmax(80px, 2fr)", ({ spec }) => describeSelector(spec.selector), {
    isOptional: true,
  }),
  textColumn("Content", "minmax(80px, 1.5fr)", ({ spec }) => describeContent(spec), { isOptional: true }),
  {
    header: "Updated",
    width: "88px",
    render: ({ updated_ms }) => <Age time={updated_ms / 1000} />,
    sortValue: ({ updated_ms }) => updated_ms,
    isNumeric: true,
    isOptional: true,
  },
];

export function PoliciesPanel({ query }: { query: ApiQuery<PolicyList> }): ReactElement {
  const loaded = query.response?.data.policies;
  // A failed refresh must not close the details, because that would discard an open form.
  const [known, setKnown] = useState(loaded);
  if (loaded && loaded !== known) setKnown(loaded);
  const selectedName = useParam("details");
  const selected = known?.find(({ name }) => name === selectedName);
  return (
    <>
      <QueryPanel
        title="Policies"
        note={loaded?.[1] && `${formatCount(loaded.length)}, in order of precedence`}
        actions={<NewPolicyButton policies={known} />}
        query={query}
        isFlush
      >
        {({ policies }) =>
          policies.length > 0 ? (
            <DataTable
              label="Policies"
              columns={COLUMNS}
              rows={policies}
              rowKey={({ name }) => name}
              sortParam="policySort"
              maxHeight={TEN_ROWS_HEIGHT}
              isRowSelected={({ name }) => name === selectedName}
              onRowAction={({ name }) => setParams({ details: name, agent: "" })}
            />
          ) : (
            <EmptyState icon={SlidersHorizontal} title="No policies">
              A policy changes the configuration or the sampling rate of selected agents at run time.
              Administrators can roll it out gradually.
            </EmptyState>
          )
        }
      </QueryPanel>
      {selected && <PolicyDetails key={selected.name} policy={selected} />}
    </>
  );
}

function PolicyDetails({ policy }: { policy: PolicyReport }): ReactElement {
  const { name, halt, revision, previous_revision } = policy;
  const { priority, selector, config, sampling, rollout } = policy.spec;
  const hasAgents = config && (!halt || previous_revision !== null);
  const rates = Object.entries({ "(default)": sampling?.rate ?? 0, ...sampling?.operations });
  return (
    <SidePanel
      label="Policy"
      title={name}
      actions={<StateBadge policy={policy} />}
      onClose={() => setParams({ details: "" })}
    >
      {halt && (
        <Notice tone="error" action={<Age time={halt.time_ms / 1000} />}>
          Revision {revision} halted: {halt.reason}
        </Notice>
      )}
      <PolicyActions policy={policy} />
      <Section
        title="Rollout"
        actions={hasAgents && <Link href={() => screenHref("agents", { policy: name })}>Show agents</Link>}
      >
        {!halt && <RolloutProgress policy={policy} />}
        <PropertyList
          properties={[
            ["Selector", describeSelector(selector)],
            ["Priority", String(priority)],
            ["Revision", String(revision)],
            ["Previous revision", String(previous_revision ?? "none")],
            ["Tolerated failures", String(rollout.max_failures)],
            ["Silence timeout", rollout.silence_timeout],
            ["Observation period", rollout.observation_period],
          ]}
        />
      </Section>
      {sampling && (
        <Section title="Sampling rates">
          <PropertyList properties={rates.map(([operation, rate]) => [operation, formatPercent(rate)])} />
        </Section>
      )}
      {config && (
        <Section
          title="Configuration"
          actions={
            <span className="secondary">
              {config.name} {config.content_type}
            </span>
          }
        >
          <pre className="code-block">{config.body}</pre>
        </Section>
      )}
    </SidePanel>
  );
}
