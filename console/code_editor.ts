/**
 * The text field in which `value.ts` lets people edit a value, with CodeMirror: line numbers, undo,
 * and the syntax of JSON. CodeMirror is larger than the rest of the console, so import this module
 * dynamically.
 *
 * @module
 */

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { json } from "@codemirror/lang-json";
import {
  bracketMatching,
  HighlightStyle,
  syntaxHighlighting,
} from "@codemirror/language";
import { EditorView, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import type { VNode } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { tags as elements } from "./view.ts";

interface CodeEditorProps {
  readonly label: string;
  readonly text: string;
  readonly isJson: boolean;
  readonly onText: (text: string) => void;
}

const COLORS = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--accent)" },
  { tag: tags.string, color: "var(--good)" },
  { tag: [tags.number, tags.bool, tags.null], color: "var(--second)" },
]);

const THEME = EditorView.theme({
  "&": { border: "1px solid var(--edge)", maxHeight: "440px" },
  "&.cm-focused": { outline: "2px solid var(--accent)" },
  ".cm-scroller": { font: "12.5px/1.6 var(--mono)" },
  ".cm-content": { caretColor: "var(--text)" },
  ".cm-content, .cm-gutter": { minHeight: "200px" },
  ".cm-gutters": {
    border: "none",
    background: "var(--inset)",
    color: "var(--muted)",
  },
});

/**
 * The editor. Of its properties, only `text` may change while it is shown; the others are read
 * once.
 */
export function CodeEditor(
  { label, text, isJson, onText }: CodeEditorProps,
): VNode {
  const host = useRef<HTMLDivElement>(null);
  const editor = useRef<EditorView | undefined>(undefined);
  useLayoutEffect(() => {
    const view = editor.current = new EditorView({
      doc: text,
      // The editor lives in a shadow root. Anywhere else, CodeMirror would add a <style> element,
      // which the content security policy forbids.
      parent: host.current!.attachShadow({ mode: "open" }),
      extensions: [
        isJson ? [json(), bracketMatching(), syntaxHighlighting(COLORS)] : [],
        THEME,
        history(),
        keymap.of([...defaultKeymap, ...historyKeymap]),
        lineNumbers(),
        EditorView.lineWrapping,
        EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
        EditorView.updateListener.of(({ docChanged, state }) => {
          if (docChanged) onText(state.doc.toString());
        }),
      ],
    });
    view.focus();
    return () => view.destroy();
  }, []);
  useLayoutEffect(() => {
    const { doc } = editor.current!.state;
    if (doc.toString() === text) return;
    const changes = { from: 0, to: doc.length, insert: text };
    editor.current!.dispatch({ changes });
  }, [text]);
  return elements.div({ ref: host });
}
