/**
 * Limits the unread responses of connections without a valid login separately, so that the reads of
 * users never wait for strangers.
 *
 * @module
 */

interface Connection {
  destroy(): void;
}

export class StrangerOutput {
  readonly #bytesMax: number;
  /** The connection that has been behind for the longest time is first. */
  readonly #unsent = new Map<Connection, number>();
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /**
   * Records a connection's unread bytes. Above the limit, it closes those that fell behind first. The
   * largest one may be a monitoring tool that is about to read its response.
   */
  count(connection: Connection, bytes: number): void {
    this.#bytes += bytes - (this.#unsent.get(connection) ?? 0);
    if (bytes === 0) return void this.#unsent.delete(connection);
    this.#unsent.set(connection, bytes);
    for (const oldest of this.#unsent.keys()) {
      if (this.#bytes <= this.#bytesMax) return;
      this.count(oldest, 0);
      oldest.destroy();
    }
  }
}
