// The active and the recently resolved pages, and the people who are on call.

import { CircleCheck, Siren } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo } from "react";
import type { OnCallPage, OnCallStatus, PageList, ScheduleList } from "../../api/generated";
import { ON_CALL_PATH } from "../../api/onCall";
import { type ApiQuery, useLiveApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { EmptyState } from "../../components/status";
import { formatCount } from "../../lib/format";
import { Item, ItemList } from "./display";
import { PageActions } from "./PageActions";
import { PageLink, PageSummary } from "./PageSummary";
import { sortActivePages } from "./pages";
import { CurrentShift, SCHEDULES_REQUEST } from "./SchedulesTab";
import { tabHref } from "./tabs";

const RESOLVED_REQUEST = { path: `${ON_CALL_PATH}/pages`, params: { state: "resolved", limit: 50 } };

function describeCount(list: PageList | undefined): string {
  if (!list?.total) return "";
  const loaded = list.pages.length < list.total ? `newest ${formatCount(list.pages.length)} of ` : "";
  return `${loaded}${formatCount(list.total)}`;
}

export function PagesTab({
  status,
  active,
}: {
  status: OnCallStatus;
  active: ApiQuery<PageList>;
}): ReactElement {
  const resolved = useLiveApi<PageList>(RESOLVED_REQUEST);
  const activeList = active.response?.data;
  const activePages = useMemo(() => sortActivePages(activeList?.pages ?? []), [activeList]);
  return (
    <>
      <QueryPanel title="Active pages" note={describeCount(activeList)} query={active} isFlush>
        {() => {
          if (activePages.length > 0) return <PageItems pages={activePages} />;
          return status.chains.length > 0 ? (
            <EmptyState icon={CircleCheck} title="No active pages" />
          ) : (
            <NoChains />
          );
        }}
      </QueryPanel>
      {status.people.length > 0 && <OnCallNow />}
      {(resolved.error || !!resolved.response?.data.total) && (
        <QueryPanel
          title="Recently resolved"
          note={describeCount(resolved.response?.data)}
          query={resolved}
          isFlush
        >
          {({ pages }) => <PageItems pages={pages} initialCount={5} />}
        </QueryPanel>
      )}
    </>
  );
}

function PageItems({
  pages,
  initialCount,
}: {
  pages: readonly OnCallPage[];
  initialCount?: number;
}): ReactElement {
  return (
    <ItemList items={pages} itemKey={({ id }) => id} initialCount={initialCount}>
      {(page) => (
        <Item actions={<PageActions page={page} />}>
          <PageSummary page={page} title={<PageLink page={page} />} />
        </Item>
      )}
    </ItemList>
  );
}

function OnCallNow(): ReactNode {
  const query = useLiveApi<ScheduleList>(SCHEDULES_REQUEST);
  if (!query.error && !query.response?.data.schedules.length) return null;
  return (
    <QueryPanel title="On call now" query={query}>
      {({ schedules }) => (
        <div className="columns">
          {schedules.map((schedule) => (
            <div key={schedule.name}>
              <Link href={() => tabHref("schedules")}>{schedule.name}</Link>
              <CurrentShift schedule={schedule} />
            </div>
          ))}
        </div>
      )}
    </QueryPanel>
  );
}

function NoChains(): ReactElement {
  const action = (
    <Link className="button default" href={() => tabHref("groups")}>
      Show alert groups
    </Link>
  );
  return (
    <EmptyState icon={Siren} title="No escalation chains" action={action}>
      Alerts reach their receivers, but open no pages. To acknowledge and escalate them, define a chain in the
      file of <code>--on-call-config</code>.
    </EmptyState>
  );
}
