/**
 * Parses the `.proto` files of a target with protobufjs, and decides the name and the shape of each
 * part.
 *
 * @module
 */

import protobuf from "protobufjs";
import { assert } from "../../base/errors.ts";
import type { Target } from "./targets.ts";
import { type Scalar, SCALARS } from "./scalars.ts";

/** What a field holds: a scalar, or an enum or a message. */
export type Kind = Scalar | protobuf.Enum | protobuf.Type;

/** A property of a message: a field, or a oneof that is a union. */
export type Property = protobuf.Field | protobuf.OneOf;

export class Schema {
  readonly target: Target;
  /** All definitions in the files of the target, nested ones included. */
  readonly definitions: protobuf.ReflectionObject[];
  /** Also has the names of imported definitions. */
  readonly #names = new Map<protobuf.ReflectionObject, string>();

  constructor(target: Target) {
    this.target = target;
    const root = new protobuf.Root();
    for (const file of target.imports?.files ?? []) this.#parse(file, root);
    const imported = this.#names.size;
    const taken = new Set<string>();
    for (const file of target.files) this.#parse(file, root, taken);
    root.resolveAll();
    this.definitions = [...this.#names.keys()].slice(imported);
  }

  #parse(file: string, root: protobuf.Root, taken = new Set<string>()): void {
    const url = new URL(`../../proto/${file}`, import.meta.url);
    const { package: name = "" } = protobuf.parse(
      Deno.readTextFileSync(url),
      root,
      { alternateCommentMode: true },
    );
    const visit = (parent: protobuf.Namespace, prefix: string) => {
      for (const definition of parent.nestedArray) {
        const isTaken = taken.has(prefix + definition.name);
        const unique = (isTaken ? capitalized(parent.name) : prefix) +
          definition.name;
        taken.add(unique);
        this.#names.set(definition, unique);
        if (definition instanceof protobuf.Type) visit(definition, unique);
      }
    };
    visit(root.lookup(name) as protobuf.Namespace, "");
  }

  /**
   * The name of a type, or of the function that begins with `verb`, as the target's module refers
   * to it.
   */
  nameOf(definition: protobuf.ReflectionObject, verb = ""): string {
    const module = this.definitions.includes(definition) ? "" : "imported.";
    return module + verb + this.#names.get(definition);
  }

  kindOf(field: protobuf.Field): Kind {
    // Integers of 32 and 64 bits have the same encoding.
    const type = field.type.replace("int32", "int64");
    const kind =
      this.#targetOf(field).scalars?.find(([of, pattern]) =>
        of === type && pattern.test(pathOf(field))
      )?.[2] ?? field.resolvedType ?? type;
    assert(
      !field.map && (typeof kind !== "string" || kind in SCALARS),
      `The type of ${pathOf(field)} is not supported: ${type}`,
    );
    return kind as Kind;
  }

  propertiesOf(message: protobuf.Type): Property[] {
    const expiry = this.expiryOf(message);
    const properties = message.fieldsArray
      .filter((field) => field !== expiry)
      .sort((a, b) => a.id - b.id)
      .map((field) =>
        field.partOf && this.#isUnion(field.partOf) ? field.partOf : field
      );
    return [...new Set(properties)];
  }

  /**
   * The field `expires_at_ms` of a message that also has a field `lease`; null for other messages.
   * Such a field gets no property, because the property `lease` holds both fields
   * (`proto/formats/deadline.ts`).
   *
   * Two fields of the same oneof stay apart. They are the targets of a comparison, and one id
   * couldn't tell which of them is compared with 0.
   */
  expiryOf(
    { fields: { lease, expiresAtMs } }: protobuf.Type,
  ): protobuf.Field | null {
    if (lease === undefined || expiresAtMs === undefined) return null;
    const isChoice = lease.partOf !== null &&
      lease.partOf === expiresAtMs.partOf;
    return isChoice ? null : expiresAtMs;
  }

  /** The oneof of a message that has nothing else, or that is `flat`; null for other messages. */
  unionOf(message: protobuf.Type): protobuf.OneOf | null {
    const properties = this.propertiesOf(message);
    const union = properties.find((property) =>
      property instanceof protobuf.OneOf
    );
    if (union === undefined || this.target.isOpen) return null;
    const isFlat = this.#targetOf(union).flat?.test(pathOf(union));
    return properties.length === 1 || isFlat ? union : null;
  }

  /** The fields that all members of a `flat` oneof have; none for other messages. */
  commonOf(message: protobuf.Type): protobuf.Field[] {
    return this.unionOf(message) === null
      ? []
      : this.propertiesOf(message).filter((property) =>
        property instanceof protobuf.Field
      );
  }

  #isUnion({ fieldsArray: members, parent }: protobuf.OneOf): boolean {
    // protobufjs represents `optional` as a oneof with one member.
    return members.length > 1 &&
      (members.length === (parent as protobuf.Type).fieldsArray.length ||
        members.every((member) =>
          this.kindOf(member) instanceof protobuf.Type
        ));
  }

  /** The message of a union's member, if its fields can stand next to `type`; otherwise null. */
  spreadOf(member: protobuf.Field): protobuf.Type | null {
    const kind = this.kindOf(member);
    return kind instanceof protobuf.Type && this.unionOf(kind) === null &&
        !("type" in kind.fields)
      ? kind
      : null;
  }

  /** True if an absent field is undefined. */
  isOptional(field: protobuf.Field): boolean {
    return field.partOf !== null ||
      (this.#targetOf(field).optional?.test(pathOf(field)) ?? false);
  }

  mayBeDeadline(field: protobuf.Field): boolean {
    const { leasesOrDeadlines } = this.#targetOf(field);
    return leasesOrDeadlines?.test(pathOf(field)) ?? false;
  }

  isRequired(property: Property): boolean {
    return this.#targetOf(property).required?.test(pathOf(property)) ?? false;
  }

  #targetOf({ parent }: Property): Target {
    return this.definitions.includes(parent!)
      ? this.target
      : this.target.imports!;
  }
}

/** The values of an enum: `[name in TypeScript, number]`. `UINT64_LE` becomes `uint64le`. */
export function valuesOf({ values }: protobuf.Enum): [string, number][] {
  return Object.entries(values).map(([name, number]) => [
    protobuf.util.camelCase(name.toLowerCase().replace(/(\d)_/g, "$1")),
    number,
  ]);
}

function pathOf({ parent, name }: Property): string {
  return `${parent!.name}.${name}`;
}

function capitalized(name: string): string {
  return name[0]!.toUpperCase() + name.slice(1);
}
