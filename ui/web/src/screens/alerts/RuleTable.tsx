// The table of rules, and the details of the selected rule.

import { CircleAlert } from "lucide-react";
import { type ReactElement, useMemo } from "react";
import { LANGUAGE_SCREENS } from "../../api/series";
import { textColumn } from "../../components/columns";
import { DataTable, sortRows, type TableColumn } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { PropertyList } from "../../components/PropertyList";
import { Section } from "../../components/Section";
import { SidePanel } from "../../components/SidePanel";
import { Badge, Notice } from "../../components/status";
import { clip, formatOptional, formatSeconds } from "../../lib/format";
import { lazyComponent } from "../../lib/lazyComponent";
import { formatElapsed } from "../../lib/time";
import { useIsAdmin } from "../../state/session";
import { screenHref, setParams, useParam } from "../../state/url";
import { AlertBadge } from "./AlertBadge";
import type { RuleRow } from "./filter";

const RuleActions = lazyComponent(() => import("./RuleActions"));

const MAX_CELL_LENGTH = 300;
const SORT_PARAM = "ruleSort";

function expressionHref({ type, language = "promql", query }: RuleRow): string {
  return screenHref(LANGUAGE_SCREENS[type === "sql" ? type : language], { q: query });
}

/** Returns undefined for a rule that has never been evaluated, whose timestamp is in the year 1. */
function evaluationAgeMs({ lastEvaluation }: RuleRow): number | undefined {
  const timeMs = Date.parse(lastEvaluation);
  return timeMs > 0 ? Date.now() - timeMs : undefined;
}

function RuleState({ rule: { health, state } }: { rule: RuleRow }): ReactElement {
  if (health === "err") {
    return (
      <Badge tone="error" icon={CircleAlert}>
        Error
      </Badge>
    );
  }
  if (state === "firing" || state === "pending") return <AlertBadge state={state} />;
  return <Badge>{health === "ok" ? "OK" : "Unknown"}</Badge>;
}

const COLUMNS: readonly TableColumn<RuleRow>[] = [
  { header: "State", width: "84px", render: (rule) => <RuleState rule={rule} /> },
  textColumn("Rule", "minmax(96px, 2fr)", ({ name }) => name),
  {
    header: "Expression or error",
    width: "minmax(96px, 4fr)",
    render: (rule) =>
      rule.lastError ? (
        <span className="text-error">{clip(rule.lastError, MAX_CELL_LENGTH)}</span>
      ) : (
        <Link className="alerts-expression mono" href={() => expressionHref(rule)} tabIndex={-1}>
          {clip(rule.query, MAX_CELL_LENGTH)}
        </Link>
      ),
  },
  textColumn("Type", "64px", ({ type, rollup }) => (rollup ? "roll-up" : type), { isOptional: true }),
  textColumn("Group", "minmax(80px, 1fr)", ({ group }) => group, { isOptional: true }),
  {
    header: "Evaluated",
    width: "80px",
    render: (rule) => formatOptional(evaluationAgeMs(rule), (ageMs) => `${formatElapsed(ageMs)} ago`),
    sortValue: evaluationAgeMs,
    isNumeric: true,
    isOptional: true,
  },
  {
    header: "Duration",
    width: "68px",
    render: ({ evaluationTime }) => formatOptional(evaluationTime || undefined, formatSeconds),
    sortValue: ({ evaluationTime }) => evaluationTime,
    isNumeric: true,
    isOptional: true,
  },
];

/** Sorts the rules before they are filtered. The table then sorts in linear time after each keystroke. */
export function useSortedRules(rules: readonly RuleRow[]): readonly RuleRow[] {
  const sort = useParam(SORT_PARAM);
  return useMemo(() => sortRows(rules, COLUMNS, sort), [rules, sort]);
}

export function RuleTable({ rules }: { rules: readonly RuleRow[] }): ReactElement {
  const selectedKey = useParam("rule");
  return (
    <DataTable
      label="Rules"
      columns={COLUMNS}
      rows={rules}
      rowKey={({ key }) => key}
      sortParam={SORT_PARAM}
      isRowSelected={({ key }) => key === selectedKey}
      onRowAction={({ key }) => setParams({ rule: key, related: undefined })}
    />
  );
}

export function RuleDetails({ rule }: { rule: RuleRow }): ReactElement {
  const { type, rollup, file, group, duration, labels, annotations = {} } = rule;
  const isEditable = useIsAdmin() && type === "alerting";
  const sections = {
    Definition: {
      type: rollup ? `${rollup} roll-up` : type,
      file,
      group,
      ...(duration && { for: formatSeconds(duration) }),
    },
    Labels: labels,
    Annotations: annotations,
  };
  return (
    <SidePanel
      label="Rule"
      title={rule.name}
      actions={<RuleState rule={rule} />}
      onClose={() => setParams({ rule: undefined })}
    >
      {isEditable && <RuleActions key={rule.key} row={rule} />}
      {rule.lastError && <Notice tone="error">{rule.lastError}</Notice>}
      {rule.warnings?.[0] && <Notice tone="warning">{rule.warnings.join("\n")}</Notice>}
      <Section title="Expression" actions={<Link href={() => expressionHref(rule)}>Open query</Link>}>
        <pre className="code-block">{rule.query}</pre>
      </Section>
      {Object.entries(sections)
        .filter(([, properties]) => Object.keys(properties).length > 0)
        .map(([title, properties]) => (
          <Section key={title} title={title}>
            <PropertyList properties={Object.entries(properties)} />
          </Section>
        ))}
    </SidePanel>
  );
}
