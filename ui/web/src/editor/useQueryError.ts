// Validates a draft on the server, which alone knows the exact syntax of each language.

import { useMemo } from "react";
import { ApiError, type ApiRequest } from "../api/client";
import { profileRequest } from "../api/profiles";
import type { EditorLanguage } from "../api/series";
import { sqlRequest } from "../api/sql";
import { useApiOnce } from "../api/useApi";
import type { TimeRange } from "../lib/time";
import { useDebounced } from "../lib/useDebounced";
import { isPlainSearch } from "../query/logSearch";
import { useTimeRange } from "../state/timeRange";
import { locateError, type QueryError } from "./queryError";

const VALIDATION_DELAY_MS = 600;
const API_PATHS = { promql: "/api/v1", logql: "/loki/api/v1", traceql: "/tempo/api" } as const;

function validationRequest(language: EditorLanguage, query: string, range: TimeRange): ApiRequest {
  if (language === "sql") return sqlRequest(query, range, { validate: "true" });
  // A range without data makes the server only parse the query.
  if (language === "pyroscope") return profileRequest("labels", { startMs: 1000, endMs: 2000 }, { query });
  return { path: `${API_PATHS[language]}/format_query`, params: { query } };
}

/** Returns the error in `draft` after the user has paused. A failed validation request reports no error. */
export function useQueryError(language: EditorLanguage, draft: string): QueryError | undefined {
  const query = useDebounced(draft, VALIDATION_DELAY_MS);
  const range = useTimeRange();
  const isQuery = language === "logql" ? !isPlainSearch(query) : query.trim() !== "";
  const { error } = useApiOnce(isQuery ? validationRequest(language, query, range) : undefined);
  const message = query === draft && error instanceof ApiError && error.status === 400 ? error.message : "";
  return useMemo(
    () => (message ? locateError(language, query, message) : undefined),
    [language, query, message],
  );
}
