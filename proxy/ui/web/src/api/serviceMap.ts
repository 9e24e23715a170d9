// The response of /api/v1/service_map.

import type { CatalogService } from "./catalog";
import type { ServiceId } from "./serviceId";

/** A service or another peer. Only the peers that send data have the fields of the catalog. */
export interface MapNode extends ServiceId, Partial<Omit<CatalogService, keyof ServiceId>> {
  kind: "service" | "database" | "queue" | "virtual" | "ambiguous";
}

export interface MapEdge {
  client: ServiceId;
  server: ServiceId;
  connection_type?: "database" | "messaging_system" | "virtual_node";
  /** The counts and rates are missing if the edges come from a sample of traces. */
  requests?: number;
  errors?: number;
  request_rate?: number;
  error_ratio?: number;
}

export interface ServiceMap {
  services: MapNode[];
  edges: MapEdge[];
}
