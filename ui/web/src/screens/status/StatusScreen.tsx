// The state of the cluster, its users and tokens, and the usage, storage, cardinality and rejected data of tenants.

import type { ReactElement } from "react";
import { SegmentedControl } from "../../components/inputs";
import { Screen } from "../../components/Screen";
import { useIsClusterAdmin } from "../../state/session";
import { openHref, screenHref, useChoiceParam } from "../../state/url";
import { CardinalityTab, GrowthPeriodSelect } from "./CardinalityTab";
import { ClusterTab } from "./ClusterTab";
import { RejectedTab } from "./RejectedTab";
import { StoragePeriodSelect, StorageTab } from "./StorageTab";
import { TeamTab } from "./TeamTab";
import { TenantsTab } from "./TenantsTab";
import { TokensTab } from "./TokensTab";
import "./status.css";

const TABS = {
  cluster: { label: "Cluster", component: ClusterTab },
  tenants: { label: "Tenants", component: TenantsTab },
  storage: { label: "Storage", component: StorageTab },
  cardinality: { label: "Cardinality", component: CardinalityTab },
  rejected: { label: "Rejected data", component: RejectedTab },
  team: { label: "Team", component: TeamTab },
  tokens: { label: "Tokens", component: TokensTab },
};
const TAB_NAMES = Object.keys(TABS) as (keyof typeof TABS)[];
const TAB_OPTIONS = TAB_NAMES.map((value) => ({ value, label: TABS[value].label }));

export default function StatusScreen(): ReactElement {
  const name = useChoiceParam("tab", [useIsClusterAdmin() ? "cluster" : "tenants", ...TAB_NAMES]);
  const tab = TABS[name];
  return (
    <Screen title={`${tab.label} · Status`}>
      <div className="status-tabs row wrap">
        <SegmentedControl
          label="Status view"
          options={TAB_OPTIONS}
          value={name}
          onChange={(tab) => openHref(screenHref("status", { tab }))}
        />
        {name === "storage" && <StoragePeriodSelect />}
        {name === "cardinality" && <GrowthPeriodSelect />}
      </div>
      <tab.component />
    </Screen>
  );
}
