// The API of saved views. A view is a screen and its URL parameters, shared by all users of a tenant.

import type { ApiRequest } from "./client";
import type { SavedView } from "./generated";

type ViewDefinition = Pick<SavedView, "screen" | "query">;

const VIEWS_PATH = "/api/v1/views";

/** Returns undefined for a combination of tenants, which has no views. */
export function viewListRequest(tenant: string): ApiRequest | undefined {
  return tenant.includes("|") ? undefined : { path: VIEWS_PATH };
}

export function viewPath(name: string): string {
  return `${VIEWS_PATH}/${encodeURIComponent(name)}`;
}

/** Omits the tenant, which the view belongs to. A relative time range stays relative. */
export function toViewDefinition(screen: string, search: string): ViewDefinition {
  const params = new URLSearchParams(search);
  params.delete("tenant");
  return { screen, query: String(params) };
}

/** Returns a relative link to a view. Another user has written it, so it must not lead to another site or tenant. */
export function viewHref({ screen, query }: ViewDefinition, tenant: string): string {
  const params = new URLSearchParams(query);
  params.set("tenant", tenant);
  return `${/^[a-z-]+$/.test(screen) ? screen : "overview"}?${params}`;
}
