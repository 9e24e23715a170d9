// Pages, alert groups, silences, schedules, receivers, the history and noisy rules of one tenant.

import { Building2, Siren } from "lucide-react";
import { type ReactElement, useEffect } from "react";
import type { OnCallStatus, PageList } from "../../api/generated";
import { ON_CALL_PATH, STATUS_REQUEST } from "../../api/onCall";
import { type ApiQuery, useLiveApi } from "../../api/useApi";
import { SegmentedControl } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState } from "../../components/status";
import { formatCount } from "../../lib/format";
import { useTenant } from "../../state/session";
import { currentHref, openHref, setParams, useChoiceParam, useParam } from "../../state/url";
import { AddEntryButton } from "../setup/buttons";
import { RECEIVERS, useSetupList } from "../setup/sections";
import { ActionHost } from "./ActionHost";
import { parseFragment } from "./alertmanagerLinks";
import { DeliveryWarning } from "./DeliveryWarning";
import { GroupsTab } from "./GroupsTab";
import { HistoryTab } from "./HistoryTab";
import { NoiseTab } from "./NoiseTab";
import { PageDetails } from "./PageDetails";
import { PagesTab } from "./PagesTab";
import { ReceiversTab } from "./ReceiversTab";
import { PermissionNotice, ResponderMenu } from "./responder";
import { SchedulesTab } from "./SchedulesTab";
import { SilencesTab } from "./SilencesTab";
import { TAB_LABELS, TAB_NAMES, tabHref } from "./tabs";

const ACTIVE_PAGES_REQUEST = { path: `${ON_CALL_PATH}/pages`, params: { state: "active" } };

export default function OnCallScreen(): ReactElement {
  useAlertmanagerLinks();
  const tenants = useTenant().split("|");
  const query = useLiveApi<OnCallStatus>(tenants.length === 1 ? STATUS_REQUEST : undefined);
  const status = query.response?.data;
  if (status?.enabled) return <Tabs status={status} statusQuery={query} />;
  return (
    <Screen title="On-call">
      {tenants.length > 1 ? (
        <TenantChoice tenants={tenants} />
      ) : (
        <QueryResult query={query}>{() => <NotConfigured />}</QueryResult>
      )}
    </Screen>
  );
}

function useAlertmanagerLinks(): void {
  useEffect(() => {
    function convertFragment(): void {
      const params = parseFragment(location.hash);
      if (params) setParams(params, { replace: true });
    }
    convertFragment();
    addEventListener("hashchange", convertFragment);
    return () => removeEventListener("hashchange", convertFragment);
  }, []);
}

function Tabs({
  status,
  statusQuery,
}: {
  status: OnCallStatus;
  statusQuery: ApiQuery<OnCallStatus>;
}): ReactElement {
  const [tab, pageId] = [useChoiceParam("tab", ["pages", ...TAB_NAMES]), useParam("page")];
  const active = useLiveApi<PageList>(ACTIVE_PAGES_REQUEST);
  const openCount =
    active.response?.data.pages.filter(({ state, is_muted }) => state === "open" && !is_muted).length ?? 0;
  const counter = openCount > 0 ? `(${formatCount(openCount)})` : "";
  const options = TAB_NAMES.map((value) => ({
    value,
    label: value === "pages" ? `${TAB_LABELS.pages} ${counter}`.trim() : TAB_LABELS[value],
  }));
  return (
    <Screen title={`${counter} ${TAB_LABELS[tab]} · On-call`.trim()} className="on-call">
      <div className="on-call-tabs row wrap">
        <SegmentedControl
          label="On-call view"
          options={options}
          value={tab}
          onChange={(name) => openHref(tabHref(name))}
        />
        <ResponderMenu />
      </div>
      <PermissionNotice />
      {tab !== "receivers" && <DeliveryWarning />}
      {tab === "pages" && <PagesTab status={status} active={active} />}
      {tab === "groups" && <GroupsTab status={status} />}
      {tab === "silences" && <SilencesTab />}
      {tab === "schedules" && <SchedulesTab status={status} />}
      {tab === "receivers" && (
        <QueryResult query={statusQuery}>{() => <ReceiversTab status={status} />}</QueryResult>
      )}
      {tab === "history" && <HistoryTab status={status} />}
      {tab === "noise" && <NoiseTab />}
      {pageId && <PageDetails key={pageId} id={pageId} />}
      <ActionHost />
    </Screen>
  );
}

function TenantChoice({ tenants }: { tenants: readonly string[] }): ReactElement {
  const links = [...new Set(tenants)].filter(Boolean).map((tenant) => (
    <Link key={tenant} className="button default" href={() => currentHref({ tenant })}>
      {tenant}
    </Link>
  ));
  return (
    <EmptyState icon={Building2} title="Choose one tenant" action={links}>
      Each tenant has its own pages, silences and schedules.
    </EmptyState>
  );
}

function NotConfigured(): ReactElement {
  const tenant = useTenant();
  const prefix = tenant === "default" ? "" : `${tenant}@`;
  const onCallFlag = `--on-call-config ${prefix}on-call.yaml`;
  const flags = `--alertmanager-config ${prefix}alertmanager.yaml\n${onCallFlag}`;
  const stored = useSetupList(RECEIVERS).response?.data;
  if (stored && !stored.read_only_reason) {
    const showReceivers = (): void => openHref(tabHref("receivers"));
    const button = (
      <AddEntryButton section={RECEIVERS} list={stored} variant="primary" onSuccess={showReceivers} />
    );
    return (
      <EmptyState icon={Siren} title="Nobody is notified yet" action={button}>
        Send alerts and incidents to Slack, email, PagerDuty or another service. For escalation chains and
        schedules, start Tricord with <code>{onCallFlag}</code>.
      </EmptyState>
    );
  }

  return (
    <EmptyState
      icon={Siren}
      title="Notifications are not enabled for this tenant"
      action={<pre className="code-block">{flags}</pre>}
    >
      To route and silence alerts, ask an administrator to add a receiver, or start Tricord with an
      Alertmanager configuration file. An on-call file adds escalation chains and schedules.
    </EmptyState>
  );
}
