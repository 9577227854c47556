/**
 * A map of bounded size. When it is full, it forgets the entry that was set longest ago.
 *
 * @module
 */

export class RecentMap<K, V> extends Map<K, V> {
  readonly #sizeMax: number;
  /**
   * An iterator that stays before the oldest key. A new iterator would have to skip the slots of
   * all deleted keys.
   */
  #oldest: Iterator<K> | null = null;

  constructor(sizeMax: number) {
    super();
    this.#sizeMax = sizeMax;
  }

  override set(key: K, value: V): this {
    // An iterator that doesn't advance keeps every table that the map has outgrown.
    if (this.delete(key)) this.#oldest = null;
    super.set(key, value);
    if (this.size > this.#sizeMax) {
      this.delete((this.#oldest ??= this.keys()).next().value);
    }
    return this;
  }
}
