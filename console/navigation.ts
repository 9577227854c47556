/**
 * Lets the web console follow its URL (`location.ts`), and asks before the user leaves an editor
 * with unsaved text.
 *
 * @module
 */

import { useLayoutEffect, useState } from "preact/hooks";
import { type ConsolePlace, currentPlace } from "./location.ts";

let hasUnsavedText = false;

/** While `isNeeded` is true, the browser asks before it closes or reloads the page. */
export function useLeaveWarning(isNeeded: boolean): void {
  useLayoutEffect(() => {
    if (!isNeeded) return;
    const ask = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", ask);
    return () => removeEventListener("beforeunload", ask);
  }, [isNeeded]);
}

/** While `isUnsaved` is true, leaving the selected key needs the user's consent. */
export function useUnsavedText(isUnsaved: boolean): void {
  useLeaveWarning(isUnsaved);
  useLayoutEffect(() => {
    hasUnsavedText = isUnsaved;
    return () => void (hasUnsavedText = false);
  }, [isUnsaved]);
}

/** False if there is unsaved text, and the user wants to keep it. */
export function mayLeave(): boolean {
  return !hasUnsavedText || confirm("Your edit isn't saved. Discard it?");
}

/** The place that the console shows. Use it once per page. */
export function usePlace(): ConsolePlace {
  const [place, setPlace] = useState(currentPlace);
  useLayoutEffect(() => {
    // A page can't cancel a change of its URL, only go back to the entry of the browser's history
    // that it came from. So each entry gets its position as its state; a new entry has none.
    let entry = { hash: location.hash, position: positionOfEntry(0) };
    let shown = { place, position: entry.position };
    const noteEntry = () => {
      // A link to the current URL replaces the entry, and drops its state.
      const { hash } = location, step = hash === entry.hash ? 0 : 1;
      return entry = { hash, position: positionOfEntry(entry.position + step) };
    };
    // `hashchange` comes later. By then, a busy page may have made another entry.
    addEventListener("popstate", noteEntry);
    addEventListener("hashchange", () => {
      const place = currentPlace(), { position } = noteEntry();
      if (editedIn(place) !== editedIn(shown.place) && !mayLeave()) {
        return history.go(shown.position - position);
      }
      shown = { place, position };
      setPlace(place);
    });
  }, []);
  return place;
}

/** Changes the URL without a new entry in the browser's history. */
export function replacePlace(url: string): void {
  history.replaceState(history.state, "", url);
  dispatchEvent(new HashChangeEvent("hashchange"));
}

/** The position of the current entry in the browser's history. A new entry gets `ifNew`. */
function positionOfEntry(ifNew: number): number {
  if (history.state === null) history.replaceState(ifNew, "");
  return history.state;
}

/**
 * Identifies the key that a place shows. An editor stays open as long as this text stays the same.
 */
function editedIn({ page, parameters }: ConsolePlace): string {
  return JSON.stringify([page, parameters["database"], parameters["key"]]);
}
