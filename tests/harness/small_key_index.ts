/**
 * Gives the node of this process so small a key index that it reads most keys from the disk, and
 * that most crashes interrupt a merge. Import it before the node starts.
 *
 * @module
 */

import { KIB } from "../../base/limits.ts";
import { KeyIndex } from "../../store/key_index/key_index.ts";
import { IndexMemory } from "../../store/lsm/memory.ts";

const { bytesMax, sizes } = new IndexMemory(128 * KIB, {
  leafBytes: 256,
  fanout: 4,
  inlineVersionsMax: 4,
  skippedKeysMax: 16,
});

// Each file reports to its budget as soon as it is opened.
const { report } = IndexMemory.prototype;
IndexMemory.prototype.report = function (...args) {
  report.apply(Object.assign(this, { bytesMax, sizes }), args);
};

// One step in each tick. At full speed, such small merges would end before the next commit.
const { mergeAhead } = KeyIndex.prototype;
KeyIndex.prototype.mergeAhead = function () {
  mergeAhead.call(this);
  return false;
};
