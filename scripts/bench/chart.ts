/**
 * Draws the chart of docs/benchmarks.md from the tables of that page, so that both always agree.
 *
 * @module
 */

/** The ratios of one table that the chart shows. */
interface Group {
  readonly label: string;
  /** How the title of the table begins. */
  readonly table: string;
  readonly column: string;
  readonly rows: RegExp;
}

const GROUPS: readonly Group[] = [
  { label: "etcd", table: "The servers", column: "÷ etcd, warm", rows: /./ },
  {
    label: "Valkey",
    table: "A TypeScript",
    column: "÷ Valkey, warm",
    rows: /^(put|get) \d+$/,
  },
  {
    label: "BullMQ",
    table: "Jobs per second",
    column: "ratio",
    rows: /handlers?$/,
  },
  {
    label: "PostgreSQL, server's CPU time",
    table: "CPU time of the server",
    column: "÷ postgres",
    rows: /^(page of 100 by an index|get|update)$/,
  },
  {
    label: "PostgreSQL",
    table: "Bulk work",
    column: "÷ postgres",
    rows: /^(insert|delete|restore)/,
  },
  {
    label: "PostgreSQL",
    table: "Reads with cold",
    column: "÷ postgres",
    rows: /^get by key: cold/,
  },
  {
    label: "PostgreSQL, session checks",
    table: "Better Auth",
    column: "ratio",
    rows: /default/,
  },
];

/** In pixels. `equal` is where a ratio of 1 lies, and `doubling` is the length of a factor of 2. */
const SIZE = { width: 760, line: 22, equal: 610, doubling: 40 } as const;
const COLORS = { faster: "#1a7f5a", slower: "#c2571a" } as const;

/** dkv's speed divided by the other store's speed. */
type Bar = readonly [label: string, ratio: number];

/** Returns an SVG image. It leaves out the tables and columns that the page lacks. */
export function chartOf(page: string): string {
  const bars = GROUPS.flatMap((group) => barsOf(page, group));
  const { width, line, equal } = SIZE;
  const height = (bars.length + 2) * line;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" font-family="sans-serif" font-size="13">`,
    `<rect width="${width}" height="${height}" fill="white"/>`,
    `<text x="10" y="${line}" font-weight="bold">dkv's speed ÷ the other's, on a logarithmic scale</text>`,
    `<text x="${equal - 8}" y="${line}" text-anchor="end">dkv is slower</text>`,
    `<text x="${equal + 8}" y="${line}">dkv is faster</text>`,
    ...bars.flatMap((bar, at) => shapesOf(bar, (at + 2) * line)),
    `<path d="M${equal} 8V${height - 8}" stroke="black"/>`,
    "</svg>\n",
  ].join("\n");
}

function barsOf(page: string, { label, table, column, rows }: Group): Bar[] {
  const text = page.split(`**${table}`)[1]?.split("\n\n")[1] ?? "";
  const [headings = [], _rule, ...lines] = text.split("\n")
    .map((line) => line.split("|").slice(1).map((cell) => cell.trim()));
  const isCost = headings[0] === "Less is better";
  return lines.flatMap((cells): Bar[] => {
    const ratio = parseFloat(cells[headings.indexOf(column)] ?? "");
    if (!rows.test(cells[0]!) || Number.isNaN(ratio)) return [];
    // The name of a cost ends with its unit.
    const name = isCost ? cells[0]!.split(",")[0] : cells[0];
    return [[`${label}: ${name}`, isCost ? 1 / ratio : ratio]];
  });
}

function shapesOf([label, ratio]: Bar, y: number): string[] {
  const length = Math.round(SIZE.doubling * Math.log2(ratio));
  const isSlower = ratio < 1;
  const color = isSlower ? COLORS.slower : COLORS.faster;
  const x = SIZE.equal + length + (isSlower ? -6 : 6);
  const anchor = isSlower ? "end" : "start";
  const value = ratio.toPrecision(2);
  return [
    `<text x="10" y="${y}">${label}</text>`,
    `<path d="M${SIZE.equal} ${
      y - 5
    }h${length}" stroke="${color}" stroke-width="14"/>`,
    `<text x="${x}" y="${y}" text-anchor="${anchor}">${value}</text>`,
  ];
}
