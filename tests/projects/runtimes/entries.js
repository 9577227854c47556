/** The entry points that `features.js` uses. A runtime or a bundler chooses their build. */

export * from "@dkv/client";
export * from "@dkv/client/admin";
export * from "@dkv/client/express-rate-limit";
export * from "@dkv/client/history";
export * from "@dkv/client/low-level";
export * from "@dkv/client/users";
