// Selects the federated clusters that queries read, and handles a selection that names unknown clusters.

import { Check, ChevronDown, Globe, TriangleAlert } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { Menu, MenuItem, MenuTrigger, Popover } from "react-aria-components";
import { useMembers } from "../api/federation";
import type { FederationMember } from "../api/generated";
import { Button } from "../components/Button";
import { Screen } from "../components/Screen";
import { Badge, EmptyState } from "../components/status";
import { capitalize } from "../lib/format";
import { describeClusters, toggleCluster } from "../state/clusters";
import { useSelectedClusters, useTenant } from "../state/session";
import { setParams } from "../state/url";

/** The key of the item for all clusters. No selected name contains a comma. */
const ALL_KEY = ",";

function selectClusters(names: readonly string[]): void {
  setParams({ clusters: names.join(",") });
}

export function ClusterSelector(): ReactNode {
  const { data: members = [], error, refetch } = useMembers({ isPolling: true });
  const selected = useSelectedClusters();
  // If the members cannot be loaded, the user must still be able to see and clear the selection.
  if (members.length === 0 && !(error && selected.length > 0)) return null;
  const isAll = selected.length === 0;
  const unhealthy = members.filter(({ name, healthy }) => !healthy && (isAll || selected.includes(name)));
  const summary = describeClusters(selected);
  const problem = unhealthy.length > 0 ? `, ${unhealthy.length} unavailable` : "";
  return (
    <MenuTrigger onOpenChange={(isOpen) => isOpen && refetch()}>
      <Button icon={Globe} aria-label={`Clusters: ${summary}${problem}`}>
        <span className="truncate">{summary}</span>
        {problem && <TriangleAlert className="text-warning" />}
        <ChevronDown />
      </Button>
      <Popover className="popover" placement="bottom start" offset={4} maxHeight={400}>
        <Menu
          className="option-list cluster-list"
          selectionMode="multiple"
          selectedKeys={isAll ? [ALL_KEY] : selected}
          escapeKeyBehavior="none"
        >
          <MenuItem
            id={ALL_KEY}
            className="option"
            textValue="All clusters"
            onAction={() => selectClusters([])}
          >
            <Check />
            All clusters
          </MenuItem>
          {members.map((member) => (
            <MemberItem
              key={member.name}
              member={member}
              onAction={() => selectClusters(toggleCluster(selected, member.name))}
            />
          ))}
        </Menu>
      </Popover>
    </MenuTrigger>
  );
}

function MemberItem({ member, onAction }: { member: FederationMember; onAction(): void }): ReactElement {
  const { name, kind, local, healthy } = member;
  return (
    <MenuItem id={name} className="option" textValue={name} onAction={onAction}>
      <Check />
      <span className="fill truncate">{name}</span>
      {!healthy && (
        <Badge tone="warning" icon={TriangleAlert}>
          Unavailable
        </Badge>
      )}
      <span className="secondary">{local ? "Local" : capitalize(kind)}</span>
    </MenuItem>
  );
}

/**
 * Renders `children` unless the URL names an unknown cluster, for which the server would reject every query. Ignoring
 * the name instead would show other data than the link's author saw.
 */
export function ClusterGuard({ children }: { children: ReactNode }): ReactNode {
  const { data: members, isPending } = useMembers();
  const [selected, tenant] = [useSelectedClusters(), useTenant()];
  if (selected.length > 0 && isPending) return null;
  const unknown = selected.filter((name) => members?.every((member) => member.name !== name));
  if (unknown.length === 0) return children;
  const known = selected.filter((name) => !unknown.includes(name));
  const action = (
    <Button variant="primary" onPress={() => selectClusters(known)}>
      {known.length > 0 ? `Show ${describeClusters(known)}` : "Clear the selection"}
    </Button>
  );
  return (
    <Screen title="Unknown cluster">
      <div className="panel fill" role="alert">
        <EmptyState icon={Globe} title="Unknown cluster" action={action}>
          Tenant {tenant} has no cluster named {unknown.join(" or ")}.
        </EmptyState>
      </div>
    </Screen>
  );
}
