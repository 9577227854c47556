/**
 * Defects in the code that runs many groups on a node, which `deno task sim -- --groups` must detect.
 *
 * @module
 */

import type { Mutant } from "../mutants.ts";

export const GROUP_MUTANTS: readonly Mutant[] = [
  {
    name: "replica-returns",
    what: "a node deletes a replica before it has stored the newest catalogue",
    file: "node/replicas.ts",
    find: "this.#storeCatalogue();\n    const hosted",
    replace: "const hosted",
  },
  {
    name: "deleted-before-moved",
    what: "a node deletes a replica that is still a member of its group",
    file: "node/replicas.ts",
    find: "return [...replicas, ...former].find((one) => one.host === host);",
    replace:
      "return [...replicas, ...former].find((one) => one.host === host && !former.includes(one));",
  },
  {
    name: "listed-before-created",
    what: "a node lists a replica before its files exist",
    file: "node/replicas.ts",
    find: "replicas.remove(id);\n    } else if",
    replace:
      "replicas.remove(id); replicas.save(new Map([...this.#created, [id, replica.id]]));\n    } else if",
  },
  {
    name: "segment-of-others-released",
    what: "a segment is released although one of several groups needs it",
    file: "disk/journal.ts",
    find: "return [...uses].some(",
    replace: "return [...uses].every(",
  },
  {
    name: "records-of-earlier-replica",
    what: "a new replica continues with the log of a deleted one",
    file: "disk/replica_storage.ts",
    find: "this.#start = { ...EMPTY_START, frame, voidFrame: frame };",
    replace: "this.#start = { ...EMPTY_START, frame };",
  },
  {
    name: "move-to-dead-node",
    what: "the balancer waits forever for a new replica on a dead node",
    file: "node/balancing.ts",
    find: "report === undefined || report.voters.includes(id)",
    replace: 'id !== ""',
  },
];
