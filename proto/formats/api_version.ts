/**
 * The version of dkv's API that a client was written for. A client may state it in the metadata of
 * each call. A node refuses a call that states a version outside its range, and serves a call that
 * states none.
 *
 * The version rises only when a release changes what existing calls mean, so that clients of two
 * releases would no longer see each other's locks or messages, for example. New methods and fields
 * need no new version.
 *
 * @module
 */

/** The metadata with the version, as a decimal number. */
export const API_VERSION_HEADER = "dkv-api-version";

/** The version that this release's client states, and the newest that its nodes serve. */
export const API_VERSION = 1;
/** The oldest version that this release's nodes serve. */
export const API_VERSION_MIN = 1;
