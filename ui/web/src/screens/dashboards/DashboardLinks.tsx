// Shows the links of a dashboard, a panel or a value.

import { ChevronDown, Link2 } from "lucide-react";
import type { ReactElement, ReactNode } from "react";
import { Button as AriaButton } from "react-aria-components";
import { useApi } from "../../api/useApi";
import { Button, IconButton } from "../../components/Button";
import { ExternalLink, Link } from "../../components/Link";
import { PopoverDialog } from "../../components/Overlay";
import { QueryResult } from "../../components/Panel";
import { screenHref } from "../../state/url";
import { type DashboardSummary, searchRequest } from "./api";
import { interpolate, type Variables } from "./model/interpolate";
import { type ResolvedLink, resolveLinks } from "./model/links";
import type { LinkJson } from "./model/schema";
import type { DashboardContext } from "./useDashboardContext";

function Anchor({ link, children = link.title }: { link: ResolvedLink; children?: ReactNode }): ReactElement {
  if ("url" in link) return <ExternalLink url={link.url}>{children}</ExternalLink>;
  return <Link href={() => screenHref(link.screen, link.params)}>{children}</Link>;
}

export function Anchors({ links }: { links: ResolvedLink[] }): ReactNode {
  return links.map((link, index) => <Anchor key={index} link={link} />);
}

function LinkMenu({ trigger, children }: { trigger: ReactElement; children: ReactNode }): ReactElement {
  return (
    <PopoverDialog label="Links" trigger={trigger}>
      {() => <div className="stack dashboard-popover">{children}</div>}
    </PopoverDialog>
  );
}

/** Makes a value a link, or a button that lists its links if it has several. */
export function ValueLink({
  links = [],
  children,
}: {
  links?: ResolvedLink[];
  children: ReactNode;
}): ReactNode {
  const [first] = links;
  if (!first) return children;
  if (links.length === 1) return <Anchor link={first}>{children}</Anchor>;
  return (
    <LinkMenu trigger={<AriaButton className="dashboard-link-button">{children}</AriaButton>}>
      <Anchors links={links} />
    </LinkMenu>
  );
}

export function PanelLinks({ links }: { links: ResolvedLink[] }): ReactNode {
  if (links.length === 0) return null;
  return (
    <LinkMenu trigger={<IconButton isSmall icon={Link2} label="Panel links" />}>
      <Anchors links={links} />
    </LinkMenu>
  );
}

/** Lists the other dashboards that have all tags of a link. */
function TaggedDashboards(props: { link: LinkJson; ownUid?: string; variables: Variables }): ReactElement {
  const { link, ownUid, variables } = props;
  const query = useApi<DashboardSummary[]>(searchRequest());

  function renderList(all: DashboardSummary[]): ReactNode {
    const tagged = all.filter(
      ({ uid, tags }) => uid !== ownUid && (link.tags ?? []).every((tag) => tags?.includes(tag)),
    );
    const links = tagged.map(({ uid, title }) => ({ includeVars: link.includeVars, title, url: `d/${uid}` }));
    return links.length > 0 ? (
      <Anchors links={resolveLinks(links, variables)} />
    ) : (
      "No other dashboard has the tags of this link."
    );
  }
  return <QueryResult query={query}>{renderList}</QueryResult>;
}

export function DashboardLinks({
  context: { dashboard, variables },
}: {
  context: DashboardContext;
}): ReactNode {
  return (dashboard.links ?? []).map((link, index) => {
    if (link?.type !== "dashboards") return <Anchors key={index} links={resolveLinks([link], variables)} />;

    const trigger = (
      <Button variant="quiet">
        {interpolate(link.title, variables) || "Dashboards"}
        <ChevronDown />
      </Button>
    );
    return (
      <LinkMenu key={index} trigger={trigger}>
        <TaggedDashboards link={link} ownUid={dashboard.uid} variables={variables} />
      </LinkMenu>
    );
  });
}
