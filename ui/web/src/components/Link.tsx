// Links within the UI, and links to addresses that come from telemetry.

import { ExternalLink as ExternalLinkIcon } from "lucide-react";
import type { ComponentProps, MouseEvent, ReactElement, ReactNode } from "react";
import { toHttpUrl } from "../lib/escape";
import { openHref, useUrlUpdates } from "../state/url";

interface LinkProps extends Omit<ComponentProps<"a">, "href"> {
  /** A link from `screenHref` or `currentHref`. A function is called again whenever the URL changes. */
  href: string | (() => string);
}

/** Opens a view without reloading the page. The class `button default` makes it look like a button. */
export function Link({ href, onClick, ...props }: LinkProps): ReactElement {
  useUrlUpdates();
  const target = typeof href === "string" ? href : href();
  function open(event: MouseEvent<HTMLAnchorElement>): void {
    onClick?.(event);
    // The row that contains the link may have an action of its own.
    event.stopPropagation();
    if (event.defaultPrevented || event.metaKey || event.ctrlKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    openHref(target);
  }
  return <a {...props} href={target} onClick={open} />;
}

/** Links to `url` in a new tab if it is an HTTP(S) URL, and otherwise shows it as text. */
export function ExternalLink({ url, children }: { url: string; children?: ReactNode }): ReactElement {
  const href = toHttpUrl(url);
  if (!href) return <span>{url}</span>;
  return (
    <a className="external-link" href={href} target="_blank" rel="noopener noreferrer">
      {children ?? url}
      <ExternalLinkIcon />
    </a>
  );
}
