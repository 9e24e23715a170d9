// Draws the nodes and edges of the service map.

import { Box, CircleAlert, CircleHelp, Database, Globe, Inbox, TriangleAlert } from "lucide-react";
import { type ReactElement, type ReactNode, useState } from "react";
import type { MapEdge, MapNode } from "../../api/generated";
import { formatScope, serviceKey } from "../../api/serviceId";
import { cssColor, serviceColor } from "../../lib/colors";
import { formatPercent, formatSeconds } from "../../lib/format";
import type { ServiceGraph } from "../services/callGraph";
import { HIGH_ERROR_RATIO } from "../services/health";
import { ERRORS, LATENCY, MeasureValue, RATE } from "../services/measures";
import {
  type EdgeLabelPosition,
  edgeKey,
  layOut,
  NODE_SIZE,
  type Point,
  placeLabels,
  routeEdges,
} from "./graph";
import { PanZoom } from "./PanZoom";

const NODE_KINDS = {
  service: { icon: Box, label: "Service" },
  database: { icon: Database, label: "Database" },
  queue: { icon: Inbox, label: "Queue" },
  virtual: { icon: Globe, label: "External" },
  ambiguous: { icon: CircleHelp, label: "Ambiguous name" },
};

interface MapGraphProps {
  map: ServiceGraph;
  /** The `serviceKey` of the selected node. */
  selected: string;
  onSelect(key: string): void;
}

export function MapGraph({ map, selected, onSelect }: MapGraphProps): ReactElement {
  // Only a new node changes the layout, so that a refresh does not move the nodes when a rare call comes or goes.
  const [layout, setLayout] = useState(() => layOut(map));
  if (map.services.some((node) => !layout.nodes.has(serviceKey(node)))) setLayout(layOut(map));
  const [hovered, setHovered] = useState("");
  const active = selected || hovered;
  const routes = routeEdges(map.edges, layout);
  const isActive = ({ client, server }: MapEdge): boolean =>
    [client, server].map(serviceKey).includes(active);
  const hasActiveNode = layout.nodes.has(active);
  function edgeClass(edge: MapEdge): string {
    return `${edge.is_failing ? "failing" : ""} ${hasActiveNode && !isActive(edge) ? "dimmed" : ""}`;
  }
  const placed = map.services.flatMap((node) => {
    const center = layout.nodes.get(serviceKey(node));
    return center ? { node, center, key: serviceKey(node) } : [];
  });
  // The Tab key follows the reading order.
  placed.sort((a, b) => a.center.x - b.center.x || a.center.y - b.center.y);
  return (
    <PanZoom size={layout} selected={layout.nodes.get(selected)}>
      <svg className="map-edges" width={layout.width} height={layout.height} aria-hidden>
        {["map-arrow", "map-arrow-failing"].map((id) => (
          <marker
            key={id}
            id={id}
            markerUnits="userSpaceOnUse"
            markerWidth="7"
            markerHeight="8"
            refX="7"
            refY="4"
            orient="auto"
          >
            <path d="M0,0L7,4L0,8z" />
          </marker>
        ))}
        {routes.map(({ edge, path }) => (
          <path
            key={edgeKey(edge)}
            className={`map-edge ${edgeClass(edge)}`}
            d={path}
            strokeDasharray={edge.connection_type === "messaging_system" ? "4 3" : undefined}
            markerEnd={`url(#map-arrow${edge.is_failing ? "-failing" : ""})`}
          />
        ))}
      </svg>
      {placed.map(({ node, center, key }) => (
        <button
          key={key}
          type="button"
          className={`map-node ${findMark(node)?.tone ?? ""}`}
          style={nodeBounds(center)}
          title={`${node.service} ${formatScope(node)}`}
          aria-pressed={key === selected}
          onClick={() => onSelect(key)}
          onPointerEnter={() => setHovered(key)}
          onPointerLeave={() => setHovered("")}
        >
          <NodeContent node={node} />
        </button>
      ))}
      {placeLabels(map.edges, active, layout).map((label) => (
        <EdgeLabel key={edgeKey(label.edge)} {...label} />
      ))}
    </PanZoom>
  );
}

const MARK_CLASSES = { failing: "text-error", degraded: "text-warning" };

interface NodeMark {
  tone: keyof typeof MARK_CLASSES;
  label: string;
}

/** Returns the most severe symptom of a node in the time range. */
function findMark({ is_failing, error_ratio = 0, symptoms = [] }: MapNode): NodeMark | undefined {
  if (symptoms.includes("down")) return { tone: "failing", label: "Down" };
  if (symptoms.includes("no_requests")) return { tone: "failing", label: "No requests" };
  if (symptoms.includes("incident")) return { tone: "failing", label: "Incident" };
  if (is_failing) return { tone: "degraded", label: error_ratio >= HIGH_ERROR_RATIO ? "High" : "Risen" };
  return symptoms.includes("latency") ? { tone: "degraded", label: "Slow" } : undefined;
}

export function MapLegend(): ReactElement {
  return (
    <ul className="map-legend secondary" aria-label="Legend">
      <li className="row">
        <CircleAlert className="text-error" />
        Incident or outage in this time range
      </li>
      <li className="row">
        <TriangleAlert className="text-warning" />
        Errors are high (5% or more), or errors or latency have risen since the hour before this time range
      </li>
      <li>A red line is a call with high errors</li>
    </ul>
  );
}

function nodeBounds({ x, y }: Point): Record<string, number> {
  return { ...NODE_SIZE, left: x - NODE_SIZE.width / 2, top: y - NODE_SIZE.height / 2 };
}

function NodeContent({ node }: { node: MapNode }): ReactElement {
  const { icon: Icon, label } = NODE_KINDS[node.kind];
  const mark = findMark(node);
  const errors = node.error_ratio !== undefined && `${ERRORS.format(node.error_ratio)} errors`;
  return (
    <>
      <span className="row">
        <Icon style={{ color: cssColor(node.signals ? serviceColor(node.service) : "--secondary") }} />
        <strong className="fill truncate">{node.service}</strong>
        {mark?.tone === "failing" && <CircleAlert className="text-error" />}
        {mark?.tone === "degraded" && <TriangleAlert className="text-warning" />}
      </span>
      <span className="secondary truncate">
        {node.request_rate === undefined ? label : <MeasureValue measure={RATE} stats={node} />}
        {node.latency_seconds && (
          <>
            {" · p95 "}
            <MeasureValue measure={LATENCY} stats={node} />
          </>
        )}
      </span>
      <span className={`truncate ${mark ? MARK_CLASSES[mark.tone] : "secondary"}`}>
        {[errors, mark?.label].filter(Boolean).join(" · ")}
      </span>
    </>
  );
}

/** Shows two figures, which fit the width of a node. The side panel lists all of them. */
function EdgeLabel({ edge, center }: EdgeLabelPosition): ReactNode {
  if (edge.request_rate === undefined && edge.meanSeconds === undefined) return null;
  return (
    <span className="map-label" style={{ left: center.x, top: center.y }} aria-hidden>
      {edge.request_rate !== undefined && <span>{RATE.format(edge.request_rate)}</span>}
      {!edge.is_failing && edge.meanSeconds !== undefined && <span>{formatSeconds(edge.meanSeconds)}</span>}
      {edge.is_failing && <span className="text-error">{formatPercent(edge.error_ratio)} errors</span>}
    </span>
  );
}
