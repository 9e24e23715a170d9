// The side panel of the selected node of the map.

import type { ReactElement } from "react";
import { Link } from "../../components/Link";
import { SidePanel } from "../../components/SidePanel";
import { ServiceName } from "../../components/status";
import { mapHref } from "../../state/links";
import { setParams } from "../../state/url";
import { CALL_DIRECTIONS, CallsTable, nodeHref } from "../services/CallsTable";
import type { CallNode, ServiceGraph } from "../services/callGraph";
import { MeasureSummary } from "../services/measures";

export function NodePanel({ node, map }: { node: CallNode; map: ServiceGraph }): ReactElement {
  const actions = (
    <>
      <Link className="button default" href={() => mapHref(node)}>
        Show neighbors
      </Link>
      <Link className="button primary" href={() => nodeHref(node)}>
        Open {node.peer?.kind === "external" ? "external API" : (node.peer?.kind ?? "service")}
      </Link>
    </>
  );
  return (
    <SidePanel
      label={node.service}
      title={<ServiceName name={node.service} />}
      actions={actions}
      onClose={() => setParams({ node: undefined })}
    >
      {node.request_rate !== undefined && <MeasureSummary stats={node} />}
      {CALL_DIRECTIONS.map((direction) => (
        <div key={direction.title} className="map-calls">
          <CallsTable service={node} graph={map} direction={direction} />
        </div>
      ))}
    </SidePanel>
  );
}
