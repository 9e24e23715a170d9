// Loads the links from the functions of a profile to their source code.

import { useMemo } from "react";
import type { FrameLinks, ProfileFunction, SourceLink } from "../../api/generated";
import { secondsParams } from "../../api/series";
import { useApi } from "../../api/useApi";
import { readProfileService } from "../../query/profileQuery";
import { useTimeRange } from "../../state/timeRange";

const MAX_FUNCTIONS = 200;
/** The server does not link longer names and paths. */
const MAX_TEXT_LENGTH = 1000;

export type SourceLookup = (profiled: ProfileFunction) => SourceLink | undefined;

/** Links the first of `functions`, and `focused`. The links are optional, so a failed request reports no error. */
export function useSourceLinks(
  query: string,
  functions: readonly ProfileFunction[],
  focused: ProfileFunction | undefined,
): SourceLookup {
  const range = useTimeRange();
  const wanted = [...new Set([...functions.slice(0, MAX_FUNCTIONS), ...(focused ? [focused] : [])])].filter(
    ({ name, file, line }) => file && line > 0 && Math.max(name.length, file.length) <= MAX_TEXT_LENGTH,
  );
  const params = {
    query,
    ...secondsParams(range),
    function: wanted.map(({ name }) => name),
    file: wanted.map(({ file }) => file),
    line: wanted.map(({ line }) => String(line)),
  };
  const { response } = useApi<FrameLinks>(
    wanted.length > 0 && readProfileService(query)
      ? { path: "/api/v1/source_links", params, isForm: true }
      : undefined,
  );
  return useMemo(() => {
    // The server rejects names and paths with control characters, so the key is unambiguous.
    const links = new Map(response?.data.links.map((link) => [`${link.function ?? ""}\n${link.file}`, link]));
    return ({ name, file }) => links.get(`${name}\n${file}`);
  }, [response]);
}
