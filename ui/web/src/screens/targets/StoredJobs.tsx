// The scrape jobs that were added in the UI.

import type { ReactElement } from "react";
import type { SetupList } from "../../api/generated";
import { Panel } from "../../components/Panel";
import { Notice } from "../../components/status";
import { formatCount } from "../../lib/format";
import { EntryButtons, ExportButton } from "../setup/buttons";
import { SCRAPE_JOBS } from "../setup/sections";

export function StoredJobs({ list }: { list: SetupList }): ReactElement {
  const { entries } = list;
  const failed = entries.find(({ error }) => error);
  return (
    <Panel
      title="Jobs added here"
      note={formatCount(entries.length)}
      actions={<ExportButton file={SCRAPE_JOBS.exportFile} text={list.export} />}
      isFlush
    >
      {failed && (
        <Notice tone="error">
          {failed.name} is not scraped: {failed.error}
        </Notice>
      )}
      <ul className="targets-jobs">
        {entries.map((entry) => (
          <li key={entry.name} className="row">
            <strong>{entry.name}</strong>
            <span className="fill secondary truncate">
              {list.kinds.find(({ name }) => name === entry.kind)?.label ?? entry.kind}:{" "}
              {entry.settings.targets}, every {entry.settings.scrape_interval}
            </span>
            <EntryButtons section={SCRAPE_JOBS} list={list} entry={entry} />
          </li>
        ))}
      </ul>
    </Panel>
  );
}
