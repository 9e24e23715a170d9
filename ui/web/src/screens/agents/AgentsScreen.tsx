// The OpAMP agents of a tenant, and the policies that configure them.

import { RadioTower } from "lucide-react";
import { type ReactElement, useMemo } from "react";
import { requestUrl } from "../../api/client";
import type { AgentList, PolicyList } from "../../api/generated";
import { useApi } from "../../api/useApi";
import { Button, CopyButton } from "../../components/Button";
import { SearchInput, Select } from "../../components/inputs";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState, Notice } from "../../components/status";
import { capitalize, formatCount } from "../../lib/format";
import { useEnvironment, useIdentity, useTenant } from "../../state/session";
import { openHref, screenHref, setParams, useParam } from "../../state/url";
import { AgentDetails, AgentTable } from "./AgentTable";
import { AGENT_STATUSES, AGENTS_PATH, CONFIG_STATUSES, filterAgents, sortAgents } from "./agents";
import { PoliciesPanel } from "./PoliciesPanel";
import { POLICIES_PATH } from "./policies";
import "./agents.css";

const MAX_AGENTS = 20_000;

export default function AgentsScreen(): ReactElement {
  const policies = useApi<PolicyList>({ path: POLICIES_PATH });
  return (
    <Screen title="Agents">
      <PoliciesPanel query={policies} />
      <AgentsPanel policyNames={policies.response?.data.policies.map(({ name }) => name) ?? []} />
    </Screen>
  );
}

function AgentsPanel({ policyNames }: { policyNames: readonly string[] }): ReactElement {
  const [text, configStatus, selectedUid] = [useParam("filter"), useParam("config"), useParam("agent")];
  const filters = { environment: useEnvironment(), status: useParam("health"), policy: useParam("policy") };
  const query = useApi<AgentList>({ path: AGENTS_PATH, params: { ...filters, limit: MAX_AGENTS } });
  const { agents, total = 0 } = query.response?.data ?? {};
  const loaded = useMemo(() => sortAgents(agents ?? []), [agents]);
  const shown = useMemo(() => filterAgents(loaded, text, configStatus), [loaded, text, configStatus]);
  const selected = loaded.find(({ uid }) => uid === selectedUid);
  const controls = (
    <>
      <SearchInput
        label="Filter by service, version or error"
        value={text}
        onChange={(filter) => setParams({ filter }, { replace: true })}
      />
      <FilterSelect param="health" label="Health" values={AGENT_STATUSES} format={capitalize} />
      <FilterSelect
        param="config"
        label="Configuration status"
        values={CONFIG_STATUSES}
        format={capitalize}
      />
      <FilterSelect param="policy" label="Policy" values={policyNames} format={String} />
    </>
  );
  const count = `${shown.length < total ? `${formatCount(shown.length)} of ` : ""}${formatCount(total)}`;
  return (
    <>
      {loaded.length < total && (
        <Notice tone="warning">
          Only the first {formatCount(loaded.length)} agents are loaded and searched. Select an environment, a
          health state or a policy to find the others.
        </Notice>
      )}
      <QueryPanel
        title="Agents"
        note={total > 0 && count}
        actions={controls}
        query={query}
        className="agents-list fill"
        isFlush
      >
        {() => {
          if (shown.length > 0) return <AgentTable agents={shown} />;
          if (total === 0 && !Object.values(filters).some(Boolean)) return <NoAgents />;
          const clear = (): void => openHref(screenHref("agents", { env: "" }));
          return (
            <EmptyState title="No agents match" action={<Button onPress={clear}>Clear the filters</Button>} />
          );
        }}
      </QueryPanel>
      {selected && <AgentDetails agent={selected} />}
    </>
  );
}

interface FilterSelectProps {
  /** The URL parameter that holds the selected value. */
  param: string;
  label: string;
  values: readonly string[];
  format(value: string): string;
}

function FilterSelect({ param, label, values, format }: FilterSelectProps): ReactElement {
  const options = values.map((value) => ({ value, label: format(value) }));
  return (
    <Select
      label={label}
      options={[{ value: "", label: `Any ${label.toLowerCase()}` }, ...options]}
      value={useParam(param)}
      onChange={(value) => setParams({ [param]: value })}
    />
  );
}

function NoAgents(): ReactElement {
  const [{ authenticated }, tenant] = [useIdentity(), useTenant()];
  const url = requestUrl({ path: "/v1/opamp" });
  const endpoint = (
    <>
      <pre className="code-block">{url}</pre>
      <CopyButton label="Copy endpoint" getText={() => url} />
    </>
  );
  return (
    <EmptyState icon={RadioTower} title="No agents are connected" action={endpoint}>
      Point an OpAMP client at this endpoint, with the header <code>X-Scope-OrgID:&nbsp;{tenant}</code>
      {authenticated && " and a token that has the write permission"}. Agents that only send telemetry or poll
      for sampling rates are not listed.
    </EmptyState>
  );
}
