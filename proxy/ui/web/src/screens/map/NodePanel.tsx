// The side panel of the selected node of the map.

import type { ReactElement } from "react";
import type { MapNode } from "../../api/generated";
import { Link } from "../../components/Link";
import { SidePanel } from "../../components/SidePanel";
import { ServiceName } from "../../components/status";
import { mapHref, serviceHref } from "../../state/links";
import { setParams } from "../../state/url";
import { CALL_DIRECTIONS, CallsTable } from "../services/CallsTable";
import { MEASURES, MeasureValue } from "../services/measures";
import { hasSpans } from "../services/traffic";
import type { ServiceGraph } from "./graph";

export function NodePanel({ node, map }: { node: MapNode; map: ServiceGraph }): ReactElement {
  const actions = (
    <>
      <Link className="button default" href={() => mapHref(node)}>
        Show neighbors
      </Link>
      <Link className="button primary" href={() => serviceHref(node)}>
        Open service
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
      {hasSpans(node) && (
        <dl className="map-measures">
          {MEASURES.map((measure) => (
            <div key={measure.series}>
              <dt className="secondary">{measure.title}</dt>
              <dd>
                <MeasureValue measure={measure} stats={node} />
              </dd>
            </div>
          ))}
        </dl>
      )}
      {CALL_DIRECTIONS.map((direction) => (
        <div key={direction.title} className="map-calls">
          <CallsTable service={node} edges={map.edges} direction={direction} />
        </div>
      ))}
    </SidePanel>
  );
}
