import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { CommandLine } from "./command_line.ts";

clusterTest("cli: accepts set, ls and delete", ONE_NODE, async (cluster) => {
  const dkv = new CommandLine(cluster);
  await dkv.prints("set a 1");
  await dkv.prints("set delete ls");
  await dkv.prints("ls", "a\t1\ndelete\tls\n");
  await dkv.prints("delete delete");
  await dkv.prints("txn --then 'delete a' --then 'set b 2'");
  await dkv.prints("ls", "b\t2\n");
  await dkv.prints("help ls", /--keys-only/);
});
