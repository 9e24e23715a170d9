// Instructions for sending data, with an indicator for each signal.

import { ArrowRight, BellRing, CircleCheck, CircleDashed, Crosshair, UserPlus } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { requestUrl } from "../../api/client";
import { credentialScheme } from "../../api/credentials";
import type { Whoami } from "../../api/generated";
import { Button, CopyButton } from "../../components/Button";
import { SegmentedControl } from "../../components/inputs";
import { Link } from "../../components/Link";
import { Panel, QueryResult } from "../../components/Panel";
import { PropertyList } from "../../components/PropertyList";
import { Screen } from "../../components/Screen";
import { Notice } from "../../components/status";
import { quote } from "../../lib/escape";
import { useIdentity, useIsClusterAdmin, useTenant } from "../../state/session";
import { useAutoRefresh } from "../../state/timeRange";
import { screenHref, setParams, useChoiceParam } from "../../state/url";
import { metricHref, streamHref } from "./Sources";
import { SNIPPETS } from "./snippets";
import type { StoredSignals } from "./storedSignals";

const POLL_INTERVAL_MS = 2000;
const SENDERS = ["curl", "sdk", "collector", "prometheus", "alloy", "pyroscope"] as const;
const RECENT = { from: "now-5m", to: undefined };

const SIGNALS = [
  { signal: "metrics", label: "Metrics", action: "Chart", href: (name: string) => metricHref(name, RECENT) },
  { signal: "logs", label: "Logs", action: "Read", href: streamHref },
  {
    signal: "traces",
    label: "Traces",
    action: "Search",
    href: (name: string) => screenHref("traces", { q: name && `{ resource.service.name = ${quote(name)} }` }),
  },
  {
    signal: "profiles",
    label: "Profiles",
    action: "View",
    href: (name: string) => screenHref("profiles", { query: name && `{service_name=${quote(name)}}` }),
  },
] as const;

export default function Setup({
  signals,
  onClose,
}: {
  signals: StoredSignals;
  onClose(): void;
}): ReactElement {
  const tenant = useTenant();
  const hasData = Object.values(signals).some(({ example }) => example !== undefined);
  return (
    <Screen title="Send data to Tricord">
      <div className="overview-setup stack">
        <div className="row wrap">
          <div className="overview-setup-title">
            <h2>Send data to Tricord</h2>
            <p className="secondary">
              The tenant <strong>{tenant}</strong> {hasData ? "has data" : "has no data yet"}. Tricord accepts
              metrics, logs, traces and profiles from the clients that you already use.
            </p>
          </div>
          {hasData && (
            <Button variant="primary" icon={ArrowRight} onPress={onClose}>
              Open the overview
            </Button>
          )}
        </div>
        <SignalIndicators signals={signals} />
        <SnippetPanel />
        <NextSteps />
        <Notice>
          To look around first, run <code>tricord demo</code>. It starts a separate server with a simulated
          shop and an incident in progress.
        </Notice>
      </div>
    </Screen>
  );
}

function NextSteps(): ReactNode {
  if (!useIsClusterAdmin()) return null;
  return (
    <nav className="row wrap" aria-label="Next steps">
      <Link className="button default" href={() => screenHref("targets")}>
        <Crosshair />
        Scrape a host or exporter
      </Link>
      <Link className="button default" href={() => screenHref("on-call", { tab: "receivers" })}>
        <BellRing />
        Get notified in Slack or by email
      </Link>
      <Link className="button default" href={() => screenHref("status", { tab: "team" })}>
        <UserPlus />
        Invite teammates
      </Link>
    </nav>
  );
}

function SignalIndicators({ signals }: { signals: StoredSignals }): ReactElement {
  const isWaiting = Object.values(signals).some(({ example }) => example === undefined);
  useAutoRefresh(isWaiting, POLL_INTERVAL_MS);
  return (
    <div className="overview-signals" aria-live="polite">
      {SIGNALS.map(({ signal, label, action, href }) => {
        const { query, example } = signals[signal];
        return (
          <Panel key={signal} title={label}>
            <QueryResult query={query} skeletonHeight={20}>
              {() =>
                example === undefined ? (
                  <span className="row secondary">
                    <CircleDashed />
                    Waiting for data
                  </span>
                ) : (
                  <span className="row">
                    <CircleCheck className="text-ok" role="img" aria-label="Received" />
                    <Link className="truncate" href={() => href(example)}>
                      {action} {example}
                    </Link>
                  </span>
                )
              }
            </QueryResult>
          </Panel>
        );
      })}
    </div>
  );
}

/** Returns the addresses that accept writes. The HTTP port also accepts OTLP, even behind a path prefix. */
function listEndpoints(url: string, { otlp }: Whoami): [string, string][] {
  const endpoints: [string, string][] = [["HTTP, including OTLP", url]];
  if (otlp) endpoints.push(["OTLP over gRPC", `${location.hostname}:${otlp.grpc_port}`]);
  return endpoints;
}

function SnippetPanel(): ReactElement {
  const [identity, tenant, sender] = [useIdentity(), useTenant(), useChoiceParam("sender", SENDERS)];
  const { features, authenticated, rights } = identity;
  const url = features.ingestion
    ? requestUrl({ path: "/" }).slice(0, -1)
    : `${location.protocol}//INGESTER:7300`;
  const scheme = credentialScheme() ?? "Bearer";
  const { description, render } = SNIPPETS[sender];
  const text = render({ url, tenant, scheme: authenticated ? scheme : undefined });
  return (
    <Panel title="Configure a client">
      <SegmentedControl
        label="Client"
        options={SENDERS.map((value) => ({ value, label: SNIPPETS[value].label }))}
        value={sender}
        onChange={(value) => setParams({ sender: value }, { replace: true })}
      />
      {!features.ingestion && (
        <Notice>This proxy accepts no writes. Replace INGESTER with the address of the ingesters.</Notice>
      )}
      {!rights.includes("write") && (
        <Notice tone="warning">
          Your credentials cannot write. Use credentials with the write permission.
        </Notice>
      )}
      <div className="row">
        <p className="fill">
          {description} {authenticated && "Supply your credentials for the names in capitals."}
        </p>
        <CopyButton label="Copy" getText={() => text} />
      </div>
      <pre className="code-block">{text}</pre>
      <PropertyList properties={listEndpoints(url, identity)} renderValue={(_, value) => value} />
    </Panel>
  );
}
