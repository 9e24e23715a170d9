// Keeps a form from overwriting a change that was made while it was open.

import { useState } from "react";
import { useTenant } from "../state/session";
import { type ApiRequest, sendRequest } from "./client";

/**
 * Returns a change that fails unless the stored object still has the fields with which the form was opened. Lists have
 * no ETags, so the change reads the object first.
 */
export function useGuardedChange<Stored, Fields>(
  request: ApiRequest,
  initialFields: Fields | undefined,
  toFields: (stored: Stored) => Fields,
): () => Promise<ApiRequest> {
  const tenant = useTenant();
  const [original] = useState(initialFields);

  return async () => {
    if (!original) return request;

    const response = await sendRequest({ path: request.path }, { tenant });
    const { data } = await response.json();
    if (JSON.stringify(toFields(data)) !== JSON.stringify(original)) {
      throw new Error("Someone else has changed this. Reload the page, and make your change again.");
    }
    return { ...request, ifMatch: response.headers.get("etag") ?? undefined };
  };
}
