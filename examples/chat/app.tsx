/** The page of the chat. */

import type { inferRouterOutputs } from "@trpc/server";
import { useSubscription } from "@trpc/tanstack-react-query";
import { type SubmitEvent, useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { api, client } from "./api.ts";
import type { Router } from "./router.ts";

type Item<Name extends "channels" | "messages"> =
  inferRouterOutputs<Router>[Name] extends AsyncIterable<(infer Each)[]> ? Each
    : never;

const PAGE = 20;

function App() {
  const channels = useSubscription(api.channels.subscriptionOptions());
  const [name, setName] = useState("general");
  if (channels.error?.data?.code === "UNAUTHORIZED") return <Login />;
  const open = channels.data?.find((channel) => channel.name === name);
  return (
    <>
      <nav>
        {channels.data?.map(({ name, unread }) => (
          <button
            type="button"
            key={name}
            onClick={() => setName(name)}
          >
            #{name} {unread > 0 && <b>{unread}</b>}
          </button>
        ))}
        <button type="button" onClick={() => client.logOut.mutate()}>
          Log out
        </button>
      </nav>
      <p role="status">
        {channels.status === "connecting"
          ? "Connecting…"
          : channels.error?.message}
      </p>
      {open && <Messages key={name} {...open} />}
    </>
  );
}

function Messages({ name: channel, last }: Item<"channels">) {
  const [first, setFirst] = useState(Math.max(1, last - PAGE + 1));
  // A new subscription has no data at first, so the state keeps the list on the screen meanwhile.
  const [messages, onData] = useState<Item<"messages">[]>([]);
  const [failure, setFailure] = useState("");
  const { error } = useSubscription(
    api.messages.subscriptionOptions({ channel, number: first }, { onData }),
  );
  const number = messages.at(-1)?.number;
  useEffect(() => {
    // If the mark is lost with the connection, the next message repeats it.
    if (number) client.markSeen.mutate({ channel, number }).catch(() => {});
  }, [channel, number]);

  async function send(event: SubmitEvent<HTMLFormElement>) {
    event.preventDefault();
    const form = event.currentTarget;
    const text = String(new FormData(form).get("text"));
    form.reset();
    setFailure("");
    await client.send.mutate({ channel, text })
      .catch(() => setFailure(`This message may not have been sent: ${text}`));
  }

  return (
    <main>
      <h1>#{channel}</h1>
      {first > 1 && messages[0]?.number === first && (
        <button
          type="button"
          onClick={() => setFirst(Math.max(1, first - PAGE))}
        >
          Older messages
        </button>
      )}
      <ul>
        {messages.map(({ number, at, author, text }) => (
          <li key={number}>
            <time>{at.toLocaleTimeString()}</time> <b>{author}</b>{" "}
            <span>{text}</span>
          </li>
        ))}
      </ul>
      <form onSubmit={send}>
        <label>
          Message{" "}
          <input name="text" required maxLength={4000} autoComplete="off" />
        </label>
      </form>
      <p role="alert">{error?.message ?? failure}</p>
    </main>
  );
}

function Login() {
  return (
    <form method="post" action="/login">
      <p>The first login with a name chooses its password.</p>
      <label>
        Name <input name="name" required pattern="\s*\w{1,30}\s*" />
      </label>
      <label>
        Password{" "}
        <input name="password" type="password" required minLength={8} />
      </label>
      <button type="submit">Log in</button>
      {location.search === "?refused" && (
        <p role="alert">Wrong name or password.</p>
      )}
    </form>
  );
}

createRoot(document.querySelector("div")!).render(<App />);
