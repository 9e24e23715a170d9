// The links to all screens, in labeled groups. The rail collapses to icons, and is a bottom bar on a phone.

import { ChevronsRight, PanelLeftClose, PanelLeftOpen } from "lucide-react";
import { type ReactElement, useEffect } from "react";
import { Focusable } from "react-aria-components";
import { IconButton } from "../components/Button";
import { Link } from "../components/Link";
import { WithTooltip } from "../components/Overlay";
import { createPersistentStore, useStore } from "../lib/store";
import { type ScreenName, screenHref } from "../state/url";
import { NAVIGATION, NAVIGATION_GROUPS, SCREENS } from "./screens";
import { UserMenu } from "./UserMenu";
import "./NavigationRail.css";

/** `collapsed`, `expanded`, or an empty string if the user has not chosen. */
const railState = createPersistentStore("localStorage", "tricord.navigation");
const DEFAULT_STATE = innerWidth < 1100 ? "collapsed" : "expanded";

/** Scrolls a phone's bar by its width, or from its end back to its start. */
function showNextLinks(): void {
  const bar = document.querySelector(".rail-groups");
  if (!bar) return;

  const isAtEnd = bar.scrollLeft + bar.clientWidth >= bar.scrollWidth - 1;
  bar.scrollTo(isAtEnd ? 0 : bar.scrollLeft + bar.clientWidth, 0);
}

export function NavigationRail({ active }: { active: ScreenName }): ReactElement {
  const state = useStore(railState) || DEFAULT_STATE;
  const isCollapsed = state === "collapsed";

  // On a phone, the current screen's link can be outside the visible part of the bar.
  useEffect(() => {
    const link = document.querySelector(`.rail a[href^="${active}"][aria-current]`);
    const bar = link?.closest(".rail-groups");
    if (link && bar) bar.scrollBy(link.getBoundingClientRect().x - 0.4 * bar.clientWidth, 0);
  }, [active]);

  return (
    <nav className={`rail ${state}`} aria-label="Screens">
      <span className="logo" />
      <div className="rail-groups">
        {NAVIGATION_GROUPS.map((group) => (
          <fieldset key={group}>
            <legend className="secondary">{group}</legend>
            {NAVIGATION.filter((name) => SCREENS[name].group === group).map((name) => (
              <ScreenLink key={name} name={name} isActive={name === active} hasTooltip={isCollapsed} />
            ))}
          </fieldset>
        ))}
      </div>
      <div className="rail-footer">
        <IconButton icon={ChevronsRight} label="More screens" onPress={showNextLinks} />
        <UserMenu />
        <IconButton
          icon={isCollapsed ? PanelLeftOpen : PanelLeftClose}
          label={isCollapsed ? "Show the navigation labels" : "Hide the navigation labels"}
          onPress={() => railState.set(isCollapsed ? "expanded" : "collapsed")}
        />
      </div>
    </nav>
  );
}

function ScreenLink(props: { name: ScreenName; isActive: boolean; hasTooltip: boolean }): ReactElement {
  const { name, isActive, hasTooltip } = props;
  const { label, icon: Icon } = SCREENS[name];
  const link = (
    <Link href={() => screenHref(name)} aria-label={label} aria-current={isActive ? "page" : undefined}>
      <Icon />
      <span>{label}</span>
    </Link>
  );
  if (!hasTooltip) return link;

  return (
    <WithTooltip text={label} placement="right">
      <Focusable>{link}</Focusable>
    </WithTooltip>
  );
}
