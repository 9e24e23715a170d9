// The LogQL that a search results in, and a summary of the search syntax.

import { CircleHelp, Pencil } from "lucide-react";
import type { ReactElement } from "react";
import { CopyButton, IconButton } from "../../components/Button";
import { PopoverDialog } from "../../components/Overlay";
import { PropertyList } from "../../components/PropertyList";
import { Notice } from "../../components/status";
import type { CompiledSearch } from "../../query/logSearchCompiler";
import { showQuery } from "./viewState";

const EXAMPLES = [
  ["payment timeout", "Both words, in any case"],
  ["error", "The word, or that level"],
  ['"timed out"', "A phrase, or literal text"],
  ["error -timeout", "Without a word"],
  ["timeout OR refused", "Either word"],
  ["service_name:orders", "The exact value of a field"],
  ["level:(error OR warn)", "One of several values"],
  ["-path:/health*", "Without a prefix"],
  ["msg:*declined*", "A part of a value"],
  ["user.id:*", "Any value"],
  ["status>=500", "Also took>250ms, size<2MB"],
] as const;

export function SearchHelp(): ReactElement {
  return (
    <PopoverDialog label="Search syntax" trigger={<IconButton icon={CircleHelp} label="Search syntax" />}>
      {() => <PropertyList properties={EXAMPLES} />}
    </PopoverDialog>
  );
}

export function SearchDetails({ query, notes }: CompiledSearch): ReactElement {
  return (
    <>
      <div className="row logs-search-query">
        <span className="secondary">Runs as</span>
        <output className="mono secondary" aria-label="Resulting LogQL">
          {query}
        </output>
        <CopyButton label="Copy the LogQL" isIconOnly isSmall getText={() => query} />
        <IconButton icon={Pencil} label="Edit as LogQL" isSmall onPress={() => showQuery(query)} />
      </div>
      {notes.length > 0 && <Notice>{notes.join("\n")}</Notice>}
    </>
  );
}
