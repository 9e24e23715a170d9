// The top bar: the screen's name, and the tenant, clusters, environment and time range that all screens share.

import {
  Bookmark,
  Building2,
  ChevronDown,
  ChevronRight,
  FlaskConical,
  Layers,
  Link2,
  RefreshCw,
} from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { Form } from "react-aria-components";
import { useEnvironmentNames } from "../api/catalog";
import { useIsDemo } from "../api/demo";
import { useHasIncompleteData } from "../api/useApi";
import { Button, CopyButton, IconButton } from "../components/Button";
import { Select, TextField } from "../components/inputs";
import { Link } from "../components/Link";
import { PopoverDialog } from "../components/Overlay";
import { Badge } from "../components/status";
import { lazyComponent } from "../lib/lazyComponent";
import { PaletteButton } from "../palette/dialogs";
import { incidentHref } from "../state/links";
import { useEnvironment, useIdentity, useTenant } from "../state/session";
import { rangeParams, refresh, useTimeRange, useTimeZone } from "../state/timeRange";
import { currentHref, screenHref, setParams, useParam } from "../state/url";
import { ClusterSelector } from "./ClusterSelector";
import { SCREENS, type ScreenDefinition } from "./screens";
import { TimePicker } from "./TimePicker";

const SavedViews = lazyComponent(() => import("./SavedViews"));

export function TopBar({ screen }: { screen: ScreenDefinition }): ReactElement {
  const [tenant, range, tz] = [useTenant(), useTimeRange(), useTimeZone()];
  const incident = useParam("incident");
  const parent = incident ? "incident" : screen.parent;
  const isDemo = useIsDemo();
  const hasIncompleteData = useHasIncompleteData();
  const permalink = (): string =>
    new URL(currentHref({ ...rangeParams(range), tenant, tz }), location.href).href;
  return (
    <header className="top-bar">
      <div className="breadcrumbs row">
        {parent && (
          <>
            <Link href={() => (incident ? incidentHref(incident) : screenHref(parent))}>
              {SCREENS[parent].label}
            </Link>
            <ChevronRight />
          </>
        )}
        <strong className="truncate">{screen.label}</strong>
        {isDemo && (
          <Badge tone="warning" icon={FlaskConical}>
            Simulated data
          </Badge>
        )}
        {hasIncompleteData && <Badge tone="warning">Partial data</Badge>}
      </div>
      <PaletteButton />
      <TenantSelector />
      <ClusterSelector />
      {screen.hasEnvironment && <EnvironmentSelector key={tenant} />}
      {screen.hasTimeRange && <TimePicker />}
      <div className="top-bar-icons">
        <IconButton icon={RefreshCw} label="Refresh" onPress={refresh} />
        <PopoverDialog label="Views" trigger={<IconButton icon={Bookmark} label="Views" />}>
          {(close) => <SavedViews onOpen={close} />}
        </PopoverDialog>
        <CopyButton icon={Link2} label="Copy link" getText={permalink} isIconOnly />
      </div>
    </header>
  );
}

function selectTenant(tenant: string): void {
  setParams({ tenant, clusters: undefined, env: undefined, related: undefined });
}

function TenantSelector(): ReactElement {
  const { tenants, all_tenants } = useIdentity();
  const tenant = useTenant();
  const trigger = (
    <Button icon={Building2} aria-label={`Tenant: ${tenant}`}>
      <span className="truncate">{tenant}</span>
      <ChevronDown />
    </Button>
  );
  return (
    <PopoverDialog label="Tenant" trigger={trigger}>
      {(close) => {
        function select(name: string): void {
          selectTenant(name);
          close();
        }
        return (
          <div className="stack">
            <div className="choice-list">
              <h2 className="secondary">Tenant</h2>
              {[...new Set([...tenants, ...(all_tenants ? [tenant] : [])])].sort().map((name) => (
                <Button
                  key={name}
                  variant="quiet"
                  aria-current={name === tenant}
                  onPress={() => select(name)}
                >
                  <span className="truncate">{name}</span>
                </Button>
              ))}
            </div>
            {all_tenants && (
              <Form
                onSubmit={(event) => {
                  event.preventDefault();
                  select(String(new FormData(event.currentTarget).get("tenant")).trim());
                }}
              >
                <TextField label="Open another tenant" name="tenant" isRequired />
              </Form>
            )}
          </div>
        );
      }}
    </PopoverDialog>
  );
}

function EnvironmentSelector(): ReactNode {
  const selected = useEnvironment();
  const names = new Set([selected, ...useEnvironmentNames(useTimeRange())]);
  names.delete("");
  if (names.size === 0) return null;
  const options = ["", ...[...names].sort()].map((value) => ({ value, label: value || "All environments" }));
  return (
    <Select
      label="Environment"
      icon={Layers}
      options={options}
      value={selected}
      onChange={(env) => setParams({ env })}
    />
  );
}
