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
    await misspelledFields(dkv);
    await tables(dkv);
  },
);

async function misspelledFields(dkv: CommandLine) {
  const query = "index query shop --prefix order/";
  for (
    const line of [
      "list order/ --filter amuont!=5",
      "list order/ --fields shop,amuont",
      "count order/ --of amuont",
      "count order/ --group-by amuont",
      `${query} --filter shop=b --filter amuont=null`,
      `${query} --fields amuont --csv`,
    ]
  ) await dkv.exits(line, 4, /has "amuont"\. Did you mean "amount"\?/);
  await dkv.exits(`${query} --each line`, 4, /has "line"/);
  await dkv.exits(
    "list order/ --filter lines.sk=pear --some lines",
    4,
    /has "lines.sk"\. Correct/,
  );
  // One record suffices, even if it has null and doesn't match. No records show no mistake.
  await dkv.prints('put order/9 {"shop":"b","paidAt":null}');
  await dkv.prints("count order/ --filter shop=a --filter paidAt=null", "2\n");
  // The suggestion needn't be a field of the last record.
  await dkv.exits("count order/ --of amuont", 4, /Did you mean "amount"/);
  await dkv.prints("count none/ --filter paidAt=null", "0\n");
}

async function tables(dkv: CommandLine) {
  const query = "index query shop --prefix order/";
  const fields = "--limit 1 --fields amount,lines.count";
  for (const list of ["list order/", query]) {
    await dkv.prints(`${list} ${fields}`, 'order/0\t"20"\t[1,9]\n');
    assertEquals(await dkv.json(`${list} ${fields}`), [
      { key: "order/0", fields: { amount: "20", "lines.count": [1, 9] } },
    ]);
    const { out, err } = await dkv.run(
      `${list} --filter shop=a --fields __key__,lines.count --csv`,
    );
    assertEquals(
      [out, err],
      [
        '__key__,lines.count\n0,"[1,9]"\n1,"[5,1]"\n',
        "dkv: to import this table, pass --csv --key __key__ --parse lines.count\n",
      ],
    );
    await dkv.exits(`${list} --csv --json`, 2, /combined with --csv/);
  }
  // The index's own fields choose the index.
  await dkv.prints(`${query} --equals b --fields shop`, /"paidAt":null/);
  const { out } = await dkv.run(`${query} --equals b --fields shop --csv`);
  assertEquals(out, "shop\nb\n");
  await dkv.prints("put order/note hello");
  await dkv.exits("list order/ --csv", 4, /order\/note isn't a JSON object/);
  await dkv.exits("count order/ --of amuont", 4, /has "amuont"/);
}

clusterTest(
  "cli: lists, counts and adds up in all tenants",
  ONE_NODE,
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    const keys = ["acme/invoice/1", "acme/invoice/2", "zoë/invoice/1"];
    for (const key of [...keys, "auth/invoice/1", "hooli/payment/1"]) {
      const invoice = {
        euros: 0.1,
        at: { $date: "2026-06-02T00:00:00Z" },
        ...key.startsWith("zoë") && { late: true },
      };
      await dkv.prints(`put ${key} ${JSON.stringify(invoice)}`);
    }
    await dkv.prints("index create at --prefix invoice/ --all-tenants");
    const query = "index query at --prefix invoice/ --all-tenants";
    for (const list of ["list invoice/ --all-tenants", query]) {
      await dkv.prints(`${list} --keys-only`, `${keys.join("\n")}\n`);
      await dkv.prints(`${list} --keys-only --limit 1`, `${keys[0]}\n`);
      await dkv.prints(
        `${list} --keys-only --filter late=true`,
        `${keys[2]}\n`,
      );
      await dkv.exits(`${list} --reverse`, 2, /--all-tenants/);
    }
    await dkv.prints(`${query} --count`, "3\n");
    await dkv.prints(
      "count --from invoice/2 --to invoice/3 --all-tenants",
      "1\n",
    );
    for (const count of ["count invoice/ --all-tenants", query]) {
      const [{ sum, mean }] = await dkv.json(`${count} --of euros`);
      assertEquals([sum, mean], [0.3, 0.1]);
    }
    for (const line of [
      "count */invoice/",
      "list */invoice/",
      "count */invoice/ --all-tenants",
      "index query at --prefix */invoice/ --count",
    ]) {
      await dkv.exits(line, 2, / invoice\/ --all-tenants/);
    }
    await dkv.prints("put */invoice/1 {}");
    await dkv.prints("count */invoice/", "1\n");
    await dkv.exits(
      "index del at --prefix invoice/ --all --all-tenants",
      2,
      /--all-tenants/,
    );
    await dkv.exits(
      "count acme/ --filter number=2026-000005",
      2,
      /'number="2026-000005"'/,
    );
    await dkv.exits(
      `${query} --from 2026-06-01 --of euros`,
      2,
      /For dates, write 2026-06-01T00:00Z/,
    );
  },
);
