// The service map: all services, or the callers and callees of one.

import { Waypoints } from "lucide-react";
import { type ReactElement, useMemo, useState } from "react";
import { WITH_HEALTH } from "../../api/catalog";
import type { MapNode, ServiceId, ServiceMap } from "../../api/generated";
import { secondsParams } from "../../api/series";
import { findService, serviceKey } from "../../api/serviceId";
import { useApi } from "../../api/useApi";
import { Button } from "../../components/Button";
import { Link } from "../../components/Link";
import { QueryPanel } from "../../components/Panel";
import { Screen } from "../../components/Screen";
import { NoResults, Notice } from "../../components/status";
import { pluralize } from "../../lib/format";
import { useEnvironment } from "../../state/session";
import { useTimeRange } from "../../state/timeRange";
import { screenHref, setParams, useParam } from "../../state/url";
import { useEntities } from "../entities/useEntities";
import { joinEntities, type ServiceGraph } from "../services/callGraph";
import { compareWorstFirst } from "../services/health";
import { hasSpans } from "../services/traffic";
import { MAX_EDGES, MAX_NODES, selectEdges, selectNeighborhood } from "./graph";
import { MapGraph, MapLegend } from "./MapGraph";
import { NodePanel } from "./NodePanel";
import "./map.css";

interface MapView extends ServiceGraph {
  /** The service whose neighborhood is shown. */
  center?: MapNode;
  omitted: number;
}

/** @param previousCenter The key of the service that was in the center before the refresh. It stays there. */
function selectView(map: ServiceGraph, wanted: ServiceId, previousCenter: string): MapView {
  // A service without spans or calls has nothing to show on a map.
  const ends = new Set(map.edges.flatMap(({ client, server }) => [serviceKey(client), serviceKey(server)]));
  const services = map.services.filter((node) => hasSpans(node) || ends.has(serviceKey(node)));
  if (!wanted.service && services.length <= MAX_NODES) {
    const edges = selectEdges(map.edges, MAX_EDGES);
    return { services, edges, omitted: map.edges.length - edges.length };
  }
  const candidates = (wanted.service ? findService(map.services, wanted) : services).sort(compareWorstFirst);
  const center = candidates.find((node) => serviceKey(node) === previousCenter) ?? candidates[0];
  return center ? { ...selectNeighborhood(map, center), center } : { services: [], edges: [], omitted: 0 };
}

export default function MapScreen(): ReactElement {
  const wanted = {
    service: useParam("service"),
    namespace: useParam("namespace"),
    environment: useEnvironment(),
  };
  const [from, to] = [useParam("from"), useParam("to")];
  return (
    <Screen title="Service map">
      {/* The key starts a new layout for another selection, instead of keeping the previous positions. */}
      <MapPanel key={[serviceKey(wanted), from, to].join()} wanted={wanted} />
    </Screen>
  );
}

function MapPanel({ wanted }: { wanted: ServiceId }): ReactElement {
  const selected = useParam("node");
  const query = useApi<ServiceMap>({
    path: "/api/v1/service_map",
    params: { ...wanted, ...WITH_HEALTH, ...secondsParams(useTimeRange()) },
  });
  const data = query.response?.data;
  // Both requests read spans, so the map appears sooner if it is loaded first.
  const entitiesQuery = useEntities(data && { environment: wanted.environment });
  const entities = entitiesQuery.response?.data.entities;
  const map = useMemo(
    () => joinEntities(data ?? { services: [], edges: [] }, entities ?? []),
    [data, entities],
  );

  const [centerKey, setCenterKey] = useState("");
  const view = selectView(map, wanted, centerKey);
  if (view.center && serviceKey(view.center) !== centerKey) setCenterKey(serviceKey(view.center));
  const node = view.services.find((candidate) => serviceKey(candidate) === selected);
  const withoutSpans = map.services.length - view.services.length;
  const note = [
    pluralize(view.services.length, "node"),
    pluralize(view.edges.length, "connection"),
    !view.center && withoutSpans > 0 && `${pluralize(withoutSpans, "service")} without spans hidden`,
    view.omitted > 0 && `${pluralize(view.omitted, "quieter connection")} hidden`,
    "Select a node for its calls",
  ];
  const showAll = (): void => setParams({ service: undefined, namespace: undefined, node: undefined });
  return (
    <QueryPanel
      title={view.center ? `Neighbors of ${view.center.service}` : "All services"}
      note={view.services.length > 0 && note.filter(Boolean).join(" · ")}
      actions={wanted.service && <Button onPress={showAll}>Show all services</Button>}
      className="fill"
      isFlush
      query={query}
      supportingQueries={[entitiesQuery]}
    >
      {() =>
        view.services.length === 0 ? (
          <NoResults icon={Waypoints} title="No spans in this time range">
            The map shows the calls between services that send spans.
          </NoResults>
        ) : (
          <>
            <MapNotice map={map} isAutomatic={!!view.center && !wanted.service} />
            <MapGraph
              key={view.center && serviceKey(view.center)}
              map={view}
              selected={selected}
              onSelect={(key) => setParams({ node: key })}
            />
            <MapLegend />
            {node && <NodePanel node={node} map={map} />}
          </>
        )
      }
    </QueryPanel>
  );
}

function MapNotice({ map, isAutomatic }: { map: ServiceGraph; isAutomatic: boolean }): ReactElement | false {
  const listLink = (
    <Link className="button default" href={() => screenHref("services")}>
      Choose a service
    </Link>
  );
  return (
    isAutomatic && (
      <Notice action={listLink}>
        {pluralize(map.services.length, "node")} do not fit on one map, so it shows the neighbors of the worst
        service.
      </Notice>
    )
  );
}
