// One panel of a dashboard. It sends its queries only while it is visible.

import { Info } from "lucide-react";
import {
  Component,
  type ReactElement,
  type ReactNode,
  type RefCallback,
  useCallback,
  useMemo,
  useState,
} from "react";
import { IconButton } from "../../components/Button";
import { Panel, QueryResult } from "../../components/Panel";
import { Notice } from "../../components/status";
import { capitalize, clip } from "../../lib/format";
import { useElementSize } from "../../lib/useElementSize";
import { useTimeZone } from "../../state/timeRange";
import { PanelLinks } from "./DashboardLinks";
import { type PanelData, usePanelData } from "./data/load";
import { selectMarkers } from "./data/markers";
import { prepareFrames } from "./data/overrides";
import { IgnoredOptions } from "./IgnoredOptions";
import { ignoredPanelOptions } from "./model/ignoredOptions";
import { interpolate, type Variables } from "./model/interpolate";
import { upgradePanel } from "./model/legacy";
import { resolveLinks } from "./model/links";
import { type PanelJson, requireFeature, UnsupportedError, withoutNulls } from "./model/schema";
import { PanelMenu } from "./panels/PanelMenu";
import { planPanel, VIEWS } from "./panels/registry";
import { TextView } from "./panels/TextView";
import type { DashboardContext } from "./useDashboardContext";

/** The step follows the panel's width in multiples of this, so that resizing rarely repeats the queries. */
const WIDTH_STEP = 100;
const MAX_DESCRIPTION_LENGTH = 600;

interface DashboardPanelProps {
  id: string;
  json: PanelJson;
  /** The dashboard's variables, with the values of this repetition. */
  variables: Variables;
  context: DashboardContext;
  /** Replaces the menu. */
  actions?: ReactNode;
}

function useIsVisible(): [RefCallback<HTMLElement>, boolean] {
  const [isVisible, setIsVisible] = useState(false);
  const ref = useCallback((element: HTMLElement | null) => {
    const observer = new IntersectionObserver((entries) => setIsVisible(!!entries.at(-1)?.isIntersecting));
    if (element) observer.observe(element);
    return () => observer.disconnect();
  }, []);
  return [ref, isVisible];
}

function attempt<T>(compute: () => T): T | Error {
  try {
    return compute();
  } catch (error) {
    return error as Error;
  }
}

function describeTimeOverride(json: PanelJson, { variables, now }: DashboardContext): string {
  if (json.hideTimeOverride) return "";
  const from = now ? interpolate(json.timeFrom, variables) : "";
  const shift = interpolate(json.timeShift, variables);
  const period = from.includes("/") ? `Since ${from}` : `Last ${from.replace(/^now-/, "")}`;
  return [from && period, shift && `${shift} earlier`].filter(Boolean).join(", ");
}

