/**
 * The functions that read and write a message or an enum, as lines of TypeScript.
 *
 * A reader collects the fields in local variables and creates the message with one object literal.
 * So all messages of a type have the same hidden class in V8, whichever fields were sent.
 *
 * @module
 */

import protobuf from "protobufjs";
import { BYTES, SCALARS, VARINT } from "./scalars.ts";
import { type Kind, type Property, type Schema, valuesOf } from "./schema.ts";

export function enumCodec(
  enumeration: protobuf.Enum,
  schema: Schema,
): string[] {
  const name = schema.nameOf(enumeration);
  const values = valuesOf(enumeration);
  return [
    "",
    `export function read${name}(reader: pb.Reader): ${name} {`,
    "const number = reader.int64();",
    ...values.map(([text, at]) => `if (number === ${at}) return "${text}";`),
    schema.target.isOpen
      ? "return number;"
      : `throw reader.malformed(\`unknown ${enumeration.name.toLowerCase()} \${number}\`);`,
    "}",
    "",
    `export function numberOf${name}(name: ${name}): number {`,
    ...values.map(([text, at]) => `if (name === "${text}") return ${at};`),
    schema.target.isOpen
      ? "return name as number;"
      : `throw new RangeError(\`Unknown ${enumeration.name.toLowerCase()}: \${name}\`);`,
    "}",
    "",
  ];
}

export function messageCodec(message: protobuf.Type, schema: Schema): string[] {
  const name = schema.nameOf(message);
  const properties = schema.propertiesOf(message);
  const union = schema.unionOf(message);
  const unused = properties.length === 0 ? "_" : "";
  return [
    `export function read${name}(reader: pb.Reader): ${name} {`,
    ...readerBody(message, { schema, tag: "" }),
    "}",
    "",
    `export function write${name}(${unused}writer: pb.Writer, ${unused}message: ${name}): void {`,
    ...properties.flatMap((property) =>
      writeProperty(property, {
        schema,
        value: property === union ? "message" : `message.${property.name}`,
      })
    ),
    "}",
    "",
  ];
}

/**
 * The functions that read a member of a oneof together with its `type`. Adding `type` to a message
 * afterwards would copy the message. Members that hold the same message share a function.
 */
export function memberReaders(schema: Schema): string[] {
  const members = schema.definitions
    .filter((definition) => definition instanceof protobuf.Type)
    .flatMap((message) => schema.propertiesOf(message))
    .flatMap((property) =>
      property instanceof protobuf.OneOf ? property.fieldsArray : []
    )
    .filter((member) => schema.spreadOf(member) !== null);
  const byName = new Map(
    members.map((member) => [memberReaderName(member, schema), member]),
  );
  return [...byName].flatMap(([name, member]) => {
    const common = schema.commonOf(member.parent as protobuf.Type)
      .map((field) => `${field.name}: ${defaultOf(schema.kindOf(field))}, `)
      .join("");
    return [
      `function ${name}<Tag extends string>(reader: pb.Reader, type: Tag) {`,
      ...readerBody(schema.spreadOf(member)!, {
        schema,
        tag: `type, ${common}`,
      }),
      "}",
      "",
    ];
  });
}

/** A member that also gets the other fields of its outer message is read for that message alone. */
function memberReaderName(member: protobuf.Field, schema: Schema): string {
  const outer = member.parent as protobuf.Type;
  const place = schema.commonOf(outer).length === 0
    ? "Oneof"
    : schema.nameOf(outer);
  const read = schema.nameOf(schema.spreadOf(member)!, "read");
  return `${read.replace(".", "_")}In${place}`;
}

// ------------------------------------------------------------------ reading

