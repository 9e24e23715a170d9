// Loads and acknowledges the on-call pages of an incident.

import { type ApiRequest, fetchApi } from "../../api/client";
import type { Incident, OnCallPage, OnCallStatus, PageList } from "../../api/generated";
import { ON_CALL_PATH, pagePath, STATUS_REQUEST } from "../../api/onCall";
import { hasOnlyIncidentAlerts, selectIncidentPages } from "../on-call/pages";

/** A resolved incident also lists its resolved pages. */
export function pagesRequest({ status }: Incident): ApiRequest {
  return { path: `${ON_CALL_PATH}/pages`, params: { state: status === "open" ? "active" : undefined } };
}

/**
 * Loads the pages again, so that none is missed that the screen does not show yet. Of the `shown` pages, it acknowledges
 * the alerts that they had then. An acknowledgement cannot select alerts, so a page that also has other alerts stays open.
 * Returns the acknowledged and the skipped pages.
 */
export async function acknowledgePages(
  incident: Incident,
  shown: readonly OnCallPage[],
  by: string,
  tenant: string,
): Promise<{ acknowledged: OnCallPage[]; skipped: OnCallPage[] }> {
  const status = await fetchApi<OnCallStatus>(STATUS_REQUEST, { tenant });
  if (!status.data.enabled) return { acknowledged: [], skipped: [] };

  const list = await fetchApi<PageList>(pagesRequest(incident), { tenant });
  const open = selectIncidentPages(incident, list.data.pages).filter(({ state }) => state === "open");
  const loaded = await Promise.all(
    open.map(async ({ id }) => (await fetchApi<OnCallPage>({ path: pagePath(id) }, { tenant })).data),
  );
  const acknowledged = loaded.filter((page) => hasOnlyIncidentAlerts(page, incident));

  await Promise.all(
    acknowledged.map(({ id, revision }) => {
      const params = { revision: shown.find((page) => page.id === id)?.revision ?? revision };
      const path = `${pagePath(id)}/acknowledge`;
      return fetchApi({ path, params, method: "POST", json: { by } }, { tenant });
    }),
  );
  return { acknowledged, skipped: loaded.filter((page) => !acknowledged.includes(page)) };
}
