// The profiles screen.

import { Flame, X } from "lucide-react";
import type { ReactElement } from "react";
import type { ProfileTypeSummary } from "../../api/generated";
import { profileRequest, SPAN_MARGIN_MS } from "../../api/profiles";
import { useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { Select } from "../../components/inputs";
import { Link } from "../../components/Link";
import { QueryPanel, QueryResult } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { EmptyState, NoResults } from "../../components/status";
import { QueryEditor } from "../../editor/QueryEditor";
import { pluralize } from "../../lib/format";
import { readProfileService, readProfileType, setProfileType } from "../../query/profileQuery";
import { useTimeRange } from "../../state/timeRange";
import { currentHref, setParams, useParam, useParamList } from "../../state/url";
import { BaselineEditor, CompareMenu, InvalidBaseline, useBaseline } from "./BaselineControls";
import { ProfilePanels } from "./ProfilePanels";
import { completeQuery, describeType, switchService, typesOfService } from "./selection";
import { TotalsPanel } from "./TotalsPanel";
import "./profiles.css";

const NO_SPAN_FILTER = { span_id: undefined, trace_id: undefined, root_span_id: undefined };

export default function ProfilesScreen(): ReactElement {
  const { startMs, endMs } = useTimeRange();
  const filter = { span_id: useParamList("span_id"), trace_id: useParamList("trace_id") };
  const isFiltered = filter.span_id.length + filter.trace_id.length > 0;
  const marginMs = isFiltered ? SPAN_MARGIN_MS : 0;
  const typeList = useApi<ProfileTypeSummary[]>(
    profileRequest("types", { startMs: Math.max(0, startMs - marginMs), endMs: endMs + marginMs }),
  );
  const types = typeList.response?.data ?? [];
  const query = completeQuery(useParam("query").trim(), types);
  const typeId = readProfileType(query);
  const { baseline, isInvalid } = useBaseline(query);
  return (
    <Screen title="Profiles">
      <QueryEditor
        language="pyroscope"
        label="Profile query"
        placeholder='Profile type and labels, such as {service_name="cart"}'
        value={query}
        onRun={(query) => setParams({ query })}
      />
      {(typeId || types.length > 0) && (
        <div className="row wrap profiles-filters">
          <Pickers query={query} types={types} />
          {isFiltered && <SpanFilter {...filter} />}
          <span className="fill" />
          {typeId && !isFiltered && <CompareMenu query={query} />}
        </div>
      )}
      {isInvalid && <InvalidBaseline />}
      {baseline && <BaselineEditor baseline={baseline} query={query} />}
      {typeId ? (
        <>
          {typeList.error && <QueryResult query={typeList}>{() => null}</QueryResult>}
          {/* Totals cannot be filtered by span. */}
          {!isFiltered && (
            <TotalsPanel query={query} isLevel={types.some((type) => type.id === typeId && type.is_level)} />
          )}
          <ProfilePanels
            {...{ query, filter, baseline }}
            empty={
              isFiltered ? (
                <NoSpanSamples noun={filter.span_id.length > 0 ? "span" : "trace"} />
              ) : (
                <NoResults title="No samples found">
                  No profile with samples matches the query in this time range.
                </NoResults>
              )
            }
          />
        </>
      ) : (
        <QueryPanel title="Flame graph" query={typeList}>
          {() => (
            <NoResults icon={Flame} title="No profiles found">
              {types.length > 0
                ? "This service has no profiles in this time range."
                : "To send profiles, set the server address of a Pyroscope SDK to Tricord's HTTP address."}
            </NoResults>
          )}
        </QueryPanel>
      )}
    </Screen>
  );
}

function Pickers({ query, types }: { query: string; types: readonly ProfileTypeSummary[] }): ReactElement {
  const [service, typeId] = [readProfileService(query), readProfileType(query)];
  const distinct = (values: string[]): string[] => [...new Set(values)].filter(Boolean).sort();
  const services = distinct([service, ...types.flatMap((type) => type.services)]);
  const typeIds = distinct([typeId, ...typesOfService(types, service).map(({ id }) => id)]);
  return (
    <>
      <Select
        label="Service"
        options={[
          { value: "", label: "All services" },
          ...services.map((value) => ({ value, label: value })),
        ]}
        value={service}
        // Spans and frames belong to their service.
        onChange={(name) =>
          setParams({ query: switchService(query, name, types), frame: undefined, ...NO_SPAN_FILTER })
        }
      />
      {typeId && (
        <Select
          label="Profile type"
          options={typeIds.map((value) => ({ value, label: describeType(value, typeIds) }))}
          value={typeId}
          onChange={(id) => setParams({ query: setProfileType(query, id) })}
        />
      )}
    </>
  );
}

function SpanFilter({ span_id, trace_id }: { span_id: string[]; trace_id: string[] }): ReactElement {
  const describe = (ids: string[], noun: string): string[] =>
    ids.length > 1 ? [pluralize(ids.length, noun)] : ids.map((id) => `${noun} ${id}`);
  const text = `Only ${[...describe(span_id, "span"), ...describe(trace_id, "trace")].join(" of ")}`;
  return (
    <Button aria-label={`Remove the filter: ${text}`} onPress={() => setParams(NO_SPAN_FILTER)}>
      <span className="truncate">{text}</span>
      <X />
    </Button>
  );
}

/** The parameter `root_span_id` names the span that carries the samples of the selected one. */
function NoSpanSamples({ noun }: { noun: string }): ReactElement {
  const rootId = useParam("root_span_id");
  const actions = (
    <>
      {rootId && (
        <Link
          className="button primary"
          href={() => currentHref({ span_id: rootId, root_span_id: undefined })}
        >
          Show the local root span
        </Link>
      )}
      <Link className="button default" href={() => currentHref(NO_SPAN_FILTER)}>
        Show all samples
      </Link>
    </>
  );
  return (
    <EmptyState title={`This ${noun} has no samples`} action={actions}>
      Most profilers label samples only with the local root, the first span of a request in a process, and
      need a tracing integration such as pyroscope-otel for that. Short or waiting spans often have no
      samples, and a profile can arrive a minute after its spans.
    </EmptyState>
  );
}
