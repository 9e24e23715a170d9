// The frame around all screens: the navigation rail, the top bar and the Related panel.

import type { ReactElement } from "react";
import { Focusable } from "react-aria-components";
import { Link } from "../components/Link";
import { LocalDataNotice } from "../components/LocalDataNotice";
import { WithTooltip } from "../components/Overlay";
import { WORKSPACE_ID } from "../components/SidePanel";
import { lazyComponent } from "../lib/lazyComponent";
import { GlobalDialogs } from "../palette/dialogs";
import { useTenant } from "../state/session";
import { useAutoRefresh, useTimeRange } from "../state/timeRange";
import { type ScreenName, screenHref, useParam, useScreenName } from "../state/url";
import { ClusterGuard } from "./ClusterSelector";
import { ErrorBoundary } from "./ErrorBoundary";
import { NAVIGATION, SCREENS, toScreenName } from "./screens";
import { TopBar } from "./TopBar";
import { UserMenu } from "./UserMenu";
import "./Shell.css";

const RelatedPanel = lazyComponent(() => import("../related/RelatedPanel"));

export function Shell(): ReactElement {
  const name = toScreenName(useScreenName());
  const screen = SCREENS[name];
  const [tenant, related] = [useTenant(), useParam("related")];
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
      <NavigationRail active={screen.parent ?? name} />
      <TopBar screen={screen} />
      <GlobalDialogs />
      <div id={WORKSPACE_ID}>
        {/* The key discards the previous tenant's results instead of showing them dimmed. */}
        <main key={`${tenant}/${name}`} tabIndex={-1}>
          <ErrorBoundary>
            <ClusterGuard>
              {screen.localData && <LocalDataNotice subject={screen.localData} />}
              <screen.component />
              {related && <RelatedPanel />}
            </ClusterGuard>
          </ErrorBoundary>
        </main>
      </div>
    </div>
  );
}

function NavigationRail({ active }: { active: ScreenName }): ReactElement {
  return (
    <nav className="rail" aria-label="Screens">
      <span className="logo" />
      {NAVIGATION.map((name) => {
        const { label, icon: Icon } = SCREENS[name];
        return (
          <WithTooltip key={name} text={label} placement="right">
            <Focusable>
              <Link
                href={() => screenHref(name)}
                aria-label={label}
                aria-current={name === active ? "page" : undefined}
              >
                <Icon />
              </Link>
            </Focusable>
          </WithTooltip>
        );
      })}
      <span className="fill" />
      <UserMenu />
    </nav>
  );
}
