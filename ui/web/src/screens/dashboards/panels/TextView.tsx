// The text panel. Its content is untrusted, so Markdown tokens become React elements and HTML becomes text.

import { Lexer, type MarkedToken, type Token } from "marked";
import { createElement, Fragment, type ReactElement, type ReactNode, useMemo } from "react";
import { ExternalLink } from "../../../components/Link";
import { toHttpUrl } from "../../../lib/escape";
import { interpolate, type Variables } from "../model/interpolate";
import { lookup, type PanelOptions } from "../model/schema";

const ENTITIES = { amp: "&", lt: "<", gt: ">", quot: '"', "#39": "'", nbsp: " " };

function decodeEntities(text: string): string {
  return text.replace(/&(#?\w+);/g, (entity, name) => lookup(ENTITIES, name) ?? entity);
}

function htmlToText(html: string): string {
  const visible = html.replace(/<(script|style)\b.*?<\/\1>|<!--.*?-->/gis, "");
  return decodeEntities(visible.replace(/<[^<>]*>/g, " "));
}

function renderTokens(tokens: Token[] = []): ReactNode {
  return createElement(Fragment, null, ...tokens.map((token) => renderToken(token as MarkedToken)));
}

function renderToken(token: MarkedToken): ReactNode {
  switch (token.type) {
    case "heading":
      // The panel's title is a heading of level 2.
      return createElement(`h${Math.min(6, token.depth + 2)}`, null, renderTokens(token.tokens));
    case "paragraph":
      return <p>{renderTokens(token.tokens)}</p>;
    case "blockquote":
    case "strong":
    case "em":
    case "del":
      return createElement(token.type, null, renderTokens(token.tokens));
    case "br":
    case "hr":
      return createElement(token.type);
    case "list":
      return createElement(token.ordered ? "ol" : "ul", null, renderTokens(token.items));
    case "list_item":
      return <li>{renderTokens(token.tokens)}</li>;
    case "code":
      return <pre>{token.text}</pre>;
    case "codespan":
      return <code>{token.text}</code>;
    case "link": {
      const content = renderTokens(token.tokens);
      return toHttpUrl(token.href) ? <ExternalLink url={token.href}>{content}</ExternalLink> : content;
    }
    case "table": {
      const rows = [token.header, ...token.rows].map((cells) =>
        createElement(
          "tr",
          null,
          ...cells.map((cell) => createElement(cell.header ? "th" : "td", null, renderTokens(cell.tokens))),
        ),
      );
      return <table>{createElement("tbody", null, ...rows)}</table>;
    }
    case "html":
      return htmlToText(token.text);
    case "text":
      return token.tokens ? renderTokens(token.tokens) : decodeEntities(token.text);
    case "image":
    case "escape":
      return token.text;
    default:
      return null;
  }
}

export function TextView({
  options,
  variables,
}: {
  options?: PanelOptions;
  variables: Variables;
}): ReactElement {
  const text = interpolate(options?.content, variables);
  const mode = options?.mode;
  const content = useMemo(() => {
    if (mode === "html") return htmlToText(text);
    return mode === "code" || mode === "text" ? <pre>{text}</pre> : renderTokens(Lexer.lex(text));
  }, [text, mode]);
  return <div className="dashboard-text">{content}</div>;
}
