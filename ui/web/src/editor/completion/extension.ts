// Connects the completion of each language to CodeMirror and to the server. A language loads on first use.

import {
  autocompletion,
  type Completion,
  type CompletionContext,
  type CompletionResult,
  pickedCompletion,
} from "@codemirror/autocomplete";
import type { Extension } from "@codemirror/state";
import { type ApiRequest, fetchApi, type QueryScope } from "../../api/client";
import type { EditorLanguage } from "../../api/series";
import { SQL_PATH } from "../../api/sql";
import { queryClient } from "../../api/useApi";
import type { TimeRange } from "../../lib/time";
import { isClosedString, type Lookup, readCursor, type Suggestion } from "./cursor";

const CACHE_TTL_MS = 60_000;
const SUGGESTION_MODULES = {
  logql: () => import("./logql"),
  traceql: () => import("./traceql"),
  pyroscope: () => import("./pyroscope"),
  sql: () => import("./sql"),
};

export function createLookup(scope: QueryScope, { startMs, endMs }: TimeRange): Lookup {
  // Whole minutes let a relative range reuse responses after a refresh.
  const range = { start: Math.floor(startMs / 60_000) * 60, end: Math.ceil(endMs / 60_000) * 60 };
  return <T>({ path, params }: ApiRequest) => {
    const request = { path, params: { ...params, ...(path !== SQL_PATH && range) } };
    const response = queryClient.fetchQuery({
      queryKey: [scope, request],
      queryFn: ({ signal }) => fetchApi<T>(request, { ...scope, signal }),
      staleTime: CACHE_TTL_MS,
      gcTime: CACHE_TTL_MS,
    });
    // The query's own result reports an unavailable server.
    return response.then(({ data }) => data).catch(() => undefined);
  };
}

export function queryCompletion(language: EditorLanguage, getLookup: () => Lookup): Extension {
  return autocompletion({
    override: [(context) => complete(language, context, getLookup())],
    // Otherwise, Enter could not run a complete query while the list is open.
    selectOnOpen: false,
    interactionDelay: 0,
    icons: false,
    activateOnCompletion: ({ detail }) => detail === "scope",
  });
}

async function complete(
  language: EditorLanguage,
  context: CompletionContext,
  lookup: Lookup,
): Promise<CompletionResult | null> {
  if (language === "promql") return (await import("./promql")).complete(context, lookup);
  const cursor = readCursor(language, String(context.state.doc), context.pos);
  const { word } = cursor;
  if (word?.kind === "comment") return null;
  // In SQL, a list after every space and line break would capture the arrow keys.
  if (language === "sql" && !word && !context.explicit && !context.matchBefore(/(\.|\b(from|join) )$/i))
    return null;
  const { suggest } = await SUGGESTION_MODULES[language]();
  return {
    from: word ? word.from + Number(word.kind === "string") : context.pos,
    options: (await suggest(cursor, lookup)).map((suggestion) => toCompletion(language, suggestion)),
    validFor: word && /^\w+$/,
  };
}

function toCompletion(language: EditorLanguage, { label, detail, insert = label }: Suggestion): Completion {
  return {
    label,
    detail,
    // A suggestion replaces the whole word, including the quotes of a string.
    apply(view, completion, _from, position) {
      const { word } = readCursor(language, String(view.state.doc), position);
      const from = word?.from ?? position;
      const to = word && (word.kind !== "string" || isClosedString(word)) ? word.to : position;
      view.dispatch({
        changes: { from, to, insert },
        selection: { anchor: from + insert.length - Number(insert.endsWith("()")) },
        annotations: pickedCompletion.of(completion),
        userEvent: "input.complete",
      });
    },
  };
}
