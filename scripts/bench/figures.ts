/**
 * Figures that are measured once per round for each of several stores, and their table.
 *
 * @module
 */

import { type Cells, median, pairRatios, spreadText } from "./report.ts";

export class Figures {
  /** By figure and store, a value for each round. */
  readonly #values = new Map<string, Record<string, number[]>>();

  /** Adds the value of the next round. */
  add(figure: string, store: string, value: number): void {
    const stores = this.#values.getOrInsert(figure, {});
    (stores[store] ??= []).push(value);
  }

  /** Adds to a count. A median would hide what happens in only one of the rounds. */
  count(figure: string, store: string, value: number): void {
    const stores = this.#values.getOrInsert(figure, {});
    stores[store] = [(stores[store]?.[0] ?? 0) + value];
  }

  /** A row for each figure: the medians of the stores, and their ratios within the rounds. */
  compare(store: string, ...others: string[]): Cells[] {
    return Array.from(this.#values, ([figure, stores]) => ({
      "Less is better": figure,
      [store]: median(stores[store] ?? []),
      ...Object.fromEntries(others.flatMap((other) => [
        [other, median(stores[other] ?? [])],
        [`÷ ${other}`, spreadText(pairRatios(stores[store], stores[other]))],
      ])),
    }));
  }
}
