// The CodeMirror part of the query editor.

import {
  acceptCompletion,
  closeBrackets,
  closeBracketsKeymap,
  closeCompletion,
  currentCompletions,
  setSelectedCompletion,
} from "@codemirror/autocomplete";
import { history, historyKeymap, insertNewlineKeepIndent, standardKeymap } from "@codemirror/commands";
import { Compartment, type Extension } from "@codemirror/state";
import { Decoration, EditorView, keymap, placeholder as showPlaceholder } from "@codemirror/view";
import { type ReactElement, useEffectEvent, useLayoutEffect, useRef } from "react";
import type { EditorLanguage } from "../api/series";
import { useQueryScope } from "../state/session";
import { useTimeRange } from "../state/timeRange";
import { createLookup, queryCompletion } from "./completion/extension";
import { highlight } from "./highlight";
import type { QueryError } from "./queryError";

interface CodeInputProps {
  language: EditorLanguage;
  label: string;
  placeholder: string;
  text: string;
  error: QueryError | undefined;
  /** The ID of the element that shows the error. */
  errorId: string;
  /** Each increase focuses the editor, even if it happened before this module had loaded. */
  focusCount: number;
  onChange(text: string): void;
  onRun(text: string): void;
}

const propsCompartment = new Compartment();

export default function CodeInput(props: CodeInputProps): ReactElement {
  const { language, label, placeholder, text, error, errorId, focusCount } = props;
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(undefined);
  const [scope, range] = [useQueryScope(), useTimeRange()];
  const onChange = useEffectEvent(props.onChange);
  const onRun = useEffectEvent(props.onRun);
  const getLookup = useEffectEvent(() => createLookup(scope, range));
  const getText = useEffectEvent(() => text);

  useLayoutEffect(() => {
    const editor = new EditorView({
      parent: host.current ?? undefined,
      doc: getText(),
      extensions: [
        EditorView.cspNonce.of(
          document.querySelector<HTMLMetaElement>("[property=csp-nonce]")?.content ?? "",
        ),
        EditorView.lineWrapping,
        EditorView.updateListener.of(({ docChanged, state }) => docChanged && onChange(String(state.doc))),
        propsCompartment.of([]),
        highlighting(language),
        queryCompletion(language, () => getLookup()),
        editing(language, (query) => onRun(query)),
      ],
    });
    view.current = editor;
    return () => editor.destroy();
  }, [language]);

  useLayoutEffect(() => {
    const editor = view.current;
    if (!editor || String(editor.state.doc) === text) return;
    const insert = editor.state.toText(text);
    editor.dispatch({
      changes: { from: 0, to: editor.state.doc.length, insert },
      selection: { anchor: insert.length },
    });
  }, [text]);

  useLayoutEffect(() => {
    const attributes = {
      "aria-label": label,
      "aria-invalid": String(Boolean(error)),
      "aria-describedby": errorId,
      "data-language": language,
    };
    const extensions = [
      EditorView.contentAttributes.of(attributes),
      showPlaceholder(placeholder),
      underline(error),
    ];
    view.current?.dispatch({ effects: propsCompartment.reconfigure(extensions) });
  }, [language, label, placeholder, error, errorId]);

  useLayoutEffect(() => {
    if (focusCount > 0) view.current?.focus();
  }, [focusCount]);
  return <div ref={host} className="fill" />;
}

function highlighting(language: EditorLanguage): Extension {
  return EditorView.decorations.compute(["doc"], ({ doc }) =>
    Decoration.set(
      highlight(language, String(doc)).map(({ from, to, style }) =>
        Decoration.mark({ class: `syntax-${style}` }).range(from, to),
      ),
    ),
  );
}

function underline(error: QueryError | undefined): Extension {
  return EditorView.decorations.compute(["doc"], ({ doc }) => {
    if (!error || error.from >= error.to || error.to > doc.length) return Decoration.none;
    const mark = Decoration.mark({ class: "syntax-error", attributes: { title: error.message } });
    return Decoration.set(mark.range(error.from, error.to));
  });
}

/**
 * Handles typing over a selection. Chromium would keep the replaced text's color in an inline style, which violates the
 * content security policy.
 */
function replaceSelection(event: InputEvent, view: EditorView): boolean {
  const selection = getSelection();
  if (event.inputType !== "insertText" || !event.data || !selection || selection.isCollapsed) return false;
  // CodeMirror may not have observed the browser's latest selection yet.
  const range = selection.getRangeAt(0);
  const from = view.posAtDOM(range.startContainer, range.startOffset);
  const to = view.posAtDOM(range.endContainer, range.endOffset);
  view.dispatch({ selection: { anchor: from, head: to } });
  view.dispatch({
    ...view.state.replaceSelection(event.data),
    userEvent: "input.type",
    scrollIntoView: true,
  });
  return true;
}

/** Accepts the first suggestion if it continues the name before the cursor, unless that name is complete. */
function completeName(view: EditorView): boolean {
  const name = /(?<![\w.:])[a-z_][\w.:]*$/i.exec(view.state.sliceDoc(0, view.state.selection.main.head))?.[0];
  const labels = currentCompletions(view.state).map(({ label }) => label);
  if (!name || !labels[0]?.startsWith(name) || labels.includes(name)) return false;

  view.dispatch({ effects: setSelectedCompletion(0) });
  return acceptCompletion(view);
}

function editing(language: EditorLanguage, onRun: (query: string) => void): Extension {
  function run(view: EditorView): boolean {
    closeCompletion(view);
    onRun(String(view.state.doc));
    return true;
  }
  function leave(view: EditorView): boolean {
    // In a dialog, Escape closes the dialog.
    if (view.dom.closest("[role=dialog]")) return false;

    view.contentDOM.blur();
    return true;
  }
  // The keys of the completion list take precedence while it is open. Tab moves the focus unless it accepts a suggestion.
  const keys = [
    // The other editors accept free text, or use Enter for line breaks.
    { key: "Enter", run: (view: EditorView) => language === "promql" && completeName(view) },
    { key: "Enter", run: language === "sql" ? insertNewlineKeepIndent : run, shift: insertNewlineKeepIndent },
    { key: "Mod-Enter", run },
    { key: "Tab", run: (view: EditorView) => acceptCompletion(view) || completeName(view) },
    { key: "Escape", run: leave },
  ];
  return [
    history(),
    closeBrackets(),
    EditorView.domEventHandlers({ beforeinput: replaceSelection }),
    keymap.of([...keys, ...closeBracketsKeymap, ...standardKeymap, ...historyKeymap]),
  ];
}
