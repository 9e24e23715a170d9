// Tests the order, search and descriptions of pages, alert groups, silences and events.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { RoutedAlert, Silence } from "../../api/alertmanager";
import type {
  HistoryEvent,
  HistoryEventKind,
  OnCallPage,
  PageAlert,
  PageAlertStatus,
  PageState,
} from "../../api/generated";
import { describeEvent } from "./events";
import { toMatchers } from "./matchers";
import { investigatedLabels, listNotified, sortActivePages } from "./pages";
import { searchGroups, searchSilences } from "./search";

function at(hour: number): string {
  return `2026-05-01T0${hour}:00:00Z`;
}

test("pages that need a response come first", () => {
  const page = (id: string, state: PageState, hour: number, is_muted = false): OnCallPage =>
    ({ id, state, opened_at: at(hour), is_muted }) as OnCallPage;
  const pages = [
    page("muted", "open", 4, true),
    page("acknowledged", "acknowledged", 3),
    page("old", "open", 1),
    page("new", "open", 2),
    { ...page("critical", "open", 0), severity: "critical" },
  ];
  assert.deepEqual(
    sortActivePages(pages).map(({ id }) => id),
    ["critical", "new", "old", "acknowledged", "muted"],
  );
});

test("a person with several receivers is listed once", () => {
  const notified = [
    { receiver: "mail", person: "substitute" },
    { receiver: "phone", person: "substitute" },
    { receiver: "team-chat" },
  ];
  assert.deepEqual(listNotified({ notified }), ["substitute", "team-chat"]);
});

test("a page is investigated through a firing alert, or else through its shared labels", () => {
  const page = {
    labels: {},
    common_labels: { service: "cart" },
    alertnames: ["Down", "Slow"],
  } as unknown as OnCallPage;
  const alert = (alertname: string, status: PageAlertStatus): PageAlert => ({
    labels: { alertname },
    annotations: {},
    status,
    starts_at: at(1),
    generator_url: "",
  });
  assert.deepEqual(investigatedLabels(page), { alertname: "Down", service: "cart" });
  assert.deepEqual(
    investigatedLabels({ ...page, alerts: [alert("Down", "resolved"), alert("Slow", "firing")] }),
    { alertname: "Slow" },
  );
  assert.equal(investigatedLabels({ ...page, alertnames: [] }), undefined);
});

test("groups are searched by alert, and suppressed alerts come last", () => {
  const alert = (pod: string, status: Partial<RoutedAlert["status"]> = {}): RoutedAlert => ({
    fingerprint: pod,
    labels: { pod },
    annotations: { summary: "Disk full" },
    startsAt: at(1),
    status: { silencedBy: [], inhibitedBy: [], ...status },
  });
  const groups = [
    [alert("a", { inhibitedBy: ["d"] }), alert("b", { mutedBy: ["night"] })],
    [alert("c", { silencedBy: ["1"] }), alert("d")],
  ].map((alerts) => ({ labels: {}, receiver: { name: "team-chat" }, alerts }));
  const search = (text: string): string[] =>
    searchGroups(groups, text).map(({ alerts }) => alerts.map(({ fingerprint }) => fingerprint).join(""));
  assert.deepEqual(search(""), ["dc", "ab"]);
  assert.deepEqual(search("DISK pod=b"), ["b"]);
});

test("silences are ordered by state and by their end", () => {
  const silence = (id: string, state: Silence["status"]["state"], hour: number): Silence => ({
    id,
    status: { state },
    matchers: toMatchers({ pod: `cart-${hour}` }),
    startsAt: at(0),
    endsAt: at(hour),
    createdBy: "team-lead",
    comment: "",
  });
  const silences = [
    silence("a", "expired", 1),
    silence("b", "expired", 2),
    silence("c", "pending", 5),
    silence("d", "active", 7),
    silence("e", "active", 6),
  ];
  const search = (text: string): string =>
    searchSilences(silences, text)
      .map(({ id }) => id)
      .join("");
  assert.equal(search(""), "edcba");
  assert.equal(search("pod=cart-5 team-lead"), "c");
});

test("an event is described by the fields that it has", () => {
  const describe = (event: HistoryEventKind, fields: Partial<HistoryEvent>): string =>
    describeEvent({ id: "1", time: at(1), event, ...fields });
  const labels = { alertname: "Down", pod: "a" };
  assert.equal(
    describe("notification_failed", {
      labels,
      person: "substitute",
      receiver: "phone",
      integration: "webhook[0]",
      message: "status 400",
    }),
    "substitute via phone webhook[0] · status 400",
  );
  assert.equal(describe("alert_resolved", { labels, duration_seconds: 90 }), 'after 1.5 min · {pod="a"}');
  assert.equal(describe("feedback", { verdict: "false", actor: "team-lead" }), "False alert · by team-lead");
});
