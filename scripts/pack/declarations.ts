/**
 * The type declarations of a package. TypeScript declares each module, and Rollup keeps what the
 * entry points refer to. Entry points share their common types, because a second copy of a class
 * would be another type.
 *
 * @module
 */

import { dirname, resolve } from "node:path";
import { type Plugin, rollup } from "rollup";
import { dts } from "rollup-plugin-dts";
import typescript from "typescript";
import { bareSpecifier } from "./bare_imports.ts";

const COMPILER_OPTIONS: typescript.CompilerOptions = {
  strict: true,
  exactOptionalPropertyTypes: true,
  declaration: true,
  emitDeclarationOnly: true,
  stripInternal: true,
  // For a type check, TypeScript would need the types of Deno.
  noCheck: true,
  allowImportingTsExtensions: true,
  module: typescript.ModuleKind.Preserve,
  target: typescript.ScriptTarget.ESNext,
  types: [],
};

/** The declarations of some modules and their imports, without the `@internal` declarations. */
export class Declarations {
  readonly #program: typescript.Program;

  /** @param paths Absolute paths, like all paths of this class. */
  constructor(paths: readonly string[]) {
    this.#program = typescript.createProgram(paths, COMPILER_OPTIONS);
  }

  /**
   * Returns the texts of a package's declarations, by the names of their files without extension.
   *
   * @param entries The path of each entry point, by its name.
   * @param imported The specifiers of the modules that come from another package, by their paths.
   */
  async bundle(
    entries: Readonly<Record<string, string>>,
    imported: ReadonlyMap<string, string> = new Map(),
  ): Promise<Map<string, string>> {
    const build = await rollup({
      input: Object.fromEntries(
        Object.entries(entries).map((
          [name, path],
        ) => [name, declarationPath(path)]),
      ),
      plugins: [dts(), this.#plugin(imported)],
      // Declarations that no entry point needs may refer to `@internal` declarations.
      shimMissingExports: true,
      logLevel: "silent",
    });
    const { output } = await build.generate({
      entryFileNames: "[name].d.ts",
      chunkFileNames: "types-[hash].d.ts",
      hoistTransitiveImports: false,
      minifyInternalExports: false,
    });
    return new Map(
      output.filter((file) => file.type === "chunk")
        .map(({ fileName, code }) => [fileName.replace(/\.d\.ts$/, ""), code]),
    );
  }

  /** Gives Rollup the declarations of each module, as if they were a file beside the module. */
  #plugin(imported: ReadonlyMap<string, string>): Plugin {
    return {
      name: "declarations",
      options: (options) => ({
        ...options,
        treeshake: {
          moduleSideEffects: false,
          unknownGlobalSideEffects: false,
        },
      }),
      resolveId: {
        order: "pre",
        handler(specifier, importer) {
          if (importer === undefined) return specifier;
          if (!specifier.startsWith(".")) {
            return { id: bareSpecifier(specifier), external: true };
          }
          const path = resolve(dirname(importer), specifier);
          const id = imported.get(path);
          return id === undefined
            ? declarationPath(path)
            : { id, external: true };
        },
      },
      load: (id) => {
        const source = this.#program.getSourceFile(
          id.replace(/\.d\.ts$/, ".ts"),
        );
        let declared: string | undefined;
        if (source) this.#program.emit(source, (_, text) => declared = text);
        if (declared === undefined) {
          throw new Error(`TypeScript can't write ${id}`);
        }
        return declared;
      },
    };
  }
}

function declarationPath(path: string): string {
  return path.replace(/\.ts$/, ".d.ts");
}
