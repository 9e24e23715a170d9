// The active alerts and all rules, with one filter for both.

import { BellPlus } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo } from "react";
import type { RulesData } from "../../api/alerts";
import { curlSessionFlags, requestUrl } from "../../api/client";
import type { SloList } from "../../api/generated";
import { useHasNotifications } from "../../api/onCall";
import { useAlerts } from "../../api/useAlerts";
import { filterWarnings, useApi } from "../../api/useApi";
import { CopyButton } from "../../components/Button";
import { SearchInput, SegmentedControl } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState, Notice } from "../../components/status";
import { quoteShell } from "../../lib/escape";
import { formatCount } from "../../lib/format";
import { entityHref } from "../../state/links";
import { useTenant } from "../../state/session";
import { useAutoRefresh } from "../../state/timeRange";
import { screenHref, setParams, useChoiceParam, useParam } from "../../state/url";
import { ActionHost } from "../on-call/ActionHost";
import { DeliveryWarning } from "../on-call/DeliveryWarning";
import { isBurningFast, SLOS_PATH } from "../slos/slos";
import { AlertTable } from "./AlertTable";
import { CreateAlertButton } from "./CreateAlertButton";
import { filterRows, STATE_FILTERS, toAlertRows, toRuleRows } from "./filter";
import { RuleDetails, RuleTable, useSortedRules } from "./RuleTable";
import "./AlertsScreen.css";

const RULES_REQUEST = { path: "/api/v1/rules", params: { exclude_alerts: "true", language: "true" } };
const NEW_RULE_POLL_MS = 2000;
const STATE_LABELS = { all: "All", firing: "Firing", pending: "Pending", error: "Rule errors" };
const STATE_OPTIONS = STATE_FILTERS.map((value) => ({ value, label: STATE_LABELS[value] }));
const EXAMPLE_GROUP = `name: availability
rules:
- alert: TargetDown
  expr: up == 0
  for: 5m`;

function describeCount(shown: number, total: number): string {
  return total === 0
    ? ""
    : shown === total
      ? formatCount(total)
      : `${formatCount(shown)} of ${formatCount(total)}`;
}

export default function AlertsScreen(): ReactElement {
  const [text, state, ruleKey] = [
    useParam("filter"),
    useChoiceParam("state", STATE_FILTERS),
    useParam("rule"),
  ];
  const [alertsQuery, rulesQuery] = [useAlerts(), useApi<RulesData>(RULES_REQUEST)];
  const [alertList, groups] = [alertsQuery.response?.data.alerts, rulesQuery.response?.data.groups];
  const allAlerts = useMemo(() => toAlertRows(alertList ?? []), [alertList]);
  const allRules = useSortedRules(useMemo(() => toRuleRows(groups ?? []), [groups]));
  const alerts = useMemo(() => filterRows(allAlerts, text, state), [allAlerts, text, state]);
  const rules = useMemo(() => filterRows(allRules, text, state), [allRules, text, state]);
  const selectedRule = allRules.find(({ key }) => key === ruleKey);
  const hasNotifications = useHasNotifications();
  const hasNoRules = groups?.length === 0;

  // The server warns about every rule without a result, which is expected of one that was just created.
  const isCreated = useParam("created") !== "";
  const newRule = isCreated
    ? rules.find(({ name, health }) => name === text && health === "unknown")
    : undefined;
  const isExpected = (warning: string): boolean => !!newRule && warning.includes(": 1 of the alerting rules");
  useAutoRefresh(!!newRule, NEW_RULE_POLL_MS);

  return (
    <Screen title="Alerts">
      <DeliveryWarning />
      {!hasNoRules && (
        <div className="alerts-filters row wrap">
          <SearchInput
            label="Filter by name, label or expression"
            value={text}
            onChange={(filter) => setParams({ filter }, { replace: true })}
          />
          <SegmentedControl
            label="State"
            options={STATE_OPTIONS}
            value={state}
            onChange={(value) => setParams({ state: value === "all" ? undefined : value })}
          />
        </div>
      )}
      {newRule && <Notice tone="ok">{newRule.name} was created, and waits for its first evaluation.</Notice>}
      <BurningSlos />
      {!hasNoRules && state !== "error" && (
        <QueryPanel
          title="Active alerts"
          note={describeCount(alerts.length, allAlerts.length)}
          query={filterWarnings(alertsQuery, (warning) => !isExpected(warning))}
          skeletonHeight={72}
          isFlush
        >
          {() =>
            alerts.length > 0 ? (
              <AlertTable alerts={alerts} hasNotifications={hasNotifications} />
            ) : (
              <EmptyState
                title={allAlerts.length > 0 ? "No alerts match" : "No alerts are firing or pending"}
              />
            )
          }
        </QueryPanel>
      )}
      <QueryPanel
        title="Rules"
        note={describeCount(rules.length, allRules.length)}
        query={rulesQuery}
        actions={<CreateAlertButton language="promql" query="" />}
        className="fill"
        isFlush
      >
        {() => {
          if (hasNoRules) return <NoRules />;
          return rules.length > 0 ? <RuleTable rules={rules} /> : <EmptyState title="No rules match" />;
        }}
      </QueryPanel>
      {selectedRule && <RuleDetails rule={selectedRule} />}
      {hasNotifications && <ActionHost />}
    </Screen>
  );
}

/** Links to the SLOs in a fast burn, which need attention even if no rule alerts on them. */
function BurningSlos(): ReactNode {
  const slos = useApi<SloList>({ path: SLOS_PATH }).response?.data.slos.filter(isBurningFast) ?? [];
  const [first] = slos;
  if (!first) return null;

  const isSingle = slos.length === 1;
  const href = isSingle ? entityHref({ kind: "slo", name: first.name }) : screenHref("slos");
  return (
    <Notice tone="warning">
      The error budget of{" "}
      <Link href={href}>{isSingle ? `the SLO ${first.name}` : `${slos.length} SLOs`}</Link> is burning fast.
    </Notice>
  );
}

function NoRules(): ReactElement {
  const tenant = useTenant();
  const url = quoteShell(requestUrl({ path: "/prometheus/config/v1/rules/example" }));
  const command = [
    `curl ${url}`,
    ...curlSessionFlags(tenant),
    `--data-binary ${quoteShell(EXAMPLE_GROUP)}`,
  ].join(" \\\n  ");
  return (
    <EmptyState
      icon={BellPlus}
      title="No rules yet"
      action={
        <div className="alerts-example">
          <pre className="code-block">{command}</pre>
          <CopyButton label="Copy command" getText={() => command} />
        </div>
      }
    >
      Select <strong>New alert</strong> here or next to a query in Metrics or Logs, load Prometheus rule files
      with <code>--rule-files</code>, or add a rule group through the API, which needs the admin permission.
    </EmptyState>
  );
}
