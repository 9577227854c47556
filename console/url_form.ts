/**
 * Forms of the console whose fields are parameters of the URL, so that a filter has a link and a
 * place in the browser's history.
 *
 * @module
 */

import type { RefObject } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { fromLatin1 } from "../base/encoding/latin1.ts";
import { decodeLeniently } from "../base/encoding/utf8.ts";
import { utf8BytesOf } from "./display.ts";
import { hrefWith, type Parameters } from "./location.ts";
import { reload } from "./view.ts";

/** A parameter as the text of a field; empty if the URL lacks the parameter. */
export function textOf(parameters: Parameters, name: string): string {
  return decodeLeniently(fromLatin1(parameters[name] ?? ""));
}

/** The attributes of such a form. Submitting it leads to the first page of its results. */
export function useUrlForm(
  parameters: Parameters,
): { ref: RefObject<HTMLFormElement | null>; onSubmit(event: Event): void } {
  const ref = useRef<HTMLFormElement>(null);
  // Without the reset, the form would keep the texts of a later query when the user goes back.
  useLayoutEffect(() => ref.current!.reset(), [parameters]);
  const onSubmit = (event: Event) => {
    event.preventDefault();
    const entered: Record<string, string | undefined> = { start: undefined };
    new FormData(event.target as HTMLFormElement).forEach((text, name) => {
      entered[name] = utf8BytesOf(String(text)) || undefined;
    });
    const url = hrefWith(entered);
    if (url === location.hash) reload();
    else location.assign(url);
  };
  return { ref, onSubmit };
}
