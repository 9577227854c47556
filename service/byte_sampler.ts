/**
 * Chooses samples for `dkv top` (`top.ts`) among the transfers of data, such as responses and
 * written values, by their sizes. Samples of requests would miss a client that reads most of a
 * node's bytes with a few requests.
 *
 * Every transfer that is at least as large as a threshold is a sample. A smaller transfer is a
 * sample with the probability of its size divided by the threshold, and then represents as many
 * bytes as the threshold (threshold sampling). So the expected sum of the samples is the sum of all
 * transfers.
 *
 * @module
 */

/** The threshold doubles after this many samples, which bounds the samples of a second. */
const SAMPLES_PER_DOUBLING = 64;
/**
 * Each second begins with the threshold that would have given at most this many samples in the
 * second before.
 */
const SAMPLES_PER_SECOND = 128;

export class ByteSampler {
  #thresholdBytes = 1;
  /** What this second has had so far. */
  #bytes = 0;
  #transfers = 0;
  #samples = 0;

  /** Call about once per second. */
  tick(): void {
    const isQuiet = this.#transfers <= SAMPLES_PER_SECOND;
    this.#thresholdBytes = isQuiet
      ? 1
      : Math.ceil(this.#bytes / SAMPLES_PER_SECOND);
    this.#bytes = this.#transfers = this.#samples = 0;
  }

  /** Returns how many bytes a transfer represents; 0 if the transfer isn't sampled. */
  weigh(bytes: number): number {
    if (bytes === 0) return 0;
    this.#bytes += bytes;
    this.#transfers++;
    const thresholdBytes = this.#thresholdBytes;
    if (bytes <= Math.random() * thresholdBytes) return 0;
    if (++this.#samples % SAMPLES_PER_DOUBLING === 0) this.#thresholdBytes *= 2;
    return Math.max(bytes, thresholdBytes);
  }
}
