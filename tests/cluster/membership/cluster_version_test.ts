import { assertEquals } from "@std/assert";
import { JsonFile } from "../../../base/files/background_files.ts";
import { CLUSTER_VERSION_MAX as NEW } from "../../../base/version.ts";
import { ClusterVersion } from "../../../cluster/membership/cluster_version.ts";
import { ManualJsonDisk } from "../../base/files/manual_json_disk.ts";

const OLD = NEW - 1;

/** `versions` returns the version in use, the journal's format, and the durable version. */
function oldNode() {
  const disk = new ManualJsonDisk();
  const file = new JsonFile("version", disk);
  file.writeBlocking(OLD);
  const journal = { format: 0 };
  const version = new ClusterVersion({
    nodeId: "node1",
    saved: OLD,
    save: (version, done) => file.writeLater(version, done),
    onSaved: () => {},
    journal,
    hellos: () => new Map(),
    onRaised: () => {},
    logger: { info: () => {} },
  });
  const versions = () => [version.current, journal.format, file.read()];
  return { disk, version, versions };
}

Deno.test("cluster version: it rises only once it is durable", () => {
  for (const error of [null, new Error("Input/output error")]) {
    const { disk, version, versions } = oldNode();
    const outcomes: unknown[] = [];
    version.finalize((outcome) => outcomes.push(outcome));
    assertEquals([versions(), outcomes], [[OLD, OLD, OLD], []]);
    disk.endWrite(error);
    assertEquals(outcomes, [error]);
    assertEquals(versions(), Array(3).fill(error === null ? NEW : OLD));
  }
});

Deno.test("cluster version: on a full disk, it rises, and is saved later", () => {
  const { disk, version, versions } = oldNode();
  version.observe(NEW);
  disk.endWrite(Object.assign(new Error("full"), { code: "ENOSPC" }));
  assertEquals(versions(), [NEW, NEW, OLD]);
  version.save();
  disk.endWrite();
  assertEquals(versions(), [NEW, NEW, NEW]);
});
