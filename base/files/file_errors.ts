/**
 * Adds the path to the errors of files that lack it. In Deno 2.9.11, those are the errors of an open
 * file and of temporary files, and the refusal to open a file in a directory that may not be entered.
 *
 * @module
 */

/** The end of a message of Deno that names no path. */
const NAMELESS_REGEXP = /\(os error \d+\)(: tmp(dir|file))?$/;

/**
 * Runs work on one file or directory, which may return a promise. An error of the operating system
 * that names no path gets this one, and keeps its class.
 */
export function onFile<T>(path: string, work: () => T): T {
  const fail = (error: unknown): never => {
    if (error instanceof Error && NAMELESS_REGEXP.test(error.message)) {
      error.message += `: ${path}`;
    }
    throw error;
  };
  try {
    const result = work();
    return result instanceof Promise ? result.catch(fail) as T : result;
  } catch (error) {
    return fail(error);
  }
}
