/** What a browser can call. Each subscription is a live view, and each call checks the login. */

import type { Tx } from "@dkv/client";
import { initTRPC } from "@trpc/server";
import superjson from "superjson";
import { z } from "zod";
import { Channel, chat, messages, newest, seen } from "./data.ts";
import { logOut, userOf } from "./login.ts";

/** A browser shows at most this many messages, the newest ones. */
const SHOWN_MAX = 1000;

const Place = z.object({ channel: Channel, number: z.int().min(1) });
const Draft = z.object({
  channel: Channel,
  text: z.string().trim().min(1).max(4000),
});

async function channelsOf(tx: Tx, token: string) {
  const user = await userOf(tx, token);
  return await Promise.all(Channel.options.map(async (name) => {
    const last = await newest.in(tx).get(name) ?? 0;
    const unread = last - (await seen.in(tx).get(`${user}/${name}`) ?? 0);
    return { name, last, unread };
  }));
}

const t = initTRPC.context<{ token: string }>().create({
  transformer: superjson,
  isDev: false, // Otherwise, errors would show the server's stack to the browser.
});

export const router = t.router({
  channels: t.procedure.subscription(({ ctx, signal }) =>
    chat.live((tx) => channelsOf(tx, ctx.token), { signal })
  ),

  // One view has all messages from a number on. Separate pages would drift apart, and leave a gap.
  messages: t.procedure.input(Place).subscription(({ ctx, input, signal }) =>
    chat.live(async (tx) => {
      await userOf(tx, ctx.token);
      const { entries } = await messages.in(tx).by("channel").page({
        equals: input.channel,
        range: { gte: input.number },
        reverse: true,
        limit: SHOWN_MAX,
      });
      return entries.map(({ value }) => value).reverse();
    }, { signal })
  ),

  send: t.procedure.input(Draft).mutation(({ ctx, input }) =>
    chat.transaction(async (tx) => {
      const author = await userOf(tx, ctx.token);
      const number = await newest.in(tx).update(
        input.channel,
        (last) => (last ?? 0) + 1,
      );
      const message = { ...input, number, author, at: new Date() };
      await messages.in(tx).put(`${input.channel}/${number}`, message);
    })
  ),

  markSeen: t.procedure.input(Place).mutation(({ ctx, input }) =>
    chat.transaction(async (tx) => {
      const key = `${await userOf(tx, ctx.token)}/${input.channel}`;
      const number = Math.min(
        input.number,
        await newest.in(tx).get(input.channel) ?? 0,
      );
      await seen.in(tx).update(key, (old) => Math.max(old ?? 0, number));
    })
  ),

  logOut: t.procedure.mutation(({ ctx }) => logOut(ctx.token)),
});

export type Router = typeof router;
