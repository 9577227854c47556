/**
 * A client of etcd's HTTP/JSON gateway for tests, with the requests and outcomes of `client.ts`. It
 * shares no code with the server, and accepts only the one JSON form that etcd prints for a
 * message.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import protobuf from "protobufjs";
import { ETCD_API } from "../../harness/grpc_client.ts";
import { ROOT } from "../../harness/needs.ts";
import type { Message, Outcome, StreamListener } from "./client.ts";
import { linesOf } from "../../harness/lines.ts";

/** The paths below `/v3/` in etcd 3.5.30. */
export const PATHS: Readonly<Record<string, string>> = {
  "KV.Range": "kv/range",
  "KV.Put": "kv/put",
  "KV.DeleteRange": "kv/deleterange",
  "KV.Txn": "kv/txn",
  "KV.Compact": "kv/compaction",
  "Watch.Watch": "watch",
  "Lease.LeaseGrant": "lease/grant",
  "Lease.LeaseRevoke": "lease/revoke",
  "Lease.LeaseKeepAlive": "lease/keepalive",
  "Lease.LeaseTimeToLive": "lease/timetolive",
  "Lease.LeaseLeases": "lease/leases",
  "Cluster.MemberAdd": "cluster/member/add",
  "Cluster.MemberRemove": "cluster/member/remove",
  "Cluster.MemberUpdate": "cluster/member/update",
  "Cluster.MemberList": "cluster/member/list",
  "Cluster.MemberPromote": "cluster/member/promote",
  "Maintenance.Alarm": "maintenance/alarm",
  "Maintenance.Status": "maintenance/status",
  "Maintenance.Defragment": "maintenance/defragment",
  "Maintenance.Hash": "maintenance/hash",
  "Maintenance.HashKV": "maintenance/hashkv",
  "Maintenance.Snapshot": "maintenance/snapshot",
  "Maintenance.MoveLeader": "maintenance/transfer-leadership",
  "Maintenance.Downgrade": "maintenance/downgrade",
  "Auth.AuthEnable": "auth/enable",
  "Auth.AuthDisable": "auth/disable",
  "Auth.AuthStatus": "auth/status",
  "Auth.Authenticate": "auth/authenticate",
  "Auth.UserAdd": "auth/user/add",
  "Auth.UserGet": "auth/user/get",
  "Auth.UserList": "auth/user/list",
  "Auth.UserDelete": "auth/user/delete",
  "Auth.UserChangePassword": "auth/user/changepw",
  "Auth.UserGrantRole": "auth/user/grant",
  "Auth.UserRevokeRole": "auth/user/revoke",
  "Auth.RoleAdd": "auth/role/add",
  "Auth.RoleGet": "auth/role/get",
  "Auth.RoleList": "auth/role/list",
  "Auth.RoleDelete": "auth/role/delete",
  "Auth.RoleGrantPermission": "auth/role/grant",
  "Auth.RoleRevokePermission": "auth/role/revoke",
  "Lock.Lock": "lock/lock",
  "Lock.Unlock": "lock/unlock",
  "Election.Campaign": "election/campaign",
  "Election.Proclaim": "election/proclaim",
  "Election.Leader": "election/leader",
  "Election.Observe": "election/observe",
  "Election.Resign": "election/resign",
};

let root: protobuf.Root | undefined;

/** The definition of a method such as `KV.Put`. */
export function methodOf(name: string): protobuf.Method {
  const files = ETCD_API.protos!.map((file) => `${ROOT}proto/${file}`);
  root ??= new protobuf.Root().loadSync(files, { keepCase: true });
  const [service = "", method = ""] = name.split(".");
  return root.resolveAll().lookupService(service).methods[method]!;
}

export interface Post extends RequestInit {
  readonly url: string;
  readonly body: string;
  readonly isStream: boolean;
}

export interface Reply {
  readonly status: number;
  /** The parts of the body. Each must be one message. */
  readonly texts: AsyncIterable<string> | Iterable<string>;
}

/** The `code` of its errors is the HTTP status and the gRPC code, such as `400 3`. */
export class GatewayClient {
  readonly #origin: string;
  readonly #init: RequestInit;

