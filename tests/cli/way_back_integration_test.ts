/** The lines that deletes print. `way_back_e2e_test.ts` runs them under faults. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { shellWord } from "../../cli/terminal.ts";
import { DELETE_IN_BATCHES } from "../../store/operations/delete_in_batches.ts";
import { clientSteps, untilNow } from "../client/helpers.ts";
import { observe } from "../costs/counters.ts";
import { eventually } from "../harness/cluster.ts";
import { outputOf } from "../harness/outcome.ts";
import { Proxy } from "../harness/proxy.ts";
import { CommandLine } from "./command_line.ts";

/** The printed command, without `dkv`. */
function wayBackIn({ wayBack }: { wayBack: string }): string {
  return wayBack.replace(/^dkv /, "");
}

clientSteps("way back", {
  async "it has the keys and the addresses of the delete"(kv, cluster) {
    const dkv = new CommandLine();
    const address = `--endpoints ${cluster.addresses}`;
    const bounds = ["--gt , --lte=-a", "--gte=-a --lt b"];
    for (
      const keys of [
        "--prefix=-a --partial",
        "--from=-a --to b",
        "--to b",
        ...bounds,
      ]
    ) {
      await kv.put("-a", keys);
      const line = wayBackIn(await dkv.run(`del ${keys} ${address}`));
      await dkv.prints(
        line.replace("revert", "diff"),
        `deleted\t-a\t${keys}\n`,
      );
      await dkv.prints(line, "1 key reverted\n");
    }
    assertEquals(wayBackIn(await dkv.run(`del --prefix none/ ${address}`)), "");
  },

  async "it names a key that was created again, and fails"(kv, cluster) {
    const dkv = new CommandLine(cluster);
    await kv.put("paid/ann", "100");
    const { revision } = await kv.put("paid/bob", "100");
    await kv.deleteRange({ prefix: "paid/" });
    for (const key of ["paid/ann", "paid/bob"]) await kv.put(key, "5");
    await kv.delete("paid/bob");
    const period = `--deleted --prefix paid/ --revision ${revision}`;
    await dkv.prints(
      `diff ${period}`,
      "changed\tpaid/ann\t100 -> 5\t(created again)\n" +
        "deleted\tpaid/bob\t100\t(created again as 5)\n",
    );
    for (const flags of ["--dry-run", ""]) {
      const { code, err } = await dkv.run(`revert ${period} ${flags}`.trim());
      assertEquals(code, 1);
      assertStringIncludes(err, "paid/ann");
      assertStringIncludes(err, "paid/bob");
    }
    const { code, out } = await dkv.run(`revert ${period} --json`);
    const keys = [{ key: "paid/ann" }, { key: "paid/bob" }];
    assertEquals([code, JSON.parse(out).recreated], [1, { count: 2, keys }]);
    await kv.deleteRange({ prefix: "paid/" });
  },

  async "it tells how to find a key that was written after the delete"(
    kv,
    cluster,
  ) {
    const dkv = new CommandLine(cluster);
    await kv.put("late/ann", "100");
    const line = wayBackIn(await dkv.run("del --prefix late/"));
    const untilMs = Date.parse(/--until (\S+)/.exec(line)![1]!);
    await eventually("the period is over", () => Date.now() > untilMs + 1);
    await kv.put("late/ann", "5");
    const { code, err } = await dkv.run(line);
    assertEquals(code, 1);
    assertStringIncludes(err, "without --until");
    await dkv.prints(
      line.replace("revert", "diff").replace(/ --until \S+/, ""),
      "changed\tlate/ann\t100 -> 5\t(created again)\n",
    );
    await kv.delete("late/ann");
  },

  async "an unset variable or equal bounds delete nothing"(kv, cluster) {
    await kv.put("m", "");
    const dkv = new CommandLine(cluster);
    for (
      const keys of [
        "--to=",
        "--from a --to=",
        "--prefix=",
        "--from m --to m",
        "--gt=",
        "--gt m --lte m",
        "--from a --gt m",
        "--prefix m --lt a",
      ]
    ) {
      const outcome = await dkv.run(`del ${keys}`);
      assert(outcome.code > 0, keys);
      assertEquals(wayBackIn(outcome), "");
      assertEquals(await kv.count(), 1, keys);
    }
    await dkv.prints(
      `revert --from m --to m --revision 1 ${await untilNow(kv)}`,
      "0 keys reverted\n",
    );
  },

  async "it covers a first batch whose response is lost"(kv, cluster) {
    await kv.put("lost/a", "");
    await using proxy = new Proxy(cluster.addresses[0]!);
    using _ = observe(DELETE_IN_BATCHES, "apply", () => proxy.pause("back"));
    const dkv = new CommandLine(cluster, {
      env: { DKV_ENDPOINTS: proxy.address },
    });
    const failed = await dkv.run("del --prefix lost/ --timeout 2s");
    proxy.resume();
    assert(failed.code > 1 && !failed.wayBack.includes("--until"), failed.err);
    await dkv.prints(wayBackIn(failed), "1 key reverted\n");
  },

  async "a shell reads its words as they were"() {
    for (const word of ["a b", "it's \\n", "it's\t\\x01\x01a\n."]) {
      const script = `printf %s ${shellWord(word)}`;
      assertEquals(await outputOf(["-c", script], { command: "bash" }), word);
    }
  },
});
