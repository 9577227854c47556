/**
 * Adds the path to the errors of files. Deno 2.9.11 names no path in the errors of an open file
 * and of temporary files, nor if it can't open a file because it may not enter the directory.
 *
 * @module
 */

/** A message of Deno that names no path. */
const NAMELESS_REGEXP = /^[^:]*\(os error \d+\)(: tmp(dir|file))?$/;

/**
 * Runs work on one file or directory, which may return a promise. An error of the operating system
 * that names no path gets `path`, and keeps its class.
 */
export function onFile<T>(path: string, work: () => T): T {
  const fail = (error: unknown): never => {
    if (error instanceof Error && NAMELESS_REGEXP.test(error.message)) {
      error.message = `Cannot use ${path}: ${error.message}`;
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