export function DashboardPanel({ id, json, variables, context, actions }: DashboardPanelProps): ReactElement {
  const [visibilityRef, isVisible] = useIsVisible();
  const [sizeRef, size] = useElementSize();
  const width = Math.ceil(size.width / WIDTH_STEP) * WIDTH_STEP;
  const panel = useMemo(() => attempt(() => upgradePanel(withoutNulls(json))), [json]);
  const plan =
    panel instanceof Error ? panel : attempt(() => planPanel(panel, { ...context, variables }, width));
  const queries = plan instanceof Error ? [] : plan;
  const query = usePanelData(isVisible && width > 0 ? queries : []);

  const title = interpolate(json.title, variables);
  const description = clip(interpolate(json.description, variables), MAX_DESCRIPTION_LENGTH);
  const ignored = useMemo(() => attempt(() => ignoredPanelOptions(json, variables)), [json, variables]);
  const menu = (
    <>
      <span className="dashboard-panel-flags">
        <PanelLinks links={resolveLinks(json.links, variables)} />
        {Array.isArray(ignored) && !(plan instanceof Error) && <IgnoredOptions isCompact names={ignored} />}
      </span>
      <span className="dashboard-panel-menu">
        {description && <IconButton isSmall icon={Info} label={description} />}
        {queries.length > 0 && !(panel instanceof Error) && (
          <PanelMenu {...{ title, panel, variables, queries }} data={query.response?.data}>
            <DashboardPanel {...{ id, json, variables, context }} actions={false} />
          </PanelMenu>
        )}
      </span>
    </>
  );

  function renderContent(): ReactNode {
    if (panel instanceof Error || plan instanceof Error) return <PanelError error={plan as Error} />;
    if (panel.type === "text") return <TextView options={panel.options} variables={variables} />;
    if (queries.length === 0) return <p className="dashboard-empty">No queries</p>;
    return (
      <QueryResult query={query} skeletonHeight={size.height - 40}>
        {(data) => <PanelContent {...{ id, title, panel, data, variables, context }} />}
      </QueryResult>
    );
  }

  return (
    <div ref={visibilityRef} className="dashboard-panel">
      <div ref={sizeRef} className={title || actions ? "" : "untitled"}>
        <Panel
          title={title}
          note={describeTimeOverride(json, { ...context, variables })}
          actions={actions ?? menu}
        >
          <PanelBoundary resetKeys={[json, query.response]}>{renderContent()}</PanelBoundary>
        </Panel>
      </div>
    </div>
  );
}

function PanelContent(
  props: Omit<DashboardPanelProps, "json"> & { title: string; panel: PanelJson; data: PanelData },
): ReactElement {
  const { id, title, panel, data, variables, context } = props;
  const { records, queries } = data;
  const [ref, size] = useElementSize();
  const timeZone = useTimeZone();
  const frames = useMemo(
    () => attempt(() => prepareFrames(data.frames, panel, variables)),
    [data, panel, variables],
  );
  const markers = useMemo(
    () =>
      selectMarkers(
        context.markers,
        queries.map(({ text }) => text),
        data.frames,
      ),
    [context.markers, queries, data],
  );
  if (frames instanceof Error) return <PanelError error={frames} />;

  const View = requireFeature(VIEWS, "panel type", String(panel.type));
  const isAmbiguous =
    queries.some(({ language }) => language === "sql") && data.frames.some((frame) => !frame.stepMs);
  if (panel.type === "timeseries" && isAmbiguous)
    return (
      <Notice tone="warning">
        A SQL chart needs the format "Time series", a timestamp column, and one row per time and series.
      </Notice>
    );

  const range = queries[0]?.range ?? context.range;
  const stepMs = data.frames[0]?.stepMs ?? Math.max(...queries.map((query) => query.stepMs));
  return (
    <div ref={ref} className="dashboard-view">
      {size.width > 0 && (
        <View
          {...{ id, title, panel, frames, records, queries, range, stepMs, size, timeZone, markers }}
          variables={variables}
        />
      )}
    </div>
  );
}

function PanelError({ error }: { error: Error }): ReactElement {
  return (
    <Notice tone={error instanceof UnsupportedError ? "warning" : "error"}>
      {capitalize(error.message)}
    </Notice>
  );
}

interface BoundaryProps {
  /** The content is rendered again when one of these changes. */
  resetKeys: unknown[];
  children: ReactNode;
}

/** Keeps a panel with malformed options from taking down the dashboard. */
class PanelBoundary extends Component<BoundaryProps, { error?: Error }> {
  override state: { error?: Error } = {};

  static getDerivedStateFromError(error: Error): { error: Error } {
    return { error };
  }

  override componentDidUpdate({ resetKeys }: BoundaryProps): void {
    const hasChanged = resetKeys.some((key, index) => key !== this.props.resetKeys[index]);
    if (this.state.error && hasChanged) this.setState({ error: undefined });
  }

  override render(): ReactNode {
    return this.state.error ? <PanelError error={this.state.error} /> : this.props.children;
  }
}
