/** What the chat stores. */

import { connect } from "@dkv/client";
import { z } from "zod";

const kv = await connect();
export const chat = kv.prefix("chat/");

export const Name = z.string().trim().toLowerCase().regex(/^\w{1,30}$/);
export const Channel = z.enum(["general", "random"]);

const User = z.object({ salt: z.string(), hash: z.string() });
export const users = chat.collection("user/", User);
/** The name of a user, under the hash of a browser's token. */
export const logins = chat.collection("login/", Name);

const Message = z.object({
  channel: Channel,
  /** Counts the messages of the channel, from 1. */
  number: z.int(),
  author: Name,
  text: z.string(),
  at: z.date(),
});
export const messages = chat.collection("message/", Message, {
  indexes: { channel: { fields: ["channel", "number"] } },
});
/** The number of the newest message, under `CHANNEL`. */
export const newest = chat.collection("newest/", z.int());
/** The number of the last message that a user has seen, under `USER/CHANNEL`. */
export const seen = chat.collection("seen/", z.int());

await messages.ready();
