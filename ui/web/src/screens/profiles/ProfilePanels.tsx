// The flame graph and the top functions of a query.

import { Download, ZoomOut } from "lucide-react";
import { type ReactElement, type ReactNode, useMemo } from "react";
import type { FlameGraphData, ProfileFunction } from "../../api/generated";
import { PRUNED_FUNCTION, profileRequest, unitFormatter } from "../../api/profiles";
import { useApi } from "../../api/useApi";
import { Button, IconButton } from "../../components/Button";
import { SearchInput } from "../../components/inputs";
import { ExternalLink } from "../../components/Link";
import { Panel, QueryPanel } from "../../components/Panel";
import { EmptyState, Swatch } from "../../components/status";
import { useDownload } from "../../components/useDownload";
import { clip, formatCount, formatPercent, pluralize } from "../../lib/format";
import { useTimeRange } from "../../state/timeRange";
import { type Params, setParams, useChoiceParam, useParam } from "../../state/url";
import { FlameGraph, GROWN_COLOR, MAX_NAME_LENGTH, SHRUNK_COLOR } from "./FlameGraph";
import { FunctionTable, functionKey } from "./FunctionTable";
import { buildFrames, type FlameFrame, hashText, sumMatches, toShare } from "./flameTree";
import type { Baseline } from "./selection";
import { type SourceLookup, useSourceLinks } from "./useSourceLinks";

const NODE_LIMITS = ["2048", "16384"] as const;
const NO_FUNCTIONS: readonly ProfileFunction[] = [];

interface ProfilePanelsProps {
  query: string;
  /** The span and trace IDs. */
  filter: Params;
  baseline: Baseline | undefined;
  /** The content if there are no samples. */
  empty: ReactNode;
}

function zoom(frame?: FlameFrame): void {
  setParams({ frame: frame?.parent && frame.pathHash });
}

/** Returns a short ID for the URL, because names can be very long. */
function functionId(profiled: ProfileFunction): string {
  return String(hashText(functionKey(profiled)));
}

/** Returns the functions that match the search, the selected function, and those to highlight in the graph. */
function useMatches(functions: readonly ProfileFunction[]) {
  const [text, selectedId] = [useParam("search").trim().toLowerCase(), useParam("function")];
  const matches = useMemo(
    () => functions.filter(({ name }) => name.toLowerCase().includes(text)),
    [functions, text],
  );
  return useMemo(() => {
    const selected = selectedId ? matches.find((match) => functionId(match) === selectedId) : undefined;
    const highlighted = selected || text ? new Set(selected ? [selected] : matches) : undefined;
    return { matches, selected, highlighted };
  }, [matches, selectedId, text]);
}

export function ProfilePanels({ query, filter, baseline, empty }: ProfilePanelsProps): ReactElement {
  const range = useTimeRange();
  const maxNodes = useChoiceParam("max_nodes", NODE_LIMITS);
  const graph = useApi<FlameGraphData>(
    profileRequest("flamegraph", range, {
      query,
      ...filter,
      max_nodes: maxNodes,
      baseline_query: baseline?.query,
      baseline_start: baseline && baseline.startMs / 1000,
      baseline_end: baseline && baseline.endMs / 1000,
    }),
  );
  const data = graph.response?.data;
  const frames = useMemo(
    () => (data && (data.total || data.baseline_total) ? buildFrames(data) : []),
    [data],
  );
  const focusHash = useParam("frame");
  const focus = frames.find(({ pathHash }) => String(pathHash) === focusHash) ?? frames[0];
  const functions = data?.functions ?? NO_FUNCTIONS;
  const { matches, selected, highlighted } = useMatches(functions);
  const findSource = useSourceLinks(query, functions, focus?.function);
  const [download, downloadDialog] = useDownload();
  const search = useParam("search");

  const isPruned = frames.some(({ node }) => node.function === PRUNED_FUNCTION);
  const actions = focus && (
    <>
      {isPruned && maxNodes === NODE_LIMITS[0] && (
        <Button variant="quiet" onPress={() => setParams({ max_nodes: NODE_LIMITS[1] }, { replace: true })}>
          More detail
        </Button>
      )}
      <IconButton
        icon={Download}
        label="Download pprof"
        onPress={() => download(profileRequest("pprof", range, { query, ...filter }), "profile.pb.gz")}
      />
    </>
  );
  return (
    <div className={`profiles-panels ${focus ? "fill has-functions" : ""}`}>
      <QueryPanel
        title="Flame graph"
        note={data && focus && describeProfiles(data)}
        actions={actions}
        query={graph}
      >
        {(data) =>
          focus ? (
            <>
              <div className="row wrap profiles-status">
                <SearchInput
                  label="Search functions"
                  value={search}
                  onChange={(search) => setParams({ search, function: undefined }, { replace: true })}
                />
                <FocusedFrame frame={focus} findSource={findSource} />
                <span className="secondary" role="status">
                  {highlighted &&
                    `Matches: ${formatPercent(toShare(sumMatches(frames, highlighted), data.total))}`}
                </span>
                {data.baseline_total !== undefined && <DiffLegend data={data} />}
              </div>
              <FlameGraph {...{ data, focus, highlighted }} onZoom={zoom} />
            </>
          ) : (
            empty
          )
        }
      </QueryPanel>
      {data && focus && (
        <Panel
          title="Top functions"
          note={
            matches.length < functions.length &&
            `${formatCount(matches.length)} of ${formatCount(functions.length)}`
          }
          isFlush
        >
          <div className="query-result" aria-busy={graph.isLoading}>
            {matches.length > 0 ? (
              <FunctionTable
                {...{ data, findSource, selected }}
                functions={matches}
                onSelect={(row) => setParams({ function: row === selected ? undefined : functionId(row) })}
              />
            ) : (
              <EmptyState title="No functions match" />
            )}
          </div>
        </Panel>
      )}
      {downloadDialog}
    </div>
  );
}

function describeProfiles({ unit, is_level, total, profiles, ...baseline }: FlameGraphData): string {
  const describe = (value: number, count = 0): string =>
    `${unitFormatter(unit)(value)}${is_level ? " on average" : ""} in ${pluralize(count, "profile")}`;
  if (baseline.baseline_total === undefined) return describe(total, profiles);
  return `${describe(total, profiles)}, baseline ${describe(baseline.baseline_total, baseline.baseline_profiles)}`;
}

function FocusedFrame({ frame, findSource }: { frame: FlameFrame; findSource: SourceLookup }): ReactElement {
  if (!frame.parent) return <span className="secondary profiles-focus">Select a frame to zoom in.</span>;
  const source = frame.function && findSource(frame.function);
  return (
    <span className="row profiles-focus">
      <IconButton icon={ZoomOut} label="Reset zoom" variant="default" isSmall onPress={() => zoom()} />
      <span className="mono truncate">{clip(frame.name, MAX_NAME_LENGTH)}</span>
      <span className="secondary truncate">
        {source ? (
          <ExternalLink url={source.url}>{`${source.path}:${source.line}`}</ExternalLink>
        ) : (
          clip(frame.function?.file ?? "", MAX_NAME_LENGTH)
        )}
      </span>
    </span>
  );
}

function DiffLegend({ data }: { data: FlameGraphData }): ReactElement {
  if (!data.total || !data.baseline_total) {
    return (
      <span className="secondary text-warning">
        The {data.total ? "baseline" : "selection"} has no samples.
      </span>
    );
  }
  return (
    <span className="row secondary">
      <Swatch color={GROWN_COLOR} /> Larger share <Swatch color={SHRUNK_COLOR} /> Smaller share
    </span>
  );
}
