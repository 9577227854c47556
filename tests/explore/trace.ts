/**
 * Prints how a search got to a violation, in the notation of the golden scripts
 * (`tests/replicate/scripts/`).
 *
 * @module
 */

import { effectText, messageText } from "../replicate/script_commands.ts";
import type { Event, Turn } from "./machine.ts";
import type { Result } from "./search.ts";
import type { ReplicaState, Steps } from "./steps.ts";

/**
 * One line for each turn, followed by its effects. Messages that changed nothing are not part of
 * the trace, only the replies to them that were received.
 */
export function traceText(
  { error, trace }: NonNullable<Result["violation"]>,
  steps: Steps,
): string {
  const sent = new Set<string>();
  const lines = trace.flatMap((at, i) => {
    const { event } = at.turn;
    const received = event.type === "receive"
      ? event.messages.map(messageText)
      : [];
    const effects = effectsOf(at, steps);
    const replies = received.filter((text) => !sent.has(text));
    for (const effect of effects) sent.add(effect);
    return [
      ...replies.map((text) => `     (reply ${text})`),
      `${String(i + 1).padStart(3)}. ${turnText(at)}`,
      ...effects.map((line) => `       ${line}`),
    ];
  });
  return [...lines, `${error.name}: ${error.message}`].join("\n");
}

function turnText({ state, turn }: { state: ReplicaState; turn: Turn }) {
  const { event, crashBeforeSync } = turn;
  const text = `${state.member}: ${eventText(event)}`;
  if (crashBeforeSync === 0) return text;
  const which = crashBeforeSync === 1
    ? "the"
    : `sync ${crashBeforeSync} of the`;
  return `${text}, and crashes before ${which} disk is synced`;
}

function eventText(event: Event): string {
  switch (event.type) {
    case "receive":
      return `receives ${event.messages.map(messageText).join(" and ")}`;
    case "read":
      return `read ${event.id}`;
    case "change":
      return `configure ${JSON.stringify(event.change)}`;
    case "transfer":
      return `transfer to ${event.target}`;
    case "unreachable":
      return `${event.member} is unreachable`;
    default:
      return event.type;
  }
}

/** Repeats a turn. If it fails, its effects until then are returned. */
function effectsOf(
  { state, turn }: { state: ReplicaState; turn: Turn },
  steps: Steps,
): string[] {
  const machine = steps.machine(state);
  try {
    machine.perform(turn);
  } catch {
    // The violation itself, which is printed last.
  }
  return machine.effects.flatMap((effect) =>
    effectText(state.member, effect, false) ?? []
  );
}
