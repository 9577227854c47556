/**
 * In a run with queues, one replica is backed up at a random moment. After the run, the backup is
 * restored into an empty store. That store must have exactly the messages, settings and schedule
 * that the model of queues had at that moment, and must go on following the model.
 *
 * Nothing is restored during the run, because a restore reads its file asynchronously.
 *
 * @module
 */

import { joinBytes } from "../../../base/encoding/bytes.ts";
import type { BackupFrame } from "../../../cluster/backup/frame.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import { fullSection } from "../../../cluster/backup/section.ts";
import { toAppliedEntry } from "../../../cluster/disk/applied_entry.ts";
import type { RestoreStep } from "../../../proto/generated/entry.ts";
import { DEFAULT } from "../../../store/catalogue/catalogue.ts";
import { encoded, sendRestore } from "../../cluster/backup/replica.ts";
import { tempDir } from "../../harness/needs.ts";
import { FakeRows } from "../../store/fake_rows.ts";
import { QueueModel } from "../../store/queues/queue_model.ts";
import { QueueRun } from "../../store/queues/queue_run.ts";
import type { Cluster } from "../cluster.ts";
import { Random } from "../random.ts";
import { following } from "../violation.ts";

/** The pause before another replica is tried. */
const RETRY_MS = 100;
/** How many random log entries the restored store applies. */
const ENTRIES_AFTER_RESTORE = 50;

export class Backups {
  readonly #cluster: Cluster;
  readonly #random: Random;
  /** The backup and the index of its last log entry; null until it is taken. */
  #taken: { frames: (BackupFrame | null)[]; index: number } | null = null;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.#random = new Random(cluster.plan.seed, "backups");
  }

  start(): void {
    const { clock, plan: { safetyMs } } = this.#cluster;
    const delayMs = this.#random.between(safetyMs >> 1, safetyMs);
    clock.after(delayMs, () => this.#take());
  }

  /** Backs up any replica with intact data, which may be far behind the leader. */
  #take(): void {
    if (this.#taken !== null) return;
    const { clock, main } = this.#cluster;
    clock.after(RETRY_MS, () => this.#take());
    const replica = this.#random.pick(main.replicas);
    replica.whenAvailable(({ store }) => {
      const isUsable = main.isIntact(replica.member) && !store.isPaused &&
        store.wallTimeMs > 0;
      if (!isUsable || this.#taken !== null) return;
      const { rows } = replica.disk;
      const section = fullSection({
        group: DEFAULT,
        name: DEFAULT,
        store,
        rows,
      });
      this.#taken = { frames: [...section], index: store.appliedIndex };
      this.#cluster.note(replica.member, "backup", `at ${store.appliedIndex}`);
    });
  }

  /** Call after the run. Throws a violation if the restored store differs from the model. */
  async restore(): Promise<void> {
    if (this.#taken === null) return;
    const { frames, index } = this.#taken;
    const { main: { oracle }, plan: { seed } } = this.#cluster;
    const model = new QueueModel();
    for (const entry of oracle.committed.slice(0, index)) {
      model.apply(toAppliedEntry(entry));
    }
    const steps = await stepsOf(frames);
    following("a restore brings queues back", `backup at ${index}`, () => {
      const run = new QueueRun(seed, { newRows: () => new FakeRows(), model });
      run.restore(steps);
      for (let left = ENTRIES_AFTER_RESTORE; left > 0; left--) run.step();
    });
    this.#cluster.count("restored backups");
    if (model.counts.has("restored")) this.#cluster.count("messages restored");
  }
}

/** Writes a backup file, and returns the steps that `dkv restore` sends for it. */
async function stepsOf(frames: (BackupFrame | null)[]): Promise<RestoreStep[]> {
  await using directory = await tempDir();
  const path = `${directory.path}/backup`;
  await Deno.writeFile(path, joinBytes(await encoded(frames)));
  const steps: RestoreStep[] = [];
  const backup = await openBackup(path, { database: DEFAULT });
  // A fixed time makes the restored revision the same whenever the seed is run.
  await sendRestore(backup, { send: (step) => steps.push(step), nowMs: 0 });
  return steps;
}
