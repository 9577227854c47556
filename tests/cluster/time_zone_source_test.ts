import { assertEquals, assertMatch } from "@std/assert";
import { dirname } from "node:path";
import { BUILT_IN_ZONES } from "../../base/time/built_in_zones.ts";
import { TimeZoneSource } from "../../cluster/time_zone_source.ts";
import { tzifFile } from "../base/time/tzif_file.ts";
import { directoryTest } from "../harness/needs.ts";

/** Installs a release of tzdata whose zones are all five hours ahead of UTC. */
function install(directory: string, version: string): void {
  for (const name of ["Europe/Berlin", "Mars/Olympus", "localtime"]) {
    Deno.mkdirSync(dirname(`${directory}/${name}`), { recursive: true });
    Deno.writeFileSync(`${directory}/${name}`, tzifFile("<+05>-5", [[0, 5]]));
  }
  const source = `# version ${version}\nL Europe/Berlin Europe/Oslo\n`;
  Deno.writeTextFileSync(`${directory}/tzdata.zi`, source);
}

/** A source for the directory, and the lines that it logs. */
function open(directory: string) {
  const lines: string[] = [];
  const log = (text: string) => void lines.push(text);
  const source = new TimeZoneSource(directory, { info: log, warn: log });
  return { source, lines };
}

directoryTest(
  "time zones: dkv's copy is used unless the machine has a later release",
  (directory) => {
    assertEquals(open(`${directory}/missing`).source.current, BUILT_IN_ZONES);
    for (const version of ["2025b", BUILT_IN_ZONES.version, "unknown"]) {
      install(directory, version);
      assertEquals(open(directory).source.current, BUILT_IN_ZONES);
    }
    install(directory, "2999a");
    const zones = open(directory).source.current;
    assertEquals(zones.version, "2999a");
    for (const name of ["Europe/Berlin", "mars/olympus", "Europe/Oslo"]) {
      assertEquals(zones.find(name)?.at(-1)?.offsetMs, 5 * 3_600_000, name);
    }
    assertEquals(zones.find("Asia/Tokyo"), BUILT_IN_ZONES.find("Asia/Tokyo"));
    for (
      const name of [
        "localtime",
        "tzdata.zi",
        "Europe",
        "Mars/../Europe/Berlin",
      ]
    ) {
      assertEquals(zones.find(name), null, name);
    }
    Deno.removeSync(`${directory}/tzdata.zi`);
    Deno.writeTextFileSync(`${directory}/+VERSION`, "2999b");
    assertEquals(open(directory).source.current.version, "2999b");
  },
);

directoryTest(
  "time zones: an update is noticed, and a damaged release changes nothing",
  (directory) => {
    const { source, lines } = open(directory);
    const versions = (count: number) =>
      Array.from({ length: count }, () => {
        source.refresh();
        return source.current.version;
      });
    install(directory, "2999a");
    assertEquals(versions(2), [BUILT_IN_ZONES.version, "2999a"]);
    install(directory, "2999b");
    Deno.truncateSync(`${directory}/Europe/Berlin`, 100);
    assertEquals(versions(3), ["2999a", "2999a", "2999a"]);
    install(directory, "2999b");
    assertEquals(versions(2), ["2999b", "2999b"]);
    assertEquals(lines.length, 3);
    assertMatch(
      lines[1]!,
      /^ignoring tzdata 2999b .* keeping 2999a: Europe\/Berlin: it is truncated/,
    );
  },
);
