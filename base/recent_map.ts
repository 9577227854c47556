/**
 * A map of bounded size. When it is full, it forgets the entry that was set longest ago.
 *
 * @module
 */

export class RecentMap<K, V> extends Map<K, V> {
  readonly #sizeMax: number;
  /**
   * An iterator whose next key is always the oldest key. It is kept between evictions, because a
   * new iterator would have to skip the slots of all deleted keys each time.
   */
  #oldest: Iterator<K> | null = null;

  constructor(sizeMax: number) {
    super();
    this.#sizeMax = sizeMax;
  }

  override set(key: K, value: V): this {
    // Drop the iterator when a key is replaced. Replacements make V8 rebuild the map's table
    // without advancing the iterator, and a waiting iterator keeps all old tables in memory.
    if (this.delete(key)) this.#oldest = null;
    super.set(key, value);
    if (this.size > this.#sizeMax) {
      this.delete((this.#oldest ??= this.keys()).next().value);
    }
    return this;
  }
}
