// Loads and acknowledges the on-call pages of an incident.

import { type ApiRequest, fetchApi } from "../../api/client";
import type { Incident, OnCallStatus, PageList } from "../../api/generated";
import { ON_CALL_PATH, pagePath, STATUS_REQUEST } from "../../api/onCall";
import { selectIncidentPages } from "../on-call/pages";

/** A resolved incident also lists its resolved pages. */
export function pagesRequest({ status }: Incident): ApiRequest {
  return { path: `${ON_CALL_PATH}/pages`, params: { state: status === "open" ? "active" : undefined } };
}

/** Loads the pages again, so that none is missed that the screen does not show yet. Returns how many were open. */
export async function acknowledgePages(incident: Incident, by: string, tenant: string): Promise<number> {
  const status = await fetchApi<OnCallStatus>(STATUS_REQUEST, { tenant });
  if (!status.data.enabled) return 0;

  const list = await fetchApi<PageList>(pagesRequest(incident), { tenant });
  const open = selectIncidentPages(incident, list.data.pages).filter(({ state }) => state === "open");
  await Promise.all(
    open.map(({ id }) =>
      fetchApi({ path: `${pagePath(id)}/acknowledge`, method: "POST", json: { by } }, { tenant }),
    ),
  );
  return open.length;
}
