import { assertEquals } from "@std/assert";
import fc from "fast-check";
import { LIMITS } from "../../base/limits.ts";
import { Budget } from "../../base/budget.ts";
import { ForwardedProposals } from "../../cluster/group/forwarded_proposals.ts";
import { type Command, encodeCommand } from "../../store/command.ts";
import { anyCommand, runs } from "../store/arbitrary.ts";
import { emptyStore } from "../store/fake_rows.ts";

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
  }, { isFull: false });
  return forwarded.size;
}

Deno.test("forwarded proposals: the store can apply every command that is accepted", () => {
  let count = 0;
  fc.assert(
    fc.property(fc.array(anyCommand, { maxLength: 8 }), (commands) => {
      const { store } = emptyStore();
      for (const command of commands) {
        if (accepted(command) === 0) continue;
        count++;
        const index = store.appliedIndex + 1;
        const batch = { timeMs: 0, commands: [command] };
        const { results } = store.apply({ index, term: 1, batch });
        assertEquals(results.length, 1);
      }
    }),
    runs(300),
  );
  assertEquals(count > 300, true, `${count} were accepted`);
});
