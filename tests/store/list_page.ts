/**
 * Reads one page of a store's entries without a pause.
 *
 * @module
 */

import { allSteps } from "../../base/resources/scheduler.ts";
import type { ListOptions, ListPage, Store } from "../../store.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import { readEntries } from "../../store/versions/values.ts";

export function listPage(
  { keys }: Pick<Store, "keys">,
  range: Range,
  options: ListOptions,
): ListPage {
  const { metas, more, revision } = keys.findPage(range, options);
  const read = { source: keys, at: { revision }, keysOnly: options.keysOnly };
  return { entries: allSteps(readEntries(metas, read)), more, revision };
}