function readerBody(
  message: protobuf.Type,
  { schema, tag }: { schema: Schema; tag: string },
): string[] {
  const name = schema.nameOf(message);
  const properties = schema.propertiesOf(message);
  const union = schema.unionOf(message);
  const ids = message.fieldsArray.map(({ id }) => id);
  const known = Math.max(0, ...ids) === ids.length
    ? ids.length
    : `[${ids.join(", ")}]`;
  const expiry = schema.expiryOf(message);
  const fields = properties.map((property) =>
    expiry !== null && property.name === "lease"
      ? `lease: deadline.joinExpiry(${localOf(property)}, ${localOf(expiry)})`
      : `${property.name}: ${localOf(property)}`
  );
  return [
    ...expiry === null ? [] : [`let ${localOf(expiry)}: number | undefined;`],
    ...properties.map((property) =>
      declaration(property, {
        schema,
        type: property === union
          ? `pb.Mutable<${name}>`
          : `${name}["${property.name}"]`,
      })
    ),
    "for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {",
    "switch (tag) {",
    ...message.fieldsArray.flatMap((field) => readCases(field, schema)),
    `default: reader.skipUnknown(tag, ${known});`,
    "}",
    "}",
    ...properties.filter((property) =>
      property === union || schema.isRequired(property)
    )
      .map((property) => requirement(property, schema)),
    ...schema.commonOf(message).map((field) =>
      `${localOf(union!)}.${field.name} = ${localOf(field)};`
    ),
    union
      ? `return ${localOf(union)};`
      : `return { ${tag}${fields.join(", ")} };`,
  ];
}

/** The names of fields may be keywords, such as `else`. */
function localOf({ name }: Property): string {
  return `$${name}`;
}

function declaration(
  property: Property,
  { schema, type }: { schema: Schema; type: string },
): string {
  const local = localOf(property);
  if (property instanceof protobuf.Field) {
    if (property.repeated && schema.isOptional(property)) {
      return `let ${local}: NonNullable<${type}>[number][] | undefined;`;
    }
    if (property.repeated) return `const ${local}: ${type}[number][] = [];`;
    if (schema.isOptional(property)) return `let ${local}: ${type};`;
    const empty = defaultOf(schema.kindOf(property));
    if (empty !== "null") return `let ${local}: ${type} = ${empty};`;
  }
  return `let ${local}: ${type} | null = null;`;
}

function requirement(property: Property, schema: Schema): string {
  const local = localOf(property);
  if (property instanceof protobuf.OneOf) {
    const reason = `${
      property.parent!.name
    } is empty, or has an unknown ${property.name}`;
    return `if (${local} === null) throw reader.malformed("${reason}");`;
  }
  const read = schema.nameOf(property.resolvedType!, "read");
  return `${local} ??= reader.absent(${read});`;
}

function readCases(field: protobuf.Field, schema: Schema): string[] {
  const kind = schema.kindOf(field);
  const wireType = wireTypeOf(kind);
  const onTag = (type: number, ...lines: string[]) => [
    `case ${field.id << 3 | type}: {`,
    ...lines,
    "break;",
    "}",
  ];
  const assignments = assignmentsOf(field, schema);

  return [
    ...onTag(wireType, ...assignments),
    ...field.repeated && wireType !== BYTES
      ? onTag(
        BYTES,
        "const outer = reader.enter();",
        "while (reader.more) {",
        ...assignments,
        "}",
        "reader.leave(outer);",
      )
      : [],
  ];
}

/** Reads one value of a field into its local variable. */
function assignmentsOf(field: protobuf.Field, schema: Schema): string[] {
  const kind = schema.kindOf(field);
  // The name tells a caller which of its numbers is too large. A node sends no such numbers, so in
  // a client, the names would only add to each bundle.
  const isNamed = schema.target.side === "server" &&
    /^(u?int64|revision)$/.test(`${kind}`);
  const label = isNamed ? `"${field.name}"` : "";
  const value = typeof kind === "string"
    ? `reader.${kind}(${label})`
    : kind instanceof protobuf.Type
    ? `reader.message(${schema.nameOf(kind, "read")})`
    : `${schema.nameOf(kind, "read")}(reader)`;
  const local = localOf(field);
  if (field.repeated) {
    const list = schema.isOptional(field) ? `${local} ??= []` : local;
    return [`reader.countElement(${list});`, `${local}.push(${value});`];
  }
  const { partOf, name } = field;
  const message = field.parent as protobuf.Type;
  if (partOf !== null && schema.propertiesOf(message).includes(partOf)) {
    const member = schema.spreadOf(field) === null
      ? `{ type: "${name}", value: ${value} }`
      : `reader.member(${memberReaderName(field, schema)}, "${name}")`;
    return [`${localOf(partOf)} = ${member};`];
  }
  // The last member of a oneof counts.
  const others = partOf?.fieldsArray.filter((other) => other !== field) ?? [];
  return [
    `${local} = ${value};`,
    ...others.map((other) => `${localOf(other)} = undefined;`),
  ];
}

