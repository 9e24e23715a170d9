// Tests the layers of the overview.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Entity, EntityId, Finding, InspectionReport } from "../../api/generated";
import { isConclusive, type LayerRow, toLayers } from "./layers";

function service(name: string, requests?: number, ...callees: string[]): Entity {
  const relations = callees.map(
    (callee) => ({ relation: "calls", target: { kind: "service", name: callee } }) as const,
  );
  return { kind: "service", name, requests, relations, signals: [], metrics: [] };
}

function endpoint(parent: string, name: string, requests: number): Entity {
  return { ...service(name, requests), kind: "endpoint", parent };
}

function finding(entity: EntityId, fields: Partial<Finding>): Finding {
  return { kind: "harm", entity, severity: "critical", summary: "", symptom: "", evidence: [], ...fields };
}

function describe(rows: readonly LayerRow[]): string[] {
  return rows.map(({ name, problem }) => `${name} ${problem?.label ?? "OK"}`);
}

const ENTITIES = [
  service("load", undefined, "web"),
  service("web", 900, "web", "pay", "ads"),
  service("ads", 500),
  service("pay", 10),
  endpoint("web", "GET /", 800),
  endpoint("web", "POST /pay", 10),
  endpoint("pay", "Charge", 10),
];

test("business endpoints belong to the services that only load generators call", () => {
  assert.deepEqual(describe(toLayers(ENTITIES, []).endpoints), ["GET / OK", "POST /pay OK"]);
});

test("a cause precedes the entities that it affects, and a part marks its service", () => {
  const affected = [
    { service: "web", endpoint: "POST /pay", failed_share: 0.5, missing_share: 0, added_seconds: 0 },
  ];
  const layers = toLayers(ENTITIES, [
    finding({ kind: "instance", parent: "pay", name: "pay-1" }, { affected }),
    finding({ kind: "service", name: "web" }, { kind: "anomaly", severity: "info" }),
  ]);

  assert.deepEqual(describe(layers.services), ["pay Cause", "web Affected", "ads OK", "load OK"]);
  assert.deepEqual(describe(layers.endpoints), ["POST /pay Affected", "GET / OK"]);
});

test("nothing is healthy without complete, current data", () => {
  function check(report: Partial<InspectionReport>, warnings: string[] = []): boolean {
    const data = { findings: [], checked: ["spans"], ...report } as InspectionReport;
    return isConclusive({ data, warnings, durationMs: 0 });
  }

  assert.ok(check({}));
  assert.ok(!check({ checked: [] }));
  assert.ok(!check({}, ["shard 3 is missing"]));
  assert.ok(
    !check({ findings: [finding({ kind: "pipeline", name: "logs" }, { kind: "ingestion_outage" })] }),
  );

  const silent = finding({ kind: "service", name: "pay" }, { kind: "silence", symptom: "missing data" });
  assert.ok(check({ findings: [silent] }));
  assert.ok(!check({ findings: [{ ...silent, symptom: "missing all data" }] }));
});
