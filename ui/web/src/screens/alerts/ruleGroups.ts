// Reads and changes single rules through the ruler API, which only replaces whole groups.

import { parse, stringify } from "yaml";
import { ApiError, type ApiRequest, sendRequest } from "../../api/client";
import { type RuleDefinition, replaceRule } from "./ruleFields";

export interface GroupId {
  /** The namespace, which the rule status API calls the file. */
  file: string;
  group: string;
}

interface StoredGroup {
  /** It also has the group's other fields, which must be sent back. */
  definition: { name: string; interval?: string; rules: RuleDefinition[] };
  etag?: string;
}

/** The group of the alerts that are created in the UI. */
export const UI_GROUP: GroupId = { file: "ui", group: "alerts" };

const RULES_PATH = "/prometheus/config/v1/rules";

function namespacePath({ file }: GroupId): string {
  return `${RULES_PATH}/${encodeURIComponent(file)}`;
}

function groupPath(id: GroupId): string {
  return `${namespacePath(id)}/${encodeURIComponent(id.group)}`;
}

function emptyGroup(id: GroupId): StoredGroup {
  return { definition: { name: id.group, interval: "15s", rules: [] } };
}

/** Checks the list of all namespaces, because browsers log the 404 response for a missing one as an error. */
async function hasUiNamespace(tenant: string): Promise<boolean> {
  const response = await sendRequest({ path: RULES_PATH }, { tenant });
  // Only the namespaces are not indented. Parsing thousands of rules would block the page.
  return (await response.text()).split("\n").includes(`${UI_GROUP.file}:`);
}

/** Returns an empty group if it does not exist. */
export async function fetchGroup(id: GroupId, tenant: string): Promise<StoredGroup> {
  try {
    const response = await sendRequest({ path: groupPath(id) }, { tenant });
    return { definition: parse(await response.text()), etag: response.headers.get("etag") ?? undefined };
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 404)) throw error;
    return emptyGroup(id);
  }
}

/** Returns the request that replaces a rule in the current group. Omit `before` to add a rule, or `after` to delete one. */
export async function ruleChangeRequest(
  id: GroupId,
  tenant: string,
  { before, after }: { before?: RuleDefinition; after?: RuleDefinition },
): Promise<ApiRequest> {
  const isFirstRule = !before && id.file === UI_GROUP.file && !(await hasUiNamespace(tenant));
  const { definition, etag } = isFirstRule ? emptyGroup(id) : await fetchGroup(id, tenant);
  const rules = replaceRule(definition.rules, before, after);
  if (rules.length === 0) return { path: groupPath(id), method: "DELETE", ifMatch: etag };

  const body = stringify({ ...definition, rules });
  return {
    path: namespacePath(id),
    method: "POST",
    body,
    ifMatch: etag,
    isCreateOnly: !etag && definition.rules.length === 0,
  };
}
