/** Filters and totals on the command line. */

import { assertEquals } from "@std/assert";
import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { CommandLine } from "./command_line.ts";

clusterTest(
  "cli: filters elements, adds them up, and names other types",
  ONE_NODE,
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    const line = (sku: string, count: number) => ({ sku, count, euros: 0.1 });
    const orders = [
      { shop: "a", amount: "20", lines: [line("pear", 1), line("plum", 9)] },
      { shop: "a", amount: "5", lines: [line("pear", 5), line("pear", 1)] },
    ];
    for (const [at, order] of orders.entries()) {
      await dkv.prints(`put order/${at} ${JSON.stringify(order)}`);
    }
    await dkv.prints("index create shop --prefix order/");
    const many = "--filter lines.sku=pear --filter lines.count>=5";
    for (const list of ["list order/", "index query shop --prefix order/"]) {
      await dkv.exits(
        `${list} ${many}`,
        4,
        /the same array.*--some/,
      );
      await dkv.prints(`${list} ${many} --some lines --keys-only`, "order/1\n");
      await dkv.exits(
        `${list} --filter shop=a --some lines`,
        2,
        /needs a --filter/,
      );
      await dkv.exits(`${list} --filter amount>9`, 1, /met only texts there/);
    }
    const sales =
      "--each lines --of lines.euros --of lines.count --group-by shop --group-by lines.sku";
    for (const count of ["count order/", "index query shop --prefix order/"]) {
      await dkv.prints(`${count} --each lines`, "4\n");
      const { group, sum } = (await dkv.json(`${count} ${sales}`))[0];
      assertEquals([group, sum], [["a", "pear"], [0.3, 7]]);
      await dkv.prints(
        `${count} ${sales}`,
        /^GROUP\(shop\) +GROUP\(lines.sku\) +COUNT +SUM\(lines.euros\).*\n"a" +"pear" +3 +0.3 +7 /,
      );
    }
    await dkv.prints("index create sku --prefix order/ --fields lines.sku");
    const pears = "index query sku --prefix order/ --equals pear";
    for (const flags of ["--of lines.count", "--filter lines.count=9"]) {
      await dkv.exits(`${pears} ${flags}`, 4, /the same array/);
    }
    await dkv.exits(`${pears} --each lines`, 4, /--filter/);
    await dkv.prints(`${pears} --each lines --filter lines.sku=pear`, "3\n");
    const { out, err } = await dkv.run("count order/ --filter amount>9");
    assertEquals(
      [out, err],
      [
        "0\n",
        'dkv: The filter compares "amount" with a number, but the scan met only texts there\n',
      ],
    );
  },
);
