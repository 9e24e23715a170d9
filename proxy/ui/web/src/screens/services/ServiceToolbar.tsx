// The tags of a service, and the links to its data.

import { ChartLine, ChartNoAxesGantt, ChevronDown, Logs, ScanSearch, Waypoints } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type { Neighbor } from "../../api/correlate";
import { LANGUAGE_SCREENS } from "../../api/series";
import type { MapNode } from "../../api/serviceMap";
import { useTags } from "../../api/tags";
import { useApiOnce } from "../../api/useApi";
import { Button } from "../../components/Button";
import { ExternalLink, Link } from "../../components/Link";
import { ActionMenu } from "../../components/Overlay";
import { Badge } from "../../components/status";
import { toHttpUrl } from "../../lib/escape";
import { clip } from "../../lib/format";
import { investigateServiceHref, mapHref } from "../../state/links";
import { openHref, screenHref } from "../../state/url";
import { hasSpans } from "./traffic";

/** TraceQL groups by at most five attributes, and needs one of them for the service. */
const MAX_TAGS = 4;
const TAG_STEP_MS = 300_000;

const SIGNAL_LINKS = [
  { signal: "logs", label: "Logs", icon: Logs },
  { signal: "traces", label: "Traces", icon: ChartNoAxesGantt },
  { signal: "metrics", label: "Metrics", icon: ChartLine },
] as const;

export function ServiceToolbar({
  service,
  queries,
}: {
  service: MapNode;
  queries: Neighbor[];
}): ReactElement {
  return (
    <>
      {service.kind !== "service" && <Badge>{service.kind}</Badge>}
      {service.namespace && <Badge>namespace: {service.namespace}</Badge>}
      {service.environment && <Badge>environment: {service.environment}</Badge>}
      <ServiceTags source={queries.find(({ signal }) => signal === "traces") ?? queries[0]} />
      <div className="row wrap service-actions">
        {SIGNAL_LINKS.map((link) => (
          <SignalLink
            key={link.signal}
            link={link}
            queries={queries.filter(({ signal }) => signal === link.signal)}
          />
        ))}
        <Link className="button default" href={() => mapHref(service)}>
          <Waypoints />
          Map
        </Link>
        {hasSpans(service) && (
          <Link className="button primary" href={() => investigateServiceHref(service)}>
            <ScanSearch />
            Investigate
          </Link>
        )}
      </div>
    </>
  );
}

/** A link, or a menu if the signal identifies the service by different labels. */
function SignalLink({
  link,
  queries,
}: {
  link: (typeof SIGNAL_LINKS)[number];
  queries: Neighbor[];
}): ReactNode {
  const href = ({ language, query }: Neighbor): string =>
    screenHref(LANGUAGE_SCREENS[language], { q: query });
  const [first, second] = queries;
  if (first && !second) {
    return (
      <Link className="button default" href={() => href(first)}>
        <link.icon />
        {link.label}
      </Link>
    );
  }
  return (
    <ActionMenu
      trigger={
        <Button icon={link.icon} isDisabled={!first}>
          {link.label}
          {first && <ChevronDown />}
        </Button>
      }
      actions={queries.map((item) => ({ label: clip(item.query, 120), run: () => openHref(href(item)) }))}
    />
  );
}

/** Shows the values that the tag tables assign to the data of `source`, with the owner first. */
function ServiceTags({ source }: { source: Neighbor | undefined }): ReactNode {
  const tables = useApiOnce<{ key: string[]; tags: string[] }[]>({ path: "/api/v1/tags" });
  const isOwner = (tag: string): number => Number(tag === "tag_team" || tag === "tag_owner");
  const tags = (tables.response?.data ?? [])
    .flatMap((table) => (table.key.includes("service") || table.key.includes("namespace") ? table.tags : []))
    .sort((a, b) => isOwner(b) - isOwner(a))
    .slice(0, MAX_TAGS);
  const { getValues, query } = useTags(
    source && {
      ...source,
      startMs: source.start * 1000,
      endMs: source.end * 1000 + TAG_STEP_MS,
      stepMs: TAG_STEP_MS,
    },
    tags,
  );
  if (query.error ?? tables.error) return <Badge tone="warning">Tags are unavailable</Badge>;
  return tags.map((tag) => {
    const [name, text] = [tag.slice("tag_".length), getValues(tag).join(", ")];
    return (
      text && (
        <Badge key={tag} tone="accent">
          {toHttpUrl(text) ? <ExternalLink url={text}>{name}</ExternalLink> : `${name}: ${clip(text, 60)}`}
        </Badge>
      )
    );
  });
}
