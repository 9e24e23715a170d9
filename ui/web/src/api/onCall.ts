// The paths and the status of the on-call API. Its times are RFC 3339.

import { useTenant } from "../state/session";
import type { OnCallStatus } from "./generated";
import { useApiOnce } from "./useApi";

export const ON_CALL_PATH = "/api/v1/on-call";
export const HISTORY_PATH = `${ON_CALL_PATH}/history`;
export const STATUS_REQUEST = { path: `${ON_CALL_PATH}/status` };
/** Its response has a warning for each external Alertmanager that is failing. */
export const ALERTMANAGERS_REQUEST = { path: "/api/v1/alertmanagers" };

export function pagePath(id: string): string {
  return `${ON_CALL_PATH}/pages/${encodeURIComponent(id)}`;
}

/** Returns whether Tricord sends the notifications of the selected tenant, which must be a single one. */
export function useHasNotifications(): boolean {
  const request = useTenant().includes("|") ? undefined : STATUS_REQUEST;
  return useApiOnce<OnCallStatus>(request).response?.data.enabled ?? false;
}
