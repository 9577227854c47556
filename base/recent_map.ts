/**
 * A map that knows which entry was set longest ago, and forgets that entry when it is full.
 *
 * A linked list keeps the order. The order of a `Map` would need a delete before each insertion,
 * and V8 scans all deleted copies of a key to insert it. Beside 10,000 other keys, a busy key
 * would take up to 20 µs.
 *
 * @module
 */

interface Link<K, V> {
  readonly key: K;
  value: V;
  older: Link<K, V> | null;
  newer: Link<K, V> | null;
}

export class RecentMap<K, V> {
  readonly #sizeMax: number;
  readonly #links = new Map<K, Link<K, V>>();
  #oldest: Link<K, V> | null = null;
  #newest: Link<K, V> | null = null;

  constructor(sizeMax = Infinity) {
    this.#sizeMax = sizeMax;
  }

  get size(): number {
    return this.#links.size;
  }

  /** The value that was set longest ago. */
  get oldest(): V | undefined {
    return this.#oldest?.value;
  }

  has(key: K): boolean {
    return this.#links.has(key);
  }

  get(key: K): V | undefined {
    return this.#links.get(key)?.value;
  }

  /** Inserts or replaces an entry, which becomes the newest. */
  set(key: K, value: V): void {
    let link = this.#links.get(key);
    if (link === undefined) {
      link = { key, value, older: null, newer: null };
      this.#links.set(key, link);
    } else {
      link.value = value;
      if (link === this.#newest) return;
      this.#join(link.older, link.newer);
    }
    this.#join(this.#newest, link);
    this.#join(link, null);
    if (this.size > this.#sizeMax) this.delete(this.#oldest!.key);
  }

  /** Returns true if the map had the key. */
  delete(key: K): boolean {
    const link = this.#links.get(key);
    if (link !== undefined) this.#join(link.older, link.newer);
    return this.#links.delete(key);
  }

  clear(): void {
    this.#links.clear();
    this.#join(null, null);
  }

  /** Makes two links neighbors. Null marks an end of the list. */
  #join(older: Link<K, V> | null, newer: Link<K, V> | null): void {
    if (older === null) this.#oldest = newer;
    else older.newer = newer;
    if (newer === null) this.#newest = older;
    else newer.older = older;
  }
}
