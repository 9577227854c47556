/**
 * One defect for each assertion of the merge tree and the key index, which shows that the assertion
 * can fail. `deno task sim mutants` runs them, together with the defects in `tests/sim/mutants.ts`.
 *
 * @module
 */

import type { Mutant } from "../../sim/mutants.ts";

const TREE_TEST = "tests/store/lsm/tree_test.ts";
const INDEX_TEST = "tests/store/key_index/key_index_test.ts";

export const TREE_MUTANTS: readonly (Mutant & { assertion: string })[] = [
  {
    name: "memtable-ignores-existed",
    what: "a memtable is told that each key is new",
    file: "store/lsm/tree.ts",
    find: "this.#active.add(version, existed);",
    replace: "this.#active.add(version, false);",
    assertion: "A key is created twice, or deleted twice",
    test: TREE_TEST,
  },
  {
    name: "merge-repeats-key",
    what: "a merge doesn't join the items of one key",
    file: "store/lsm/merged_cursors.ts",
    find: "this.#count = count;",
    replace: "this.#count = 1;",
    assertion: "The keys of a page are out of order",
    test: TREE_TEST,
  },
  {
    name: "page-repeats-prefix",
    what: "a page stores the shared prefix with each key",
    file: "store/lsm/sorted_page.ts",
    find: "this.#keyOffsets[at]! + this.#prefixBytes",
    replace: "this.#keyOffsets[at]!",
    assertion: "The values of a page don't begin where its keys end",
    test: TREE_TEST,
  },
  {
    name: "segment-next-to-branch",
    what: "a segment is added one level too high",
    file: "store/lsm/run.ts",
    find: "node.child.height === SEGMENT_HEIGHT",
    replace: "node.child.height <= SEGMENT_HEIGHT + 1",
    assertion: "The children of a branch have different heights",
    test: TREE_TEST,
  },
  {
    name: "summary-omits-deletes",
    what: "the summary of a leaf doesn't count deletes as effective",
    file: "store/lsm/segment_writer.ts",
    find: "if (isEffective(flags))",
    replace: "if (flags & 1)",
    assertion: "A page adds or removes more keys than it has items",
    test: TREE_TEST,
  },
  {
    name: "segment-repeats-keys",
    what: "each segment begins at the first key of the inputs",
    file: "store/lsm/merge.ts",
    find: "layer.cursor(this.boundary)",
    replace: 'layer.cursor("")',
    assertion: "A segment begins before its fence",
    test: TREE_TEST,
  },
  {
    name: "filters-before-branch",
    what: "a page comes between a segment and its filters",
    file: "store/lsm/segment_writer.ts",
    find: "const keyFilter =",
    replace: "this.#batch.add(filterOf([])); const keyFilter =",
    assertion: "The filters of a segment aren't where reads look for them",
    test: TREE_TEST,
  },
  {
    name: "last-overflow-unwritten",
    what: "a merge loses the versions that don't fill an overflow page",
    file: "store/lsm/merged_item.ts",
    find: "    }\n    this.#endOverflow();\n  }",
    replace: "    }\n  }",
    assertion:
      "A segment has another number of versions than its merge has kept",
    test: TREE_TEST,
  },
  {
    name: "delete-dropped-early",
    what: "a merge drops a delete although an older run has the put",
    file: "store/lsm/merged_item.ts",
    find: "!this.existed && isObsoleteTombstone",
    replace: "isObsoleteTombstone",
    assertion: "A merge changes the number of existing keys",
    test: TREE_TEST,
  },
  {
    name: "boundary-at-last-key",
    what: "the boundary of a merge is a key that it has written",
    file: "store/lsm/merge.ts",
    find: "separator(lastKey, next)",
    replace: "lastKey",
    assertion:
      "The boundary of a merge isn't between its last key and its next key",
    test: TREE_TEST,
  },
  {
    name: "oldest-version-first",
    what: "a merge puts the older versions of a key first",
    file: "store/lsm/merged_item.ts",
    find: "this.versions.push(version);",
    replace: "this.versions.unshift(version);",
    assertion: "The versions of a key are out of order",
    test: TREE_TEST,
  },
  {
    name: "oldest-overflow-first",
    what: "a merge puts the older overflow pages first",
    file: "store/lsm/merged_item.ts",
    find: "this.overflows.push(overflow);",
    replace: "this.overflows.unshift(overflow);",
    assertion: "The overflow pages of a key are out of order",
    test: TREE_TEST,
  },
  {
    name: "flush-leaves-log-page",
    what: "a flush leaves the last page of its memtable's log",
    file: "store/lsm/tree.ts",
    find: "this.#log.first < this.#activePage",
    replace: "this.#log.first < this.#activePage - 1",
    assertion: "The log of a tree doesn't begin with its oldest memtable",
    test: TREE_TEST,
  },
  {
    name: "version-appended-twice",
    what: "a version replaces itself",
    file: "store/versions/mvcc.ts",
    find: "metaOf(row, value.length), newest)",
    replace: "metaOf(row, value.length), metaOf(row, value.length))",
    assertion: "Versions out of order",
    test: INDEX_TEST,
  },
  {
    name: "entry-obsolete-as-row",
    what: "a deleted entry is queued as a row",
    file: "store/key_index/key_index.ts",
    find: "addEntry(key.length, revision)",
    replace: "add(0, revision)",
    assertion: "An obsolete row has no position",
    test: INDEX_TEST,
  },
  {
    name: "obsolete-at-own-revision",
    what: "a replaced row is queued with its own revision",
    file: "store/key_index/key_index.ts",
    find: "this.#addObsolete(old, meta.modRevision)",
    replace: "this.#addObsolete(old, old.modRevision)",
    assertion: "The obsolete rows are out of order",
    test: INDEX_TEST,
  },
  {
    name: "horizon-moves-back",
    what: "a compaction sets the horizon twice, the second time too low",
    file: "store/deletes/compactor.ts",
    find: "this.#index.forgetReplaced(wanted);",
    replace:
      "this.#index.forgetReplaced(wanted); this.#index.forgetReplaced(wanted - 1);",
    assertion: "The horizon moves back",
    test: INDEX_TEST,
  },
  {
    name: "entries-not-in-totals",
    what: "the total of all keys leaves out the entries",
    file: "store/key_index/key_index.ts",
    find: "this.#totals.keys += sign;",
    replace: "",
    assertion: "The totals of the key index contradict each other",
    test: INDEX_TEST,
  },
];
