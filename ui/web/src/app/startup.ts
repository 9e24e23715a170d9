// Sends the first requests of a page load before anything renders, so that the server works while the browser does.

import { queryOptions } from "@tanstack/react-query";
import { servicesRequest } from "../api/catalog";
import { fetchApi, type QueryScope } from "../api/client";
import { sessionMethod } from "../api/credentials";
import type { Whoami } from "../api/generated";
import { incidentPath } from "../api/incidents";
import { CALLBACK_SCREEN, readInvitationSecret } from "../api/signIn";
import { prefetchApi, queryClient } from "../api/useApi";
import { readRefreshTimeMs, readTimeRange } from "../state/timeRange";
import { readParam, readScreenName } from "../state/url";

export const IDENTITY_QUERY = queryOptions({
  queryKey: ["whoami"],
  async queryFn({ signal }) {
    const { data } = await fetchApi<Whoami>({ path: "/api/v1/whoami" }, { signal });
    sessionMethod.set(data.session ?? undefined);
    return data;
  },
});

/** Identifies the user, and sends the main request of the screens that people open first during an incident. */
export async function prefetchFirstScreen(): Promise<void> {
  const screen = readScreenName();
  if (screen === CALLBACK_SCREEN || readInvitationSecret()) return;

  const [identity, logs] = await Promise.all([
    queryClient.fetchQuery(IDENTITY_QUERY),
    screen === "logs" ? import("../screens/logs/LogsScreen") : undefined,
  ]);

  // A selection of clusters must be validated before any query is sent.
  if (!identity.rights.includes("read") || readParam("clusters")) return;

  const scope: QueryScope = { tenant: readParam("tenant") || identity.default_tenant, clusters: "" };
  if (screen === "overview") {
    prefetchApi(scope, servicesRequest(readTimeRange(), readParam("env")), readRefreshTimeMs());
  }
  if (screen === "incident" && readParam("id")) prefetchApi(scope, { path: incidentPath(readParam("id")) });
  logs?.prefetchLines(scope);
}
