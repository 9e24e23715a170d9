// The link from a span to its profile.

import { Flame } from "lucide-react";
import type { ReactNode } from "react";
import type { ProfileTypeSummary } from "../../api/generated";
import { findTimeType, profileRequest, SPAN_MARGIN_MS } from "../../api/profiles";
import { useApi } from "../../api/useApi";
import { Link } from "../../components/Link";
import { setProfileService } from "../../query/profileQuery";
import { rangeParams } from "../../state/timeRange";
import { screenHref } from "../../state/url";
import { findProfiledSpanId, type Span, type Trace } from "./trace";
import { rangeAround } from "./useTraceLogs";

/** Renders nothing unless the span's service has CPU or wall time profiles around the time of the trace. */
export function SpanProfile({ span, trace }: { span: Span; trace: Trace }): ReactNode {
  const { startMs, endMs } = rangeAround(trace, SPAN_MARGIN_MS);
  const range = { startMs: Math.floor(startMs), endMs: Math.ceil(endMs) };
  const types = useApi<ProfileTypeSummary[]>(profileRequest("types", range)).response?.data ?? [];
  const type = findTimeType(types.filter(({ services }) => services.includes(span.service)));
  if (!type) return null;
  const rootId = findProfiledSpanId(span);
  const params = {
    query: setProfileService(type.id, span.service),
    span_id: span.id,
    root_span_id: rootId === span.id ? undefined : rootId,
    ...rangeParams(range),
  };
  return (
    <div className="row">
      <Link className="button default" href={() => screenHref("profiles", params)}>
        <Flame />
        {type.sample_type === "cpu" ? "CPU profile" : "Wall time profile"}
      </Link>
    </div>
  );
}
