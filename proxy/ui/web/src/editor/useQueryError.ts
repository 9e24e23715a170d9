// Validates a draft on the server, which alone knows the exact syntax of each language.

import { useMemo } from "react";
import { ApiError } from "../api/client";
import type { EditorLanguage } from "../api/series";
import { sqlRequest } from "../api/sql";
import { useApiOnce } from "../api/useApi";
import { useDebounced } from "../lib/useDebounced";
import { useTimeRange } from "../state/timeRange";
import { locateError, type QueryError } from "./queryError";

const VALIDATION_DELAY_MS = 600;
const API_PATHS = { promql: "/api/v1", logql: "/loki/api/v1", traceql: "/tempo/api" } as const;

/** Returns the error in `draft` after the user has paused. A failed validation request reports no error. */
export function useQueryError(language: EditorLanguage, draft: string): QueryError | undefined {
  const query = useDebounced(draft, VALIDATION_DELAY_MS);
  const range = useTimeRange();
  const request =
    language === "sql"
      ? sqlRequest(query, range, { validate: "true" })
      : { path: `${API_PATHS[language]}/format_query`, params: { query } };
  const { error } = useApiOnce(query.trim() ? request : undefined);
  const message = query === draft && error instanceof ApiError && error.status === 400 ? error.message : "";
  return useMemo(
    () => (message ? locateError(language, query, message) : undefined),
    [language, query, message],
  );
}
