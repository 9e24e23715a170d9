// Loads entities.

import type { EntityList } from "../../api/generated";
import { secondsParams } from "../../api/series";
import { type ApiQuery, useApi } from "../../api/useApi";
import { useTimeRange } from "../../state/timeRange";
import type { Params } from "../../state/url";

/** Loads the entities of the selected time range that match `params`, unless it is undefined. */
export function useEntities(params: Params | undefined): ApiQuery<EntityList> {
  const range = secondsParams(useTimeRange());
  return useApi(params && { path: "/api/v1/entities", params: { ...range, ...params } });
}
