// Recognizes the data of `tricord demo`.

import { useApiOnce } from "./useApi";

/** Returns whether the tenant has simulated data. */
export function useIsDemo(): boolean {
  const request = { path: "/api/v1/label/scenario/values", params: { "match[]": "tricord_demo_info" } };
  return (useApiOnce<string[]>(request).response?.data.length ?? 0) > 0;
}