  constructor(
    origin: string,
    init: RequestInit & { client?: Deno.HttpClient } = {},
  ) {
    this.#origin = origin;
    this.#init = init;
  }

  /** Resolves with the response; rejects if the call fails. */
  async call(name: string, request: object | string = {}): Promise<Message> {
    const outcome = await this.tryCall(name, request);
    assert("response" in outcome, `${name}: ${Deno.inspect(outcome)}`);
    return outcome.response;
  }

  /** Resolves with the response or the error; for a stream, with its first message. */
  async tryCall(name: string, request: object | string = {}): Promise<Outcome> {
    for await (const outcome of this.outcomes(name, request)) return outcome;
    return { error: { code: "NONE", message: "ended" } };
  }

  /** Calls the listener with the messages of a stream. Returns a function that cancels it. */
  listen(name: string, request: object, listener: StreamListener): () => void {
    const abort = new AbortController();
    (async () => {
      for await (const outcome of this.outcomes(name, request, abort)) {
        if ("error" in outcome) return listener.onEnd(outcome);
        listener.onMessage(outcome.response);
      }
      listener.onEnd(null);
    })().catch(({ message }) => {
      listener.onEnd({ error: { code: "NONE", message } });
    });
    return () => abort.abort();
  }

  /** The messages of a response. A request that is a string is the body. */
  async *outcomes(
    name: string,
    request: object | string,
    { signal = null }: { signal?: AbortSignal | null } = {},
  ): AsyncGenerator<Outcome, void> {
    const { resolvedResponseType: type, responseStream } = methodOf(name);
    const { status, texts } = await this.post({
      ...this.#init,
      url: `${this.#origin}/v3/${PATHS[name]}`,
      isStream: responseStream === true,
      body: typeof request === "string" ? request : toJson(request),
      signal,
    });
    for await (const text of texts) {
      const json = tryParse(text);
      if (json === null) {
        const message = `${text.length} characters are not one message`;
        yield { error: { code: "FRAMING", message } };
      } else if (status === 200 && !(responseStream && "error" in json)) {
        yield {
          response: fromJson(responseStream ? json.result : json, type!),
        };
      } else {
        const { code, grpc_code, message } = responseStream ? json.error : json;
        yield {
          error: { code: `${status} ${code ?? grpc_code}`, message },
        };
      }
    }
  }

  protected async post({ url, isStream, ...init }: Post): Promise<Reply> {
    const response = await fetch(url, { ...init, method: "POST" });
    const texts = isStream ? linesOf(response.body!) : [await response.text()];
    return { status: response.status, texts };
  }
}

function tryParse(text: string) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

function toJson(request: object): string {
  // `value` is what `Buffer.toJSON` has made of the field.
  return JSON.stringify(request, function (name, value) {
    return this[name] instanceof Uint8Array ? this[name].toBase64() : value;
  });
}

/** A message with all of its fields. */
function fromJson(json: Message, type: protobuf.Type): Message {
  for (const name in json) assert(name in type.fields, `${type}: ${name}`);
  return Object.fromEntries(type.fieldsArray.map((field) => {
    const { name, repeated } = field;
    const value = json[name];
    if (value === undefined) return [name, repeated ? [] : defaultOf(field)];
    const isDefault = repeated
      ? (value as unknown[]).length === 0
      : value === defaultOf(field);
    assert(
      !isDefault,
      `${type.name}.${name} is printed with its default value`,
    );
    return [
      name,
      repeated
        ? (value as unknown[]).map((element) => valueOf(element, field))
        : valueOf(value, field),
    ];
  }));
}

function valueOf(value: unknown, field: protobuf.Field): unknown {
  assertEquals(typeof value, typeof defaultOf(field), field.name);
  if (field.resolvedType instanceof protobuf.Type) {
    return fromJson(value as Message, field.resolvedType);
  }
  if (!field.bytes) return value;
  const bytes = Buffer.from(value as string, "base64");
  assert(bytes.toString("base64") === value, "not padded, standard base64");
  return bytes.toString("latin1");
}

function defaultOf(field: protobuf.Field): unknown {
  const { resolvedType, long, bytes, typeDefault } = field;
  if (resolvedType instanceof protobuf.Enum) return resolvedType.valuesById[0];
  return long ? "0" : bytes ? "" : typeDefault;
}
