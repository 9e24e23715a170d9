// Suggests types, labels and values in profile queries.

import type { ProfileTypeSummary } from "../../api/generated";
import { PROFILES_PATH } from "../../api/profiles";
import { tokensInside } from "../../query/tokens";
import type { Cursor, Lookup, Suggestion } from "./cursor";
import { suggestInSelector } from "./logql";

export async function suggest({ before, brackets }: Cursor, lookup: Lookup): Promise<Suggestion[]> {
  const [bracket] = brackets;
  if (bracket !== undefined) return suggestInSelector(tokensInside(before, bracket), lookup, PROFILES_PATH);
  if (before.length > 0) return [];
  const types = await lookup<ProfileTypeSummary[]>({ path: `${PROFILES_PATH}/types` });
  return (types ?? []).map(({ id }) => ({ label: id, detail: "type" }));
}
