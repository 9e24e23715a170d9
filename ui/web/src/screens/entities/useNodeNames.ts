// Finds the names of the hosts that are known only by the address at which their node_exporter is scraped.

import type { Entity } from "../../api/generated";
import type { VectorData } from "../../api/series";
import { useApiOnce } from "../../api/useApi";
import { MINUTE_MS } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { findHostLabels } from "./host";

const ADDRESS = /^(localhost|[\d.]+|\[?[\da-f]*:[\da-f:.]+\]?)$/i;
const MAX_HOSTS = 2000;

export type NodeNameLookup = (entity: Entity) => string | undefined;

function isAddressedHost({ kind, name }: Entity): boolean {
  return kind === "host" && ADDRESS.test(name);
}

/** Returns a function that finds the node name of an entity. It sends a request only if a host needs a name. */
export function useNodeNames(entities: readonly Entity[]): NodeNameLookup {
  // Names rarely change, so a refresh repeats the request at most once a minute.
  const time = (Math.ceil(useTimeRange().endMs / MINUTE_MS) * MINUTE_MS) / 1000;
  const request = { path: "/api/v1/query", params: { query: "node_uname_info", time, limit: MAX_HOSTS } };
  const { response } = useApiOnce<VectorData>(entities.some(isAddressedHost) ? request : undefined);

  return (entity) => {
    const labels = isAddressedHost(entity) ? findHostLabels(entity) : [];
    if (labels.length === 0) return undefined;

    const series = response?.data.result.find(({ metric }) =>
      labels.every(([name, value]) => metric[name] === value),
    );
    return series?.metric.nodename;
  };
}
