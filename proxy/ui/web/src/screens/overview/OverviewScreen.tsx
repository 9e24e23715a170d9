// The first screen: what is firing, what changed and which services are unhealthy, or else how to send data.

import { Plug } from "lucide-react";
import { type ReactElement, useState } from "react";
import { useServices } from "../../api/catalog";
import { useIsDemo } from "../../api/demo";
import { Link } from "../../components/Link";
import { Screen } from "../../components/Screen";
import { useTimeRange } from "../../state/timeRange";
import { screenHref, setParams, useParam } from "../../state/url";
import { IncidentsPanel } from "../alerts/IncidentsPanel";
import { ServicesPanel } from "../services/ServicesPanel";
import { hasSpans } from "../services/traffic";
import { ChangesPanel } from "./ChangesPanel";
import { DemoChecklist } from "./DemoChecklist";
import { Setup } from "./Setup";
import { Sources } from "./Sources";
import { isTenantEmpty, useStoredSignals } from "./storedSignals";
import "./overview.css";

/** The header and 15 rows. */
const SERVICES_HEIGHT = 628;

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
      {isDemo && <DemoChecklist />}
      <div className="columns">
        <IncidentsPanel />
        <ChangesPanel />
      </div>
      {services?.length !== 0 && <ServicesPanel maxHeight={SERVICES_HEIGHT} />}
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
