// The configured receivers, people, escalation chains and hooks, with the state of their deliveries.

import { Clock, Send } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type {
  EscalationChainStatus,
  EscalationChainStep,
  HistoryEvent,
  OnCallHistory,
  OnCallStatus,
  ReceiverStatus,
  SetupEntry,
  SetupList,
} from "../../api/generated";
import { HISTORY_PATH } from "../../api/onCall";
import { useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { Panel } from "../../components/Panel";
import { Badge, Notice } from "../../components/status";
import { capitalize, formatCount, pluralize } from "../../lib/format";
import { EntryButtons, SectionButtons } from "../setup/buttons";
import { RECEIVERS, useSetupList } from "../setup/sections";
import { showDialog } from "./dialogs";
import { AbsoluteTime, ItemList, RelativeTime } from "./display";
import { findFailingReceivers } from "./pages";
import { ActionButton } from "./responder";
import { TestDialog, type TestTarget } from "./TestDialog";
import { tabHref } from "./tabs";

/** The status clears an error after a success. The history has the notifications of the last day that were dropped. */
const DROPPED_REQUEST = { path: HISTORY_PATH, params: { event: "notification_failed" } };
/** The receiver of the alerts that match no stored receiver. */
const UNROUTED_RECEIVER = "nobody";
/** Can follow the name of a stored receiver, to distinguish it from those of an Alertmanager file. */
const STORED_SUFFIX = " (stored)";
const DEFAULT_REPEAT_INTERVAL = "4h";

export function ReceiversTab({ status }: { status: OnCallStatus }): ReactElement {
  const { people, chains, hooks } = status;
  const droppedQuery = useApi<OnCallHistory>(DROPPED_REQUEST);
  const dropped = droppedQuery.response?.data.events ?? [];
  const failing = new Set(findFailingReceivers(status));
  const receivers = status.receivers
    .filter(({ name, integrations }) => name !== UNROUTED_RECEIVER || integrations.length > 0)
    .sort((a, b) => Number(failing.has(b.name)) - Number(failing.has(a.name)));
  const stored = useSetupList(RECEIVERS).response?.data;

  const names = new Set(receivers.map(({ name }) => name));
  const listedName = (name: string): string =>
    names.has(name + STORED_SUFFIX) ? name + STORED_SUFFIX : name;
  const entries = new Map(stored?.entries.map((entry) => [listedName(entry.name), entry]));
  return (
    <div className="columns">
      <div className="stack">
        {droppedQuery.error && (
          <Notice tone="warning">Cannot list the dropped notifications: {droppedQuery.error.message}</Notice>
        )}
        <Panel
          title="Receivers"
          note={formatCount(receivers.length)}
          actions={stored && <SectionButtons section={RECEIVERS} list={stored} />}
          isFlush
        >
          {stored?.read_only_reason && <Notice>{capitalize(stored.read_only_reason)}.</Notice>}
          {receivers.length === 0 && (
            <Notice tone="warning">There is no receiver, so nobody is notified.</Notice>
          )}
          <ItemList items={receivers} itemKey={({ name }) => name}>
            {(receiver) => (
              <ReceiverItem
                receiver={receiver}
                dropped={dropped}
                stored={stored}
                entry={entries.get(receiver.name)}
              />
            )}
          </ItemList>
        </Panel>
      </div>
      {people.length + chains.length + hooks.length > 0 && (
        <div className="stack">
          <ListPanel title="Escalation chains" items={chains}>
            {(chain) => <ChainItem chain={chain} />}
          </ListPanel>
          <ListPanel title="People" items={people}>
            {({ name, receivers }) => (
              <div className="row">
                <div className="fill">
                  <h3>{name}</h3>
                  <p className="secondary">{receivers.join(", ")}</p>
                </div>
                <TestButton name={name} target={{ person: name }} />
              </div>
            )}
          </ListPanel>
          <ListPanel title="Remediation hooks" items={hooks}>
            {({ name, dry_run, recent_runs, max_runs }) => (
              <div className="row wrap">
                <h3>{name}</h3>
                {dry_run && <Badge>Dry run</Badge>}
                {recent_runs >= max_runs && <Badge tone="warning">Run limit reached</Badge>}
                <span className="secondary">
                  {formatCount(recent_runs)} of {pluralize(max_runs, "run")} used
                </span>
              </div>
            )}
          </ListPanel>
        </div>
      )}
    </div>
  );
}

interface ListPanelProps<T> {
  title: string;
  items: readonly T[];
  children(item: T): ReactNode;
}

function ListPanel<T extends { name: string }>({ title, items, children }: ListPanelProps<T>): ReactNode {
  if (items.length === 0) return null;
  return (
    <Panel title={title} note={formatCount(items.length)} isFlush>
      <ItemList items={items} itemKey={({ name }) => name}>
        {children}
      </ItemList>
    </Panel>
  );
}

function TestButton({ name, target }: { name: string; target: TestTarget }): ReactElement {
  return (
    <ActionButton
      icon={Send}
      aria-label={`Send test to ${name}`}
      onPress={() => showDialog(<TestDialog name={name} target={target} />)}
    >
      Send test
    </ActionButton>
  );
}

function LastDropped({ event }: { event: HistoryEvent | undefined }): ReactNode {
  return (
    event && (
      <p className="text-warning">
        Dropped a notification <RelativeTime time={event.time} />: {event.message}
      </p>
    )
  );
}

function describeRoutes({ settings }: SetupEntry): string {
  const sources = ["alerts", "incidents"].filter((source) => settings[source] !== "none");
  const selection = sources.map((source) => `${settings[source]} ${source}`).join(" and ");
  if (!selection) return "Gets nothing";

  const filter = settings.matchers ? ` with ${settings.matchers}` : "";
  return `Gets ${selection}${filter}, repeated every ${settings.repeat_interval ?? DEFAULT_REPEAT_INTERVAL}`;
}

interface ReceiverItemProps {
  receiver: ReceiverStatus;
  dropped: readonly HistoryEvent[];
  stored: SetupList | undefined;
  entry: SetupEntry | undefined;
}

/** Turns a name such as `slack[0]` into `Slack`, and `slack[1]` into `Slack 2`. */
function integrationLabel(name: string): string {
  const label = name.replace(/\[(\d+)\]$/, (_, index) => (index === "0" ? "" : ` ${Number(index) + 1}`));
  return capitalize(label).replace("Pagerduty", "PagerDuty");
}

function ReceiverItem(props: ReceiverItemProps): ReactElement {
  const { name, integrations } = props.receiver;
  const { entry } = props;
  const dropped = props.dropped.filter(({ receiver }) => receiver === name);
  return (
    <div className="row">
      <div className="fill">
        <h3>
          <Link href={() => tabHref("history", { receiver: name })} title="Show the history">
            {name}
          </Link>
        </h3>
        {entry && <p>{describeRoutes(entry)}</p>}
        {entry?.error && <p className="text-error">{capitalize(entry.error)}</p>}
        {integrations.length === 0 && <p className="secondary">No integrations</p>}
        {integrations.map(({ name: integration, pending, last_error }) => (
          <div key={integration}>
            <span className="secondary">{integrationLabel(integration)}</span>{" "}
            {pending > 0 && (
              <Badge tone="warning" icon={Clock}>
                {formatCount(pending)} pending
              </Badge>
            )}
            {last_error && <p className="text-error">Last error: {last_error}</p>}
            <LastDropped event={dropped.find((event) => event.integration === integration)} />
          </div>
        ))}
      </div>
      {integrations.length > 0 && <TestButton name={name} target={{ receiver: name }} />}
      {props.stored && entry && <EntryButtons section={RECEIVERS} list={props.stored} entry={entry} />}
    </div>
  );
}

function describeStep({ hook, schedules = [], people = [], receivers = [] }: EscalationChainStep): string {
  if (hook) return `Call the hook ${hook}`;
  const targets = [...schedules.map((name) => `the person on call for ${name}`), ...people, ...receivers];
  return `Notify ${targets.join(" and ")}`;
}

function ChainItem({ chain }: { chain: EscalationChainStatus }): ReactElement {
  const { name, receivers, steps, repeat, fallback_receiver, gaps } = chain;
  return (
    <div className="section">
      <h3>{name}</h3>
      <p className="secondary">
        {receivers.length > 0
          ? `Pages for alerts that are routed to ${receivers.join(", ")}`
          : "Pages for an external Alertmanager"}
      </p>
      <ol className="on-call-steps">
        {steps.map((step, index) => (
          <li key={index}>
            {describeStep(step)}, then wait {step.wait}.
          </li>
        ))}
      </ol>
      <p>
        {repeat > 0 ? `Repeat ${pluralize(repeat, "time")}, then` : "Finally,"} notify the fallback receiver{" "}
        {fallback_receiver}.
      </p>
      {gaps[0] && (
        <Notice tone="warning">
          <p>
            No step reaches anyone from <AbsoluteTime time={gaps[0].start} /> to{" "}
            <AbsoluteTime time={gaps[0].end} />
            {gaps.length > 1 && `, and in ${pluralize(gaps.length - 1, "later gap")} of the next two weeks`}.{" "}
            <Link href={() => tabHref("schedules")}>Show the schedules</Link>
          </p>
        </Notice>
      )}
    </div>
  );
}
