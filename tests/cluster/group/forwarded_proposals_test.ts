import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import type protobuf from "protobufjs";
import { LIMITS } from "../../../base/limits.ts";
import { Budget } from "../../../base/resources/budget.ts";
import { ForwardedProposals } from "../../../cluster/group/forwarded_proposals.ts";
import { encodeCommand } from "../../../store/command.ts";
import type { Command } from "../../../proto/generated/entry.ts";
import { Schema } from "../../../scripts/generate/schema.ts";
import { TARGETS } from "../../../scripts/generate/targets.ts";
import { needs } from "../../harness/needs.ts";
import { anyOf } from "../../proto/arbitrary.ts";
import { runs } from "../../store/arbitrary.ts";
import { emptyStore } from "../../store/fake_rows.ts";
import { applyAtOnce } from "../../harness/store.ts";

/** Sends a command to a leader, and returns how many it accepts. */
function accepted(command: Command): number {
  const forwarded = new ForwardedProposals(
    new Budget(LIMITS.pendingProposalBytesMax),
  );
  const { origin, id } = command;
  forwarded.accept({
    type: "forward",
    from: "n2",
    to: "n1",
    term: 1,
    origin,
    settledBelow: 0,
    commands: [{ id, data: encodeCommand(command) }],
  }, () => null);
  return forwarded.size;
}

needs(
  ["read"],
  "forwarded proposals: the store can apply every command that is accepted",
  async () => {
    const schema = new Schema(TARGETS.find(({ name }) => name === "entry")!);
    const type = schema.definitions.find(({ name }) => name === "Command");
    const anyCommand =
      (anyOf(type as protobuf.Type, schema) as fc.Arbitrary<Command>)
        .map((command) => ({ ...command, origin: 1 }));
    let count = 0;
    await fc.assert(
      fc.property(fc.array(anyCommand, { maxLength: 8 }), (commands) => {
        const { store } = emptyStore();
        for (const command of commands) {
          if (accepted(command) === 0) continue;
          count++;
          const index = store.appliedIndex + 1;
          const batch = { timeMs: 0, commands: [command] };
          const { results } = applyAtOnce(store, { index, term: 1, batch });
          assertEquals(results.length, 1);
        }
      }),
      runs(300),
    );
    assertEquals(count > 300, true, `${count} were accepted`);
  },
);