// ------------------------------------------------------------------ writing

/** `value` is the expression to write. */
interface Source {
  readonly schema: Schema;
  readonly value: string;
}

function writeProperty(property: Property, source: Source): string[] {
  const { schema, value } = source;
  if (property instanceof protobuf.OneOf) return writeUnion(property, source);
  const kind = schema.kindOf(property);
  if (property.repeated && !schema.isOptional(property)) {
    return writeList(property, source);
  }
  const isPresent = schema.isOptional(property)
    ? `${value} !== undefined`
    : defaultOf(kind) === SCALARS.bytes[1]
    ? `${value}.length !== 0`
    : `${value} !== ${defaultOf(kind)}`;
  const write = property.repeated
    ? writeList
    : property.name === "lease"
    ? writeLease
    : writeValue;
  return [`if (${isPresent}) {`, ...write(property, source), "}"];
}

/** Writes an id that encodes a deadline as `expires_at_ms`, if the message has that field. */
function writeLease(lease: protobuf.Field, source: Source): string[] {
  const { schema, value } = source;
  const expiry = schema.expiryOf(lease.parent as protobuf.Type);
  if (expiry === null) return writeValue(lease, source);
  return [
    `if (deadline.isDeadline(${value})) {`,
    ...writeValue(expiry, { schema, value: `deadline.deadlineOf(${value})` }),
    "} else {",
    ...writeValue(lease, source),
    "}",
  ];
}

function writeUnion(
  union: protobuf.OneOf,
  { schema, value }: Source,
): string[] {
  return [
    `switch (${value}?.type) {`,
    ...union.fieldsArray.flatMap((member) => [
      `case "${member.name}": {`,
      ...writeValue(member, {
        schema,
        value: schema.spreadOf(member) === null ? `${value}.value` : value,
      }),
      "break;",
      "}",
    ]),
    "}",
  ];
}

function writeList(field: protobuf.Field, { schema, value }: Source): string[] {
  const kind = schema.kindOf(field);
  const loop = `for (const element of ${value}) {`;
  const isEnum = kind instanceof protobuf.Enum;
  if (!isEnum && kind !== "int64" && kind !== "uint64") {
    return [loop, ...writeValue(field, { schema, value: "element" }), "}"];
  }
  const number = isEnum
    ? `${schema.nameOf(kind, "numberOf")}(element)`
    : "element";
  return [
    `if (${value}.length !== 0) {`,
    `const opened = writer.open(${field.id});`,
    loop,
    `writer.packedInt64(${number});`,
    "}",
    "writer.close(opened);",
    "}",
  ];
}

function writeValue(
  field: protobuf.Field,
  { schema, value }: Source,
): string[] {
  const kind = schema.kindOf(field);
  if (typeof kind === "string") {
    return [`writer.${SCALARS[kind][3]}(${field.id}, ${value});`];
  }
  if (kind instanceof protobuf.Enum) {
    const number = `${schema.nameOf(kind, "numberOf")}(${value})`;
    return [`writer.int64(${field.id}, ${number});`];
  }
  return [
    `const opened = writer.open(${field.id}${
      sizeHint(kind, { schema, value })
    });`,
    `${schema.nameOf(kind, "write")}(writer, ${value});`,
    "writer.close(opened);",
  ];
}

/** With about the size of a message, `Writer.close` doesn't have to move a large value. */
function sizeHint(message: protobuf.Type, { schema, value }: Source): string {
  const lengths = message.fieldsArray.filter((field) =>
    !field.repeated && !schema.isOptional(field) &&
    /^(bytes|copy|latin1|textOrBytes)$/.test(String(schema.kindOf(field)))
  ).map(({ name }) => `${value}.${name}.length + 2`);
  return lengths.length === 0 ? "" : `, ${lengths.join(" + ")}`;
}

function wireTypeOf(kind: Kind): number {
  if (typeof kind === "string") return SCALARS[kind][2];
  return kind instanceof protobuf.Enum ? VARINT : BYTES;
}

function defaultOf(kind: Kind): string {
  if (typeof kind === "string") return SCALARS[kind][1];
  return kind instanceof protobuf.Enum ? `"${valuesOf(kind)[0]![0]}"` : "null";
}
