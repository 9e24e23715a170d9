// The first screen: the open incidents, the traffic, the health of each layer and the changes, or else how to send data.

import { Plug } from "lucide-react";
import { type ReactElement, useEffect, useState } from "react";
import { useServices } from "../../api/catalog";
import { useIsDemo } from "../../api/demo";
import type { ServiceSummary } from "../../api/generated";
import { useInspection } from "../../api/incidents";
import { waitForRequests } from "../../api/useApi";
import { Link } from "../../components/Link";
import { Screen } from "../../components/Screen";
import { lazyComponent } from "../../lib/lazyComponent";
import { MINUTE_MS, type TimeRange } from "../../lib/time";
import { useTimeRange } from "../../state/timeRange";
import { screenHref, setParams, useParam } from "../../state/url";
import { DeliveryWarning } from "../on-call/DeliveryWarning";
import { hasSpans } from "../services/traffic";
import { AlertsPanel } from "./AlertsPanel";
import { ChangesPanel } from "./ChangesPanel";
import { HealthLayers } from "./HealthLayers";
import { IncidentsPanel } from "./IncidentsPanel";
import { Sources } from "./Sources";
import { isTenantEmpty, useStoredSignals } from "./storedSignals";
import { TrafficPanels } from "./TrafficPanels";
import "./overview.css";

/** The entities, the SLOs and the inspection are expensive, so they reload less often than the screen refreshes. */
const HEALTH_RELOAD_INTERVAL_MS = MINUTE_MS;

const DemoChecklist = lazyComponent(() => import("./DemoChecklist"));
const Setup = lazyComponent(() => import("./Setup"));

export default function OverviewScreen(): ReactElement {
  const isSetupRequested = useParam("setup") !== "";
  const services = useServices(useTimeRange()).response?.data.services;
  // The setup stays open when the first data arrives, so that the user sees the indicator change.
  const [wasEmpty, setWasEmpty] = useState(false);
  const isSetup = isSetupRequested || wasEmpty;
  const signals = useStoredSignals(isSetup || services?.length === 0);
  if (!wasEmpty && isTenantEmpty(signals)) setWasEmpty(true);
  const isDemo = useIsDemo();
  function closeSetup(): void {
    setWasEmpty(false);
    setParams({ setup: undefined });
  }
  if (isSetup) return <Setup signals={signals} onClose={closeSetup} />;
  return (
    <Screen title="Overview">
      {isDemo && <DemoChecklist fallback={<div aria-busy hidden />} />}
      <DeliveryWarning />
      <Health services={services} />
      <ChangesPanel />
      {services && !services.some(hasSpans) && <Sources hasServices={services.length > 0} />}
      <div className="row">
        <Link className="button quiet" href={() => screenHref("overview", { setup: "true" })}>
          <Plug />
          Send data to Tricord
        </Link>
      </div>
    </Screen>
  );
}

/** Returns the selected range, but follows the clock only once per reload interval. */
function useThrottledRange(): TimeRange {
  const range = useTimeRange();
  const [held, setHeld] = useState(range);

  const shiftMs = Math.max(Math.abs(range.startMs - held.startMs), Math.abs(range.endMs - held.endMs));
  const isRecent = range.isRelative && held.isRelative && shiftMs < HEALTH_RELOAD_INTERVAL_MS;
  if (shiftMs > 0 && !isRecent) setHeld(range);
  return held;
}

function Health({ services }: { services: readonly ServiceSummary[] | undefined }): ReactElement {
  // The expensive requests would slow the request for the services, so they wait for it, but only briefly.
  const [hasWaited, setHasWaited] = useState(false);
  useEffect(() => void waitForRequests().then(() => setHasWaited(true)), []);
  const isStarted = services !== undefined || hasWaited;

  const range = useThrottledRange();
  const inspection = useInspection(range.endMs, isStarted);
  return (
    <>
      <div className="columns">
        <div className="stack overview-problems">
          <IncidentsPanel inspection={inspection} />
          <AlertsPanel />
        </div>
        {services?.some(hasSpans) && <TrafficPanels services={services} />}
      </div>
      {isStarted ? (
        <HealthLayers range={range} inspection={inspection} services={services ?? []} />
      ) : (
        <div className="skeleton" aria-busy style={{ height: 120 }} />
      )}
    </>
  );
}
