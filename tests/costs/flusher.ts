/**
 * Moves the keys of this process's nodes into runs. The state of a test fits into the memtables, so
 * without a flush, a test of costs would never run the code that reads the disk.
 *
 * @module
 */

import { IndexMemory } from "../../store/lsm/memory.ts";
import { Tree } from "../../store/lsm/tree.ts";
import { wrap } from "./counters.ts";

/** Sees both trees of each replica that writes while the flusher exists. */
export class Flusher implements Disposable {
  readonly #trees = new Set<Tree>();
  readonly #spies = new DisposableStack();
  #isFlushing = false;

  constructor() {
    this.#spies.use(wrap(Tree.prototype, "add", (add, args, tree) => {
      this.#trees.add(tree);
      add(...args);
    }));
    // Like a busy node, merge nothing in spare time. The runs would depend on the machine's speed.
    this.#spies.use(wrap(Tree.prototype, "consolidate", () => {}));
  }

  /** Turns each memtable into a run, and completes the merges that are due then. */
  flush(): void {
    this.#isFlushing = true;
    for (const tree of this.#trees) {
      completeMerges(tree);
      tree.plan(1);
      completeMerges(tree);
    }
    this.#isFlushing = false;
  }

  /**
   * From now on, only `flush` begins merges. Otherwise, the speed of the machine decides which
   * deleted keys a merge drops, and during which call it reads its pages.
   */
  holdMerges(): void {
    this.#spies.use(wrap(Tree.prototype, "plan", (plan, args) => {
      if (this.#isFlushing) plan(...args);
    }));
  }

  [Symbol.dispose](): void {
    this.#spies.dispose();
  }
}

/**
 * Gives small leaves to the nodes that start from now on. With leaves of the usual size, a walk of
 * a few thousand keys would read too few pages to stand out.
 */
export function smallLeaves(): Disposable {
  const sizes = { ...new IndexMemory().sizes, leafBytes: 512 };
  // Each file reports to its budget as soon as it is opened.
  return wrap(IndexMemory.prototype, "report", (report, args, memory) => {
    Object.assign(memory, { sizes });
    report(...args);
  });
}

function completeMerges(tree: Tree): void {
  while (tree.isMerging) tree.mergeStep();
}
