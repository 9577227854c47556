/**
 * Counts the workers that the process of a test starts.
 *
 * @module
 */

/** Counts the workers whose URL has `name`, until the result is disposed of. */
export function countWorkers(name: string): { count: number } & Disposable {
  const { Worker } = globalThis;
  const counter = {
    count: 0,
    [Symbol.dispose]: () => void (globalThis.Worker = Worker),
  };
  globalThis.Worker = class extends Worker {
    constructor(url: string | URL, options?: WorkerOptions) {
      super(url, options);
      if (`${url}`.includes(name)) counter.count++;
    }
  };
  return counter;
}
