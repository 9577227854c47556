/**
 * Evaluates alert rules on the metrics of a cluster. An alert needs a condition to last for
 * minutes, so a test scrapes the nodes twice, and `promtool` extrapolates the changes over an hour.
 * Tests of scraping and of queries run a real Prometheus.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { freeAddresses } from "./ports.ts";
import type { TestCluster } from "./cluster.ts";
import { run } from "./programs.ts";
import { tempDir } from "./needs.ts";

/** The name of the job, which both dkv's and etcd's rules select. */
const JOB = "dkv-etcd";
const MINUTES = 60;
/** Prometheus' default. */
const SCRAPE_MS_MAX = 10_000;

/** The value of each series, such as `dkv_ready{job="dkv-etcd",instance="node1"}`. */
export type Scrape = ReadonlyMap<string, number>;

/** A running Prometheus. */
export class Prometheus implements AsyncDisposable {
  readonly #address = freeAddresses(1)[0]!;
  readonly #process: Subprocess;

  /** Starts Prometheus in a directory, with the text of its configuration file. */
  constructor(directory: string, config: string) {
    Deno.writeTextFileSync(`${directory}/prometheus.yml`, config);
    this.#process = new Subprocess("prometheus", {
      args: [
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=tsdb",
        `--web.listen-address=${this.#address}`,
      ],
      cwd: directory,
    });
  }

  /** The current value of each series that a query returns. */
  async valuesOf(query: string): Promise<number[]> {
    const response = await fetch(
      `http://${this.#address}/api/v1/query?${new URLSearchParams({ query })}`,
    );
    const { data, error } = await response.json();
    assertEquals(error, undefined);
    return data.result.map(({ value }: { value: string[] }) =>
      Number(value[1])
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#process[Symbol.asyncDispose]();
  }
}

/** Reads the metrics of all nodes, as Prometheus does. */
export async function scrape(cluster: TestCluster): Promise<Scrape> {
  const series = new Map<string, number>();
  using client = cluster.authority &&
    Deno.createHttpClient({ ...cluster.tls, caCerts: [cluster.tls.ca] });
  await Promise.all(cluster.ids.map(async (id) => {
    const labels = `job="${JOB}",instance="${id}"`;
    const text = await metricsOf(cluster.address(id), client);
    series.set(`up{${labels}}`, text === null ? 0 : 1);
    for (const line of text?.split("\n") ?? []) {
      const [, name = "", own = "", value = ""] =
        line.match(/^(\w+)(?:\{(.*)\})? (\S+)$/) ?? [];
      if (name === "") continue;
      const all = [labels, ...own === "" ? [] : [own]].join();
      series.set(`${name}{${all}}`, Number(value.replace("Inf", "Infinity")));
    }
  }));
  return series;
}

/** Null if the node doesn't respond. A node with TLS needs a `client`. */
export async function metricsOf(
  address: string,
  client: Deno.HttpClient | null = null,
): Promise<string | null> {
  const signal = AbortSignal.timeout(SCRAPE_MS_MAX);
  const url = `${client ? "https" : "http"}://${address}/metrics`;
  const response = await fetch(url, { signal, ...client && { client } })
    .catch(() => null);
  return response === null ? null : await response.text();
}

/** Checks the format of metrics, and the names of all metrics that don't follow etcd. */
export async function checkMetrics(text: string): Promise<void> {
  const { code, stdout, stderr } = await run("promtool", ["check", "metrics"], {
    input: text,
  });
  const output = stderr + stdout;
  const problems = output.split("\n").filter((line) =>
    line !== "" && !line.startsWith("etcd_")
  );
  assertEquals(problems, []);
  // 3: some names could be better.
  assert(code === 0 || code === 3, `exit code ${code}`);
}

/** The names of all alerts in a file. */
export async function alertsIn(rules: string): Promise<string[]> {
  const text = await Deno.readTextFile(rules);
  const names = text.matchAll(/^ *-? *alert: (\w+)/gm);
  return [...new Set(Array.from(names, ([, name = ""]) => name))];
}

/** The alerts that fire if the metrics keep changing at the rate between the two scrapes. */
export async function firing(
  rules: string,
  { before, after }: { before: Scrape; after: Scrape },
): Promise<string[]> {
  const values = [...after].filter(([, value]) => Number.isFinite(value))
    .map(([series, value]) => [series, valuesOf(series, { before, value })]);
  return await firingAt(rules, {
    series: Object.fromEntries(values),
    minutes: [MINUTES],
  });
}

/** The alerts that fire at any time if the scrapes are a minute apart. */
export async function firingDuring(
  rules: string,
  scrapes: readonly Scrape[],
): Promise<string[]> {
  const series: Record<string, string> = {};
  for (
    const name of new Set(scrapes.flatMap((scraped) => [...scraped.keys()]))
  ) {
    series[name] = scrapes.map((scraped) => scraped.get(name))
      .map((value) =>
        value === undefined ? "stale" : fixed(value).replace("Infinity", "Inf")
      ).join(" ");
  }
  return await firingAt(rules, { series, minutes: [...scrapes.keys()] });
}

/**
 * The alerts that fire at any of these minutes. Each series has its values in promtool's notation.
 */
export async function firingAt(
  rules: string,
  { series, minutes }: {
    series: Readonly<Record<string, string>>;
    minutes: readonly number[];
  },
): Promise<string[]> {
  await using dir = await tempDir();
  const alerts = await alertsIn(rules);
  const text = await Deno.readTextFile(rules);
  const test = {
    rule_files: [rules],
    evaluation_interval: "1m",
    tests: [{
      interval: "1m",
      // Most series are buckets that no rule reads, and would only slow promtool down.
      input_series: Object.entries(series).filter(([name]) =>
        text.includes(name.split("{")[0]!)
      ).map(([series, values]) => ({ series, values })),
      alert_rule_test: minutes.flatMap((minute) =>
        alerts.map((alertname) => ({ eval_time: `${minute}m`, alertname }))
      ),
    }],
  };
  // JSON is also YAML.
  const path = `${dir.path}/test.yml`;
  await Deno.writeTextFile(path, JSON.stringify(test));
  const { stdout, stderr } = await run("promtool", ["test", "rules", path]);
  const output = stderr + stdout;
  assert(/SUCCESS|alertname/.test(output), output);
  assert(!output.includes("error expanding template"), output);
  return alerts.filter((name) =>
    new RegExp(`alertname: ${name}, `).test(output)
  ).sort();
}

/** Counters and sizes keep changing; other values stay. A new counter started at 0. */
function valuesOf(
  series: string,
  { before, value }: { before: Scrape; value: number },
): string {
  const isCounter = /_(total|sum|count|bucket)\{/.test(series);
  const isChanging = isCounter || /_(bytes|entries)\{/.test(series);
  const first = before.get(series) ?? (isCounter ? 0 : value);
  const change = isChanging ? value - first : 0;
  const sign = change < 0 ? "-" : "+";
  return `${fixed(value)}${sign}${fixed(Math.abs(change))}x${MINUTES}`;
}

function fixed(value: number): string {
  return Number.isInteger(value) ? String(value) : value.toFixed(9);
}
