// The frame around all screens: the navigation rail, the top bar and the Related panel.

import type { ReactElement } from "react";
import { LocalDataNotice } from "../components/LocalDataNotice";
import { WORKSPACE_ID } from "../components/SidePanel";
import { lazyComponent } from "../lib/lazyComponent";
import { GlobalDialogs } from "../palette/dialogs";
import { useTenant } from "../state/session";
import { useAutoRefresh, useTimeRange } from "../state/timeRange";
import { useParam, useScreenName } from "../state/url";
import { ClusterGuard } from "./ClusterSelector";
import { ErrorBoundary } from "./ErrorBoundary";
import { NavigationRail } from "./NavigationRail";
import { SCREENS, toScreenName } from "./screens";
import { TopBar } from "./TopBar";
import "./Shell.css";

const RelatedPanel = lazyComponent(() => import("../related/RelatedPanel"));

const SCREEN_PLACEHOLDER = (
  <div className="screen stack" role="status" aria-label="Loading" aria-busy>
    <div className="skeleton" style={{ height: 32 }} />
    <div className="skeleton" style={{ height: 240 }} />
    <div className="skeleton fill" />
  </div>
);

export function Shell(): ReactElement {
  const name = toScreenName(useScreenName());
  const screen = SCREENS[name];
  const [tenant, related] = [useTenant(), useParam("related")];
  const incident = useParam("incident");
  const { isRelative } = useTimeRange();
  useAutoRefresh(screen.isLive && (isRelative || !screen.hasTimeRange));
  return (
    <div className="shell">
      <button
        type="button"
        className="skip-link button"
        onClick={() => document.querySelector("main")?.focus()}
      >
        Skip to content
      </button>
      <NavigationRail active={incident ? "incidents" : (screen.parent ?? name)} />
      <TopBar screen={screen} />
      <GlobalDialogs />
      <div id={WORKSPACE_ID}>
        {/* The key discards the previous tenant's results instead of showing them dimmed. */}
        <main key={`${tenant}/${name}`} tabIndex={-1}>
          <ErrorBoundary>
            <ClusterGuard>
              {screen.localData && <LocalDataNotice subject={screen.localData} />}
              <screen.component fallback={SCREEN_PLACEHOLDER} />
              {related && <RelatedPanel />}
            </ClusterGuard>
          </ErrorBoundary>
        </main>
      </div>
    </div>
  );
}
