// The tags of a service, and the links to its data.

import {
  ChartLine,
  ChartNoAxesGantt,
  ChevronDown,
  Flame,
  Logs,
  ScanSearch,
  Target,
  Waypoints,
} from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import type { MapNode, RelatedQuery, TagTableSummary } from "../../api/generated";
import { useTags } from "../../api/tags";
import { useApiOnce } from "../../api/useApi";
import { Button } from "../../components/Button";
import { ExternalLink, Link } from "../../components/Link";
import { ActionMenu } from "../../components/Overlay";
import { Badge } from "../../components/status";
import { toHttpUrl } from "../../lib/escape";
import { clip } from "../../lib/format";
import { createSloHref, investigateServiceHref, mapHref, queryHref } from "../../state/links";
import { openHref } from "../../state/url";
import { hasSpans } from "./traffic";

/** TraceQL groups by at most five attributes, and needs one of them for the service. */
const MAX_TAGS = 4;
const TAG_STEP_MS = 300_000;

const SIGNAL_LINKS = [
  { signal: "logs", label: "Logs", icon: Logs },
  { signal: "traces", label: "Traces", icon: ChartNoAxesGantt },
  { signal: "metrics", label: "Metrics", icon: ChartLine },
  { signal: "profiles", label: "Profiles", icon: Flame },
] as const;

export function ServiceToolbar({
  service,
  queries,
}: {
  service: MapNode;
  queries: RelatedQuery[];
}): ReactElement {
  return (
    <>
      {service.kind !== "service" && <Badge>{service.kind}</Badge>}
      {service.namespace && <Badge>namespace: {service.namespace}</Badge>}
      {service.environment && <Badge>environment: {service.environment}</Badge>}
      <ServiceTags
        source={
          queries.find(({ signal }) => signal === "traces") ??
          queries.find(({ signal }) => signal !== "profiles")
        }
      />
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
        <Link className="button default" href={() => createSloHref(service)}>
          <Target />
          Create SLO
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
  queries: RelatedQuery[];
}): ReactNode {
  const [first, second] = queries;
  // Many tenants send no profiles.
  if (!first && link.signal === "profiles") return null;
  if (first && !second) {
    return (
      <Link className="button default" href={() => queryHref(first)}>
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
      actions={queries.map((item) => ({
        label: clip(item.query, 120),
        run: () => openHref(queryHref(item)),
      }))}
    />
  );
}

/** Shows the values that the tag tables assign to the data of `source`, with the owner first. */
function ServiceTags({ source }: { source: RelatedQuery | undefined }): ReactNode {
  const tables = useApiOnce<TagTableSummary[]>({ path: "/api/v1/tags" });
  const isOwner = (tag: string): number => Number(tag === "tag_team" || tag === "tag_owner");
  const tags = (tables.response?.data ?? [])
    .flatMap((table) => (table.key.includes("service") || table.key.includes("namespace") ? table.tags : []))
    .sort((a, b) => isOwner(b) - isOwner(a))
    .slice(0, MAX_TAGS);
  const { getValues, query } = useTags(
    source && source.language !== "pyroscope"
      ? {
          language: source.language,
          query: source.query,
          startMs: source.start * 1000,
          endMs: source.end * 1000 + TAG_STEP_MS,
          stepMs: TAG_STEP_MS,
        }
      : undefined,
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
