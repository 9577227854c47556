/**
 * Turns `.proto` files into service definitions. The files are imported as text, not read: a program
 * that gets dkv from JSR has no files of it.
 *
 * @module
 */

import {
  fromJSON,
  type Options,
  type PackageDefinition,
  type ServiceDefinition,
} from "@grpc/proto-loader";
import protobuf from "protobufjs";
import { LIMITS } from "../base/limits.ts";
import { checkFields, type FieldLimits } from "./field_limit.ts";

const REQUEST_LIMITS: FieldLimits = {
  fieldsMax: LIMITS.requestFieldsMax,
  elementsMax: LIMITS.requestElementsMax,
};
const PIPELINE_LIMITS: FieldLimits = {
  fieldsMax: LIMITS.pipelineFieldsMax,
  elementsMax: LIMITS.pipelineElementsMax,
};

/** `files`: the text of the files, including those that they import. */
export function definitionsOf(
  files: readonly string[],
  options: Options,
): PackageDefinition {
  const root = new protobuf.Root();
  for (const text of files) protobuf.parse(text, root, options);
  const definitions = fromJSON(root.toJSON(), options);
  root.resolveAll();
  for (const [name, definition] of Object.entries(definitions)) {
    if ("format" in definition) continue; // A message or an enum.
    limitFields(definition, root.lookupService(name));
  }
  return definitions;
}

/** Makes all methods count the fields of a request before they decode it. */
function limitFields(
  definition: ServiceDefinition,
  service: protobuf.Service,
): void {
  for (const [name, method] of Object.entries(definition)) {
    const type = service.methods[name]!.resolvedRequestType!;
    const limits = name === "Pipeline" ? PIPELINE_LIMITS : REQUEST_LIMITS;
    const decode = method.requestDeserialize;
    method.requestDeserialize = (bytes) => {
      checkFields(bytes, { type, limits });
      return decode(bytes);
    };
  }
}
